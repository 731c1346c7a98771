//! The command lines of `eppctl status`, `eppctl explain` and `eppctl queue`.

use std::ffi::OsString;

use convoy_credentials::CredentialFiles;
use convoy_notation::nearest;
use lexopt::{Arg, Parser, ValueExt as _};

/// The text of `--help`.
pub const HELP: &str = "\
eppctl status [flags]
  shows the state of a picker, its cluster and its endpoints; lines with ! are problems

eppctl explain [REQUEST_ID] [flags]
  shows why a request went to its endpoint, by its x-request-id, whichever replica picked;
  without an id, this replica's last 20 picks

eppctl queue [flags]
  shows which requests wait because the pool is full, by priority and tenant, on all replicas

  --address HOST:PORT   address of the picker's admin port, its --admin-listen (127.0.0.1:9011)
  --pool NAME           of a picker that serves several pools, the one to show; without it, all
  --output text|json    text, or the picker's JSON unchanged (text)
  --cluster-cert FILE, --cluster-key FILE, --cluster-ca FILE
                        required if --admin-listen is not a loopback address: a certificate of
                        the cluster's authority, its key, and the authority's own certificate

By default, the admin port accepts connections from the picker's own machine only:

  kubectl exec POD -- eppctl status
  kubectl port-forward POD 9011         then run eppctl here, or open http://localhost:9011/

Exit codes: 0 the picker answered, 2 it did not, or refused.
";

/// A parsed command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperatorInvocation {
    Help,
    Question { question: AdminQuestion, place: AdminTarget, output: AnswerFormat },
}

/// The admin port to query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminTarget {
    pub address: String,
    /// One of the pools that the picker serves.
    pub pool: Option<String>,
    /// Credentials for mutual TLS; `None`: no TLS.
    pub files: Option<CredentialFiles>,
}

/// A query of the admin port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminQuestion {
    Status,
    /// The requests that wait.
    Queue,
    /// The last picks.
    Picks,
    /// The picks of one request.
    Pick {
        request_id: String,
    },
}

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AnswerFormat {
    #[default]
    Text,
    Json,
}

/// Why a command line was refused.
#[derive(Debug, thiserror::Error)]
pub enum OperatorUsageError {
    #[error("unknown flag {flag}{}", nearest.map_or_else(String::new, |known| format!("; did you mean {known}?")))]
    Unknown { flag: String, nearest: Option<&'static str> },
    #[error("unexpected argument {text:?}")]
    Stray { text: String },
    #[error(
        "--cluster-cert, --cluster-key and --cluster-ca must be given together; one is missing"
    )]
    Incomplete,
    #[error("--output {value:?} is neither text nor json")]
    Output { value: String },
    #[error(transparent)]
    Cut(#[from] lexopt::Error),
}

const FLAGS: [&str; 7] = [
    "--address",
    "--pool",
    "--output",
    "--cluster-cert",
    "--cluster-key",
    "--cluster-ca",
    "--help",
];

/// Parses the arguments that follow `status`, `explain` or `queue`, whose query is `first`.
pub fn read(
    first: AdminQuestion,
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<OperatorInvocation, OperatorUsageError> {
    let mut parser = Parser::from_args(arguments);
    let (mut question, mut address) = (first, "127.0.0.1:9011".to_owned());
    let (mut output, mut pool) = (AnswerFormat::default(), None);
    let (mut certificate, mut key, mut authority) = (None, None, None);
    while let Some(argument) = parser.next()? {
        match argument {
            Arg::Long("help") | Arg::Short('h') => return Ok(OperatorInvocation::Help),
            Arg::Long("address") => address = parser.value()?.string()?,
            Arg::Long("pool") => pool = Some(parser.value()?.string()?),
            Arg::Long("cluster-cert") => certificate = Some(parser.value()?.into()),
            Arg::Long("cluster-key") => key = Some(parser.value()?.into()),
            Arg::Long("cluster-ca") => authority = Some(parser.value()?.into()),
            Arg::Long("output") | Arg::Short('o') => {
                let value = parser.value()?.string()?;
                output = match value.as_str() {
                    "text" => AnswerFormat::Text,
                    "json" => AnswerFormat::Json,
                    _ => return Err(OperatorUsageError::Output { value }),
                };
            }
            Arg::Value(text) if question == AdminQuestion::Picks => {
                question = AdminQuestion::Pick { request_id: text.string()? };
            }
            Arg::Value(text) => {
                return Err(OperatorUsageError::Stray {
                    text: text.to_string_lossy().into_owned(),
                });
            }
            Arg::Long(name) => return Err(unknown(format!("--{name}"))),
            Arg::Short(letter) => return Err(unknown(format!("-{letter}"))),
        }
    }
    let files = match (certificate, key, authority) {
        (None, None, None) => None,
        (Some(certificate), Some(key), Some(authority)) => {
            Some(CredentialFiles { certificate, key, authority })
        }
        _ => return Err(OperatorUsageError::Incomplete),
    };
    Ok(OperatorInvocation::Question {
        question,
        place: AdminTarget { address, pool, files },
        output,
    })
}

fn unknown(flag: String) -> OperatorUsageError {
    OperatorUsageError::Unknown { nearest: nearest(&flag, FLAGS), flag }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(first: AdminQuestion, arguments: &[&str]) -> Result<OperatorInvocation, String> {
        let arguments = arguments.iter().map(OsString::from);
        read(first, arguments).map_err(|error| error.to_string())
    }

    #[test]
    fn a_request_id_makes_a_question_about_the_last_picks_one_about_a_request() {
        let question = |request_id: &str| AdminQuestion::Pick { request_id: request_id.to_owned() };
        let expected = |question, address: &str, output| {
            let place = AdminTarget { address: address.to_owned(), pool: None, files: None };
            Ok(OperatorInvocation::Question { question, place, output })
        };
        let usual = "127.0.0.1:9011";
        assert_eq!(
            asked(AdminQuestion::Picks, &[]),
            expected(AdminQuestion::Picks, usual, AnswerFormat::Text)
        );
        let arguments = ["--address=[::1]:1", "a-b", "-o", "json"];
        let found = asked(AdminQuestion::Picks, &arguments);
        assert_eq!(found, expected(question("a-b"), "[::1]:1", AnswerFormat::Json));
        assert_eq!(asked(AdminQuestion::Status, &["--help"]), Ok(OperatorInvocation::Help));
    }

    #[test]
    fn unknown_arguments_are_refused_with_a_suggestion() {
        let check = |first, arguments: &[&str], expected: &str| {
            assert_eq!(asked(first, arguments), Err(expected.to_owned()));
        };
        check(AdminQuestion::Status, &["x"], "unexpected argument \"x\"");
        check(AdminQuestion::Picks, &["x", "y"], "unexpected argument \"y\"");
        check(
            AdminQuestion::Status,
            &["--adress=x"],
            "unknown flag --adress; did you mean --address?",
        );
        let incomplete =
            "--cluster-cert, --cluster-key and --cluster-ca must be given together; one is missing";
        check(AdminQuestion::Status, &["--cluster-cert=a", "--cluster-ca=b"], incomplete);
        check(
            AdminQuestion::Status,
            &["--output=yaml"],
            "--output \"yaml\" is neither text nor json",
        );
    }
}
