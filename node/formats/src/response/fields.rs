//! The JSON keys that hold output, usage and errors, in the responses of all APIs.
//!
//! One table serves all of them, because a path does not tell which engine responds. A key's
//! meaning depends on its scope, so that a tool's schema or a logprob is never taken for output.

use super::usage::UsageField;

/// The kind of object that a key is in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Scope {
    #[default]
    Root,
    Choice,
    /// A message, a delta, a content block, an output item or a tool call.
    Output,
    /// The Responses API's summary of the whole response, inside an event.
    Response,
    Usage,
    UsageDetails,
    Error,
    Unknown,
}

/// The meaning of a value. The elements of an array have the meaning of the array.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Field {
    /// The event itself.
    #[default]
    Root,
    Choices,
    /// The next four are text if they are strings, and output objects otherwise.
    Content,
    Delta,
    Reasoning,
    Output,
    Text,
    /// Text at the top level, which may be cumulative.
    RootText,
    /// TGI's whole text, which a stream repeats beside its last token.
    FinalText,
    /// A tool's arguments, as a string or as JSON.
    Arguments,
    /// An output object. As a string, this is the message of an error.
    Message,
    /// Ollama's text, or a [`Scope::Response`].
    Response,
    TokenIds,
    Index,
    EventType,
    OutputType,
    FinishReason,
    Done,
    Error,
    ErrorCode,
    Usage,
    UsageDetails,
    Count(UsageField),
    /// A count of Ollama, which has no usage object.
    RootCount(UsageField),
    /// Text that the event has had under another key.
    Repeated,
    Unknown,
    Ignored,
}

impl Scope {
    #[inline]
    pub(super) fn field(self, key: &[u8]) -> Field {
        match self {
            Self::Root => root_field(key),
            Self::Choice => match key {
                b"index" => Field::Index,
                b"delta" | b"message" => Field::Message,
                b"text" => Field::Text,
                b"token_ids" => Field::TokenIds,
                b"finish_reason" => Field::FinishReason,
                b"usage" => Field::Usage,
                _ => Field::Ignored,
            },
            Self::Output => output_field(key),
            Self::Response => match key {
                b"usage" => Field::Usage,
                b"error" => Field::Error,
                _ => Field::Ignored,
            },
            Self::Usage => match key {
                b"prompt_tokens_details" | b"input_tokens_details" => Field::UsageDetails,
                _ => UsageField::from_key(key).map_or(Field::Ignored, Field::Count),
            },
            Self::UsageDetails if key == b"cached_tokens" => Field::Count(UsageField::Cached),
            Self::Error if matches!(key, b"type" | b"code") => Field::ErrorCode,
            Self::UsageDetails | Self::Error => Field::Ignored,

            Self::Unknown => Field::Unknown,
        }
    }
}

#[inline]
fn root_field(key: &[u8]) -> Field {
    match key {
        b"id" | b"created" | b"model" => Field::Ignored,
        b"choices" => Field::Choices,
        b"type" | b"object" => Field::EventType,
        // The second is SGLang's.
        b"usage" | b"meta_info" => Field::Usage,
        b"delta" => Field::Delta,
        b"content" => Field::Content,
        b"thinking" => Field::Reasoning,
        b"output" | b"outputs" | b"item" | b"content_block" | b"token" => Field::Output,
        b"text" | b"text_output" => Field::RootText,
        b"generated_text" => Field::FinalText,
        b"message" => Field::Message,
        b"response" => Field::Response,
        b"index" => Field::Index,
        b"done" => Field::Done,
        b"error" => Field::Error,
        b"code" => Field::ErrorCode,
        b"prompt_eval_count" => Field::RootCount(UsageField::Prompt),
        b"eval_count" => Field::RootCount(UsageField::Completion),
        _ => Field::Unknown,
    }
}

#[inline]
fn output_field(key: &[u8]) -> Field {
    match key {
        b"content" => Field::Content,
        b"text" => Field::Text,
        b"reasoning" | b"reasoning_content" | b"thinking" => Field::Reasoning,
        b"tool_calls" | b"function" | b"function_call" | b"name" | b"partial_json" | b"refusal"
        | b"summary" | b"audio" | b"transcript" => Field::Output,
        b"arguments" | b"input" => Field::Arguments,
        b"type" => Field::OutputType,
        b"usage" => Field::Usage,
        _ => Field::Ignored,
    }
}

impl Field {
    /// The scope of this field's object; `None` if nothing in it matters.
    #[inline]
    pub(super) fn scope(self) -> Option<Scope> {
        #[expect(clippy::wildcard_enum_match_arm, reason = "most fields are not objects")]
        Some(match self {
            Self::Root => Scope::Root,
            Self::Choices => Scope::Choice,
            Self::Content | Self::Delta | Self::Reasoning | Self::Output | Self::Message => {
                Scope::Output
            }
            Self::Response => Scope::Response,
            Self::Usage => Scope::Usage,
            Self::UsageDetails => Scope::UsageDetails,
            Self::Error => Scope::Error,
            Self::Unknown => Scope::Unknown,
            _ => return None,
        })
    }

    /// Whether this field's string is generated text.
    #[inline]
    pub(super) fn is_text(self) -> bool {
        matches!(
            self,
            Self::Content
                | Self::Delta
                | Self::Reasoning
                | Self::Output
                | Self::Text
                | Self::RootText
                | Self::FinalText
                | Self::Arguments
                | Self::Response
        )
    }
}
