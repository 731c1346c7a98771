//! The table of flags, and the help that is written from it.

use super::*;
use crate::command_line::flags::{FlagTarget, flags};

#[test]
fn every_default_in_the_table_is_a_value_that_its_flag_takes() {
    for flag in flags() {
        let default = flag.slot.default_text();
        let unsaid = default.is_empty() && matches!(flag.slot, FlagTarget::Words(_));
        let form = format!("--{}={default}", flag.name);
        assert!(unsaid || invoked(&[&form]).is_ok(), "{form}");
    }
}

#[test]
fn no_flag_stands_in_the_tables_twice_whatever_its_hyphens() {
    let mut names: Vec<_> = flags().map(|flag| flag.name.replace('-', "")).collect();
    let count = names.len();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), count);
}

#[test]
fn help_names_every_flag_within_80_columns() {
    let help = help();
    for flag in flags() {
        let name = format!("--{}", flag.name);
        assert!(help.contains(&name), "{name}");
    }
    assert!(help.lines().all(|line| line.chars().count() <= 80), "{help}");
}

/// The last lines of the page before the tables of flags.
const MARK: &str = "cargo test -p convoy-epp --lib the_flags_are_documented -->\n\n";

#[test]
fn the_flags_are_documented() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/configuration.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (above, found) = page.split_once(MARK).expect("the mark before the tables");
    // Those without effect are in docs/compatibility.md.
    let expected: String =
        flags_table().split_inclusive('\n').filter(|row| !row.contains("| No effect")).collect();
    if env::var_os("CONVOY_WRITE").is_some() {
        std::fs::write(path, format!("{above}{MARK}{expected}")).unwrap();
    } else {
        assert!(
            found == expected,
            "{path} is not what the table of flags says; the page tells how to write it"
        );
    }
}
