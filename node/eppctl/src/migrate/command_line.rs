//! The command line of `eppctl migrate`.

use std::{ffi::OsString, path::PathBuf};

use convoy_kubernetes::objects::KindGroup;
use lexopt::{Arg, Parser, ValueExt as _};

use super::files::ManifestSource;
use crate::usage::UnknownFlag;

/// The text of `--help`.
pub const HELP: &str = "\
eppctl migrate FILE|FOLDER|- ... [flags]
  converts Kubernetes manifests from v1alpha2 of the inference extension to v1 and writes them to
  standard output; - reads standard input

  InferencePool               becomes one of v1
  InferenceModel              becomes an InferenceObjective, and an InferenceModelRewrite for its
                              target models
  routes, policies, Roles     refer to the objects of v1
  everything else             stays as it is, with its comments

  --image IMAGE               the image that pickers run; without it, they keep theirs
  --policy-group GROUP        API group of objectives and rewrites: llm-d.ai, or
                              inference.networking.x-k8s.io, which the extension had up to 1.5
                              (that which the cluster of kubectl's context defines, else llm-d.ai)
  --output FOLDER             writes each file to FOLDER, under its own name

Standard error lists what was changed. Lines with ! are for you to decide.

  kubectl get xinfpool,inferencemodels,httproutes -A -o yaml | eppctl migrate - > v1.yaml
  eppctl migrate manifests/ --output manifests-v1/

Exit codes: 0 everything is converted, 1 some objects stay as they were, 2 nothing was written.
";

/// A parsed command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MigrateInvocation {
    Help,
    Run {
        sources: Vec<ManifestSource>,
        output: Option<PathBuf>,
        image: Option<String>,
        /// `None`: that which the cluster defines.
        policies: Option<KindGroup>,
    },
}

/// Why a command line was refused.
#[derive(Debug, thiserror::Error)]
pub enum MigrateUsageError {
    #[error(transparent)]
    Unknown(#[from] UnknownFlag),
    #[error("no manifests; name files or folders, or - for standard input")]
    NoSource,
    #[error("--policy-group {value:?} is neither inference.networking.x-k8s.io nor llm-d.ai")]
    Group { value: String },
    #[error(transparent)]
    Cut(#[from] lexopt::Error),
}

/// Parses the arguments that follow `migrate`.
pub fn read(
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<MigrateInvocation, MigrateUsageError> {
    let mut parser = Parser::from_args(arguments);
    let (mut sources, mut output) = (Vec::new(), None);
    let (mut image, mut policies) = (None, None);
    while let Some(argument) = parser.next()? {
        match argument {
            Arg::Long("help") | Arg::Short('h') => return Ok(MigrateInvocation::Help),
            Arg::Long("image") => image = Some(parser.value()?.string()?),
            Arg::Long("output") | Arg::Short('o') => output = Some(parser.value()?.into()),
            Arg::Long("policy-group") => {
                let value = parser.value()?.string()?;
                let groups = [KindGroup::NetworkingExperimental, KindGroup::LlmD];
                let group = groups.into_iter().find(|group| group.name() == value);
                policies = Some(group.ok_or(MigrateUsageError::Group { value })?);
            }
            Arg::Value(name) if name == "-" => sources.push(ManifestSource::StandardInput),
            Arg::Value(path) => sources.push(ManifestSource::Path(path.into())),
            Arg::Long(name) => return Err(UnknownFlag::new(format!("--{name}"), HELP).into()),
            Arg::Short(letter) => return Err(UnknownFlag::new(format!("-{letter}"), HELP).into()),
        }
    }
    if sources.is_empty() {
        return Err(MigrateUsageError::NoSource);
    }
    Ok(MigrateInvocation::Run { sources, output, image, policies })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_all(arguments: &[&str]) -> Result<MigrateInvocation, String> {
        read(arguments.iter().map(OsString::from)).map_err(|error| error.to_string())
    }

    #[test]
    fn files_and_standard_input_may_be_mixed() {
        let found = read_all(&["a.yaml", "-", "--policy-group", "llm-d.ai", "-o", "new"]);
        let expected = MigrateInvocation::Run {
            sources: vec![ManifestSource::Path("a.yaml".into()), ManifestSource::StandardInput],
            output: Some("new".into()),
            image: None,
            policies: Some(KindGroup::LlmD),
        };
        assert_eq!(found, Ok(expected));
    }

    #[test]
    fn a_command_line_without_manifests_is_refused() {
        let expected = "no manifests; name files or folders, or - for standard input";
        assert_eq!(read_all(&["--image=x"]), Err(expected.to_owned()));
        let expected = "--policy-group \"x\" is neither inference.networking.x-k8s.io nor llm-d.ai";
        assert_eq!(read_all(&["--policy-group=x", "a"]), Err(expected.to_owned()));
    }
}
