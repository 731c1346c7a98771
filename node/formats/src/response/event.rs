//! What one event of a response says, in terms that all APIs share.

use super::{Usage, estimate::TextSize};

/// Which side caused an error in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseError {
    /// The client sent an invalid request.
    Request,
    Server,
}

/// The meaning of an event's name or `type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EventKind {
    /// Its text is new output.
    Delta,
    /// It has no text, or repeats that of earlier events.
    Control,
    Error,
    /// The last event of a response.
    End,
    /// An error that is also the last event.
    Failed,
}

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts, found in any order")]
pub(super) struct Event {
    pub(super) kind: Option<EventKind>,
    /// Whether the event has a known format. Any other event is assumed to be output.
    pub(super) is_recognized: bool,
    /// The number of sequences that the event lists.
    pub(super) choices: u64,
    pub(super) index: u64,
    pub(super) text: TextSize,
    /// Whether the text may repeat all earlier text, as it does in some `/generate` APIs.
    pub(super) may_be_cumulative: bool,
    pub(super) token_ids: u64,
    /// The length of the strings that look like text, under keys that are not known.
    pub(super) unknown_text_bytes: u64,
    pub(super) usage: Option<Usage>,
    /// Ollama's end marker. Unlike an event of [`EventKind::End`], this one may have text.
    pub(super) is_done: bool,
    pub(super) has_error: bool,
    pub(super) blames_request: bool,
    pub(super) status: Option<u16>,
}

impl EventKind {
    fn from_name(name: &[u8]) -> Option<Self> {
        Some(match name {
            b"content_block_start" | b"content_block_delta" => Self::Delta,
            b"message_start"
            | b"message_delta"
            | b"content_block_stop"
            | b"ping"
            | b"keepalive"
            | b"keep-alive"
            | b"heartbeat" => Self::Control,
            b"error" => Self::Error,
            b"[DONE]" | b"message_stop" | b"response.completed" | b"response.incomplete" => {
                Self::End
            }
            b"response.failed" => Self::Failed,
            _ if name.starts_with(b"response.") || name.starts_with(b"transcript.") => {
                // The delta of audio is base64.
                let is_text = name.ends_with(b".delta") && !name.ends_with(b"audio.delta");
                if is_text { Self::Delta } else { Self::Control }
            }
            _ => return None,
        })
    }
}

impl Event {
    /// Takes the event's name, its `type`, or the `type` or `code` of its error.
    pub(super) fn set_name(&mut self, name: &[u8]) {
        if let Some(kind) = EventKind::from_name(name) {
            (self.kind, self.is_recognized) = (Some(kind), true);
        } else {
            self.set_error_code(name);
        }
    }

    pub(super) fn set_error(&mut self) {
        (self.has_error, self.is_recognized) = (true, true);
    }

    /// Takes the name or the HTTP status of an error.
    pub(super) fn set_error_code(&mut self, code: &[u8]) {
        self.blames_request |= code.starts_with(b"BadRequest") || code.starts_with(b"invalid_");
        if let [b'4' | b'5', _, _] = code {
            self.status = str::from_utf8(code).ok().and_then(|status| status.parse().ok());
        }
    }

    pub(super) fn error(&self) -> Option<ResponseError> {
        if !self.has_error && !matches!(self.kind, Some(EventKind::Error | EventKind::Failed)) {
            return None;
        }
        let is_request = self.blames_request || matches!(self.status, Some(400..500));
        Some(if is_request { ResponseError::Request } else { ResponseError::Server })
    }

    /// Whether the event has text that no earlier event had.
    pub(super) fn has_new_text(&self) -> bool {
        self.text.bytes() > 0 && matches!(self.kind, None | Some(EventKind::Delta))
    }

    /// Whether the event's usage counts one sequence, and not the whole response.
    pub(super) fn is_of_one_sequence(&self) -> bool {
        self.choices == 1 || self.choices == 0 && self.has_new_text()
    }

    /// The event's sequence. In named events, `index` numbers the parts of the only sequence.
    pub(super) fn sequence(&self) -> u64 {
        if self.kind.is_none() && self.choices <= 1 { self.index } else { 0 }
    }
}
