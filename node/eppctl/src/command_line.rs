//! The command line of `eppctl`.

mod bench;

use std::{ffi::OsString, iter, path::PathBuf};

use clap::{
    Arg, Args, CommandFactory as _, FromArgMatches as _, Parser, ValueEnum,
    builder::{OsStringValueParser, TypedValueParser},
    error::ErrorKind,
};
use convoy_kubernetes::objects::KindGroup;

pub(crate) use self::bench::BenchArgs;
pub use self::bench::parse_bench_settings;
use crate::{check::ClusterTarget, operator::AdminTarget};

/// Inspects running endpoint pickers, converts their manifests, and generates load to measure them
#[derive(Debug, Parser)]
#[command(name = "eppctl", args_override_self = true, disable_help_subcommand = true)]
pub(crate) enum Command {
    /// Shows the state of a picker, its cluster and its endpoints; lines with ! are problems
    Status(AdminArgs),
    /// Shows why a request was routed to its endpoint
    Explain {
        /// The request's x-request-id, whichever replica handled it [default: list this replica's
        /// last 20 picks]
        request_id: Option<String>,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Shows the requests that all replicas hold, and those that flow control has queued
    Queue(AdminArgs),
    /// Diagnoses a pool in a Kubernetes cluster, or validates picker configuration files
    Check(CheckArgs),
    /// Converts Kubernetes manifests from v1alpha2 of the inference extension to v1
    Migrate(MigrateArgs),
    /// Generates ext_proc load on a picker, as Envoy would
    Bench(Box<BenchArgs>),
    /// Prints the version
    #[command(long_flag = "version")]
    Version {
        #[arg(hide = true, allow_hyphen_values = true)]
        ignored: Vec<OsString>,
    },
    /// Prints this message, or the help of a command
    Help {
        #[arg(allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
}

impl Command {
    /// Parses the arguments that follow the program's name.
    pub(crate) fn parse_args(
        args: impl IntoIterator<Item = OsString>,
    ) -> clap::error::Result<Self> {
        // The word after a flag is always its value, even if it starts with a hyphen.
        let allow_hyphens = |arg: Arg| {
            let has_value = !arg.is_positional() && arg.get_action().takes_values();
            if has_value { arg.allow_hyphen_values(true) } else { arg }
        };
        let parser = Self::command().mut_subcommands(|command| command.mut_args(allow_hyphens));
        let matches = parser.try_get_matches_from(iter::once("eppctl".into()).chain(args))?;
        let command = Self::from_arg_matches(&matches)?;
        if let Self::Check(CheckArgs { files, output: OutputFormat::Json, .. }) = &command
            && !files.is_empty()
        {
            return Err(usage_error("check", "--output json cannot be used with files; omit it"));
        }
        Ok(command)
    }

    /// The parser of the subcommand `name`, or of `eppctl` itself if there is no such subcommand.
    pub(crate) fn parser_of(name: &str) -> clap::Command {
        let mut parser = Self::command();
        parser.build();
        parser.find_subcommand(name).cloned().unwrap_or(parser)
    }
}

/// An error in a combination of flags, formatted like clap's own errors.
pub(crate) fn usage_error(subcommand: &str, message: &str) -> clap::Error {
    Command::parser_of(subcommand).error(ErrorKind::ValueValidation, message)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    Text,
    Json,
}

#[derive(Debug, Args)]
#[command(after_help = "\
By default, the admin port only accepts connections from the picker's own host:
  kubectl exec POD -- eppctl status
  kubectl port-forward POD 9011         then run eppctl here, or open http://localhost:9011/

Exit codes: 0 success, 2 the picker was unreachable or rejected the query.")]
pub(crate) struct AdminArgs {
    #[command(flatten)]
    pub(crate) target: AdminTarget,
    /// Output format; json is the picker's response, unchanged
    #[arg(short, long, value_name = "FORMAT", default_value = "text")]
    pub(crate) output: OutputFormat,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Without files, it checks the CRDs, the pool and its pods, the picker's Service, RBAC permissions
and replicas, the routes and gateways, and the extra resources that Istio and GKE need. It changes
nothing. Whatever you have no permission to read is skipped with a warning.

Exit codes: 0 no errors, 1 errors were found, 2 the cluster could not be queried.")]
pub(crate) struct CheckArgs {
    /// Picker configurations to validate instead of a cluster, with the endpoints files they name
    #[arg(value_name = "FILE", value_parser = any_path())]
    #[arg(conflicts_with_all = ["namespace", "pool", "kubeconfig", "context"])]
    pub(crate) files: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) target: ClusterTarget,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", default_value = "text")]
    pub(crate) output: OutputFormat,
}

#[derive(Debug, Args)]
#[command(after_help = "\
  InferencePool            becomes a v1 InferencePool
  InferenceModel           becomes an InferenceObjective and, if it has target models, an
                           InferenceModelRewrite
  routes, policies, Roles  refer to the v1 objects
  everything else          is left unchanged, comments included

The changes are listed on standard error. Lines with ! need your decision.

  kubectl get xinfpool,inferencemodels,httproutes -A -o yaml | eppctl migrate - > v1.yaml
  eppctl migrate manifests/ --output manifests-v1/

Exit codes: 0 everything was converted, 1 some objects could not be, 2 nothing was written.")]
pub(crate) struct MigrateArgs {
    /// Manifest files or directories; - reads standard input
    #[arg(required = true, value_name = "PATH", value_parser = any_path())]
    pub(crate) sources: Vec<PathBuf>,
    /// Image for the picker containers [default: keep their image]
    #[arg(long)]
    pub(crate) image: Option<String>,
    /// API group of objectives and rewrites: llm-d.ai, or inference.networking.x-k8s.io, which the
    /// extension used up to 1.5 [default: the one installed in kubectl's cluster, else llm-d.ai]
    #[arg(long, value_name = "GROUP", value_parser = policy_group)]
    pub(crate) policy_group: Option<KindGroup>,
    /// Write each file to this directory, under its own name [default: standard output]
    #[arg(short, long, value_name = "DIRECTORY", value_parser = any_path())]
    pub(crate) output: Option<PathBuf>,
}

/// Unlike clap's own parser of paths, this one accepts the empty path.
fn any_path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

fn policy_group(text: &str) -> Result<KindGroup, &'static str> {
    let groups = [KindGroup::NetworkingExperimental, KindGroup::LlmD];
    let group = groups.into_iter().find(|group| group.name() == text);
    group.ok_or("expected inference.networking.x-k8s.io or llm-d.ai")
}

#[cfg(test)]
mod tests;
