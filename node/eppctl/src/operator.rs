//! `eppctl status`, `explain` and `queue`: query a picker's admin port and format the response.

mod client;
mod explain;
mod queue;
mod status;
mod table;
mod working_sets;

use client::QueryError;
pub(crate) use client::{AdminQuery, AdminTarget, fetch};

use convoy_proto::admin::StatusReport;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};

/// Formats a response of the admin port as text that fits the terminal. Returns `None` if the JSON
/// does not have the expected schema.
pub(crate) fn to_text(query: &AdminQuery, json: &[u8]) -> Option<String> {
    let width = terminal_width();
    Some(match query {
        AdminQuery::Status => status::to_text(&parse_escaped(json)?, width),
        AdminQuery::Queue => queue::to_text(&parse_escaped(json)?, width),
        AdminQuery::RecentPicks => explain::list_to_text(&parse_escaped(json)?, width),
        AdminQuery::Request(_) => explain::to_text(&parse_escaped(json)?, width),
    })
}

/// The terminal's width in columns, or `None` if standard output is not a terminal.
fn terminal_width() -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok()?;
    Some(usize::from(size.ws_col)).filter(|columns| *columns > 0)
}

/// Fetches the status over a `socket` that is already connected to a picker's admin port.
pub(crate) async fn status_over(
    socket: impl AsyncRead + AsyncWrite + Unpin,
) -> Result<StatusReport, QueryError> {
    let address = "the replica".to_owned();
    let json = client::get(&AdminQuery::Status.path(None), &address, socket).await?;
    parse_escaped(&json).ok_or(QueryError::OtherServer { address, source: None })
}

fn parse_escaped<T: DeserializeOwned>(json: &[u8]) -> Option<T> {
    let mut json = serde_json::from_slice(json).ok()?;
    escape(&mut json);
    serde_json::from_value(json).ok()
}

/// Matches control characters, and the Unicode characters that reorder or hide the text after them.
fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
}

/// Escapes control characters in all strings. Clients choose request ids and model names, and must
/// not be able to control the terminal.
fn escape(json: &mut Value) {
    match json {
        Value::String(text) if text.contains(is_control) => {
            let escaped = |c: char| match c {
                c if is_control(c) => c.escape_default().collect(),
                c => String::from(c),
            };
            *text = text.chars().map(escaped).collect();
        }
        Value::Array(all) => all.iter_mut().for_each(escape),
        Value::Object(all) => all.values_mut().for_each(escape),
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        let json = serde_json::json!({"picks": [{"model": "\u{1b}[2J\r\né"}], "number": 1});
        let escaped: Value = parse_escaped(json.to_string().as_bytes()).unwrap();
        assert_eq!(escaped["picks"][0]["model"], "\\u{1b}[2J\\r\\né");
    }
}
