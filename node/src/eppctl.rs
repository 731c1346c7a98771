//! `eppctl`: the operator's tool.

use std::{path::Path, process::ExitCode};

use convoy_epp::{pool::SOURCES, replica::checks::endpoints_fault};
use convoy_picking::config::{ConfigSource, Overrides, check_all};
use convoy_plugins::PLUGINS;

/// A load generator should cost little beside what it measures.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    convoy_eppctl::program::run(check_configuration)
}

/// Checks a configuration with the plugins of this repository.
fn check_configuration(path: &Path) -> Result<Vec<String>, Vec<String>> {
    let source = ConfigSource::File(path.to_owned());
    let text = source.read().map_err(|error| vec![format!("{error}; {}", error.remedy())])?;
    let checked = check_all(&text, &Overrides::default(), &PLUGINS.with_sources(SOURCES));
    let mut checked =
        checked.map_err(|faults| faults.iter().map(ToString::to_string).collect::<Vec<_>>())?;
    if let Some(fault) = endpoints_fault(&checked) {
        return Err(vec![fault]);
    }
    checked.notices.extend(source.notice(&text));
    Ok(checked.notices)
}
