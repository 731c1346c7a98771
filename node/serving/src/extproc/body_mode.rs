//! How gateways pass bodies.

use convoy_proto::{filter::processing_mode::BodySendMode, hot::ProtocolConfig};

/// How Envoy passes a body. The first message of a stream says so.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum BodyMode {
    /// The body is not sent here.
    None,
    /// Chunk by chunk; Envoy waits for the answer to each.
    Streamed,
    /// Whole, in one message, after the headers were answered.
    Buffered,
    /// Chunk by chunk, without waiting for answers, whose chunks may be of other sizes.
    #[default]
    FullDuplexStreamed,
}

impl BodyMode {
    /// The mode that Envoy names. If it names none, or one that is unknown here, it is taken for full duplex, the one
    /// mode in which a prompt is read without a limit of Envoy's.
    pub(super) fn of(named: Option<BodySendMode>) -> Self {
        match named {
            Some(BodySendMode::None) => Self::None,
            Some(BodySendMode::Streamed) => Self::Streamed,
            Some(BodySendMode::Buffered | BodySendMode::BufferedPartial) => Self::Buffered,
            Some(BodySendMode::FullDuplexStreamed | BodySendMode::Grpc) | None => {
                Self::FullDuplexStreamed
            }
        }
    }
}

/// Both directions' modes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Modes {
    pub request: BodyMode,
    pub response: BodyMode,
}

impl Modes {
    /// Those that the first message of a stream names.
    pub(super) fn of(config: Option<ProtocolConfig>) -> Self {
        config.map_or_else(Self::default, |config| Self {
            request: BodyMode::of(config.request_body_mode),
            response: BodyMode::of(config.response_body_mode),
        })
    }
}
