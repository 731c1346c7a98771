//! What the command lines of all commands share.

use convoy_notation::nearest;

/// A flag that the command does not have.
#[derive(Debug, thiserror::Error)]
#[error("unknown flag {flag}{}", nearest.map_or_else(String::new, |known| format!("; did you mean {known}?")))]
pub struct UnknownFlag {
    flag: String,
    nearest: Option<&'static str>,
}

impl UnknownFlag {
    /// Refuses `flag`, and suggests one of those that `help` lists.
    pub(crate) fn new(flag: String, help: &'static str) -> Self {
        Self { nearest: nearest(&flag, flags(help)), flag }
    }
}

/// The flags that `help` lists, each on a line that begins with two blanks and a dash, and `--help`.
pub(crate) fn flags(help: &'static str) -> impl Iterator<Item = &'static str> {
    let lines = help.lines().filter(|line| line.starts_with("  -"));
    lines.filter_map(|line| line.split(' ').find(|word| word.starts_with("--"))).chain(["--help"])
}
