//! The command line of `eppctl check`.

use std::{ffi::OsString, path::PathBuf};

use lexopt::{Arg, Parser, ValueExt as _};

use crate::usage::UnknownFlag;

/// The text of `--help`.
pub const HELP: &str = "\
eppctl check FILE...
  says everything that is wrong with picker configurations and with the endpoints files that they name

eppctl check [flags]
  looks at a cluster for whatever keeps requests from a pool or its picker from working: definitions,
  the pool and its pods, the picker's Service, rights and replicas, routes, gateways, and what Istio
  and GKE need besides

  -n, --namespace NAME    namespace of the pool (that of the kubeconfig's context)
  --pool-name NAME        the InferencePool (all of the namespace)
  --kubeconfig FILE       the kubeconfig (that of kubectl: KUBECONFIG, or ~/.kube/config; in a pod,
                          its service account)
  --context NAME          a context of the kubeconfig (the current one)
  --output text|json      (text)

It only reads. What you may not read is a warning, and not checked.

Exit codes: 0 no errors, 1 errors were found, 2 the cluster could not be asked.
";

/// A parsed command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckInvocation {
    Help,
    Run {
        target: ClusterTarget,
        as_json: bool,
    },
    /// Check these configurations.
    Files(Vec<PathBuf>),
}

/// What to look at.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterTarget {
    pub kubeconfig: Option<PathBuf>,
    pub context: Option<String>,
    /// `None`: the context's.
    pub namespace: Option<String>,
    /// `None`: all of the namespace.
    pub pool: Option<String>,
}

/// Why a command line was refused.
#[derive(Debug, thiserror::Error)]
pub enum CheckUsageError {
    #[error(transparent)]
    Unknown(#[from] UnknownFlag),
    #[error("the file {file:?} is checked without a cluster, so it takes no flags")]
    Mixed { file: String },
    #[error("--output {value:?} is neither text nor json")]
    Output { value: String },
    #[error(transparent)]
    Cut(#[from] lexopt::Error),
}

/// Parses the arguments that follow `check`.
pub fn read(
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<CheckInvocation, CheckUsageError> {
    let mut parser = Parser::from_args(arguments);
    let (mut target, mut as_json) = (ClusterTarget::default(), false);
    let mut files = Vec::new();
    while let Some(argument) = parser.next()? {
        match argument {
            Arg::Long("help") | Arg::Short('h') => return Ok(CheckInvocation::Help),
            Arg::Long("namespace") | Arg::Short('n') => {
                target.namespace = Some(parser.value()?.string()?);
            }
            Arg::Long("pool-name") => target.pool = Some(parser.value()?.string()?),
            Arg::Long("kubeconfig") => target.kubeconfig = Some(parser.value()?.into()),
            Arg::Long("context") => target.context = Some(parser.value()?.string()?),
            Arg::Long("output") | Arg::Short('o') => {
                let value = parser.value()?.string()?;
                as_json = match value.as_str() {
                    "text" => false,
                    "json" => true,
                    _ => return Err(CheckUsageError::Output { value }),
                };
            }
            Arg::Value(file) => files.push(PathBuf::from(file)),
            Arg::Long(name) => return Err(UnknownFlag::new(format!("--{name}"), HELP).into()),
            Arg::Short(letter) => return Err(UnknownFlag::new(format!("-{letter}"), HELP).into()),
        }
    }
    match files.first() {
        None => Ok(CheckInvocation::Run { target, as_json }),
        Some(_) if target == ClusterTarget::default() && !as_json => {
            Ok(CheckInvocation::Files(files))
        }
        Some(file) => Err(CheckUsageError::Mixed { file: file.display().to_string() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_all(arguments: &[&str]) -> Result<CheckInvocation, String> {
        read(arguments.iter().map(OsString::from)).map_err(|error| error.to_string())
    }

    #[test]
    fn flags_say_where_to_look() {
        let target = ClusterTarget {
            namespace: Some("models".to_owned()),
            pool: Some("llama".to_owned()),
            ..ClusterTarget::default()
        };
        let found = read_all(&["-n", "models", "--pool-name=llama", "--output", "json"]);
        assert_eq!(found, Ok(CheckInvocation::Run { target, as_json: true }));
        assert_eq!(read_all(&["-h"]), Ok(CheckInvocation::Help));
    }

    #[test]
    fn unknown_arguments_are_refused_with_a_suggestion() {
        let refused = [
            ("--namespce=x", "unknown flag --namespce; did you mean --namespace?"),
            ("-n=x llama", "the file \"llama\" is checked without a cluster, so it takes no flags"),
            ("--output=yaml", "--output \"yaml\" is neither text nor json"),
        ];
        for (arguments, expected) in refused {
            let arguments: Vec<_> = arguments.split(' ').collect();
            assert_eq!(read_all(&arguments), Err(expected.to_owned()));
        }
        let files = vec![PathBuf::from("a"), PathBuf::from("b")];
        assert_eq!(read_all(&["a", "b"]), Ok(CheckInvocation::Files(files)));
    }
}
