//! The JSON keys that the request parser recognizes.

use std::ops::ControlFlow;

use crate::{canonical::unescape::Unescaper, json::ShortBytes};

/// The JSON keys that some API gives a meaning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Name {
    Model,
    Stream,
    StreamOptions,
    IncludeUsage,
    CacheSalt,
    ExtraKey,
    Prompt,
    PromptEmbeds,
    Input,
    /// The prompt in the APIs of TGI and Triton.
    Inputs,
    Instructions,
    /// The reasoning effort, which the chat template renders into the prompt.
    ReasoningEffort,
    Reasoning,
    /// `chat_template_kwargs`.
    TemplateArguments,
    /// SGLang's LoRA adapter.
    AdapterPath,
    /// The LoRA adapters of llama.cpp and TensorRT-LLM.
    Adapters,
    /// A chat template that replaces the model's own.
    ChatTemplate,
    PreviousResponse,
    Items,
    Messages,
    System,
    Tools,
    /// Texts to compare with [`Name::Query`].
    Documents,
    Query,
    Role,
    Content,
    Type,
    Text,
    /// The text of a `thinking` or `refusal` content part.
    Thinking,
    /// The name of a tool that the model calls.
    CalledTool,
    Arguments,
    /// A tool's result.
    Output,
    Function,
    ToolCalls,
    Source,
    ImageUrl,
    VideoUrl,
    AudioUrl,
    InputAudio,
    /// The id of media that the server has cached.
    Uuid,
    ImageEmbeds,
    AudioEmbeds,
    Url,
    Data,
    TokenIds,
    /// SGLang's top-level images, video or audio.
    MediaData,
    Features,
    MediaHashes,
    #[default]
    Unknown,
}

/// A recognized key, and whether its case matched.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct JsonKey {
    pub(super) name: Name,
    /// Whether the case matches. llm-d-router reads `model` and `stream` from a Go map, which is
    /// case-sensitive, and the rest into struct fields, which are not.
    pub(super) exact: bool,
}

impl JsonKey {
    pub(super) const UNKNOWN: Self = Self { name: Name::Unknown, exact: true };

    /// Reads a key from the bytes between its quotes.
    #[inline]
    pub(super) fn read(raw: &[u8]) -> Self {
        let name = Name::from_key(raw);
        if name != Name::Unknown {
            return Self { name, exact: true };
        }
        let mut spelling = ShortBytes::default();
        let mut sink = |piece: &[u8]| {
            if spelling.push(piece) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let mut text = Unescaper::default();
        let done = text.feed(raw, &mut sink);
        if done.is_break() || text.finish(&mut sink).is_break() {
            return Self::UNKNOWN;
        }
        let name = Name::from_key(spelling.bytes());
        if name != Name::Unknown {
            return Self { name, exact: true };
        }
        Self { name: Name::from_key(lower_case(spelling.bytes()).bytes()), exact: false }
    }
}

/// Folds a key's case as Go does. Besides ASCII letters, two other characters fold to ASCII.
fn lower_case(mut key: &[u8]) -> ShortBytes {
    let mut folded = ShortBytes::default();
    loop {
        let (letter, rest) = match key {
            [] => return folded,
            // These are U+017F, the long s, and U+212A, the Kelvin sign.
            [0xc5, 0xbf, rest @ ..] => (b's', rest),
            [0xe2, 0x84, 0xaa, rest @ ..] => (b'k', rest),
            [letter, rest @ ..] => (letter.to_ascii_lowercase(), rest),
        };
        folded.push_byte(letter);
        key = rest;
    }
}

impl Name {
    fn from_key(key: &[u8]) -> Self {
        match key {
            b"model" => Self::Model,
            b"stream" => Self::Stream,
            b"stream_options" => Self::StreamOptions,
            b"include_usage" => Self::IncludeUsage,
            b"cache_salt" => Self::CacheSalt,
            b"extra_key" => Self::ExtraKey,
            b"prompt" => Self::Prompt,
            b"prompt_embeds" => Self::PromptEmbeds,
            b"input" => Self::Input,
            b"instructions" => Self::Instructions,
            b"reasoning_effort" | b"effort" => Self::ReasoningEffort,
            b"reasoning" => Self::Reasoning,
            b"chat_template_kwargs" => Self::TemplateArguments,
            b"lora_path" => Self::AdapterPath,
            b"lora" | b"lora_request" => Self::Adapters,
            b"chat_template" => Self::ChatTemplate,
            b"previous_response_id" => Self::PreviousResponse,
            b"items" => Self::Items,
            b"messages" => Self::Messages,
            b"system" => Self::System,
            b"tools" => Self::Tools,
            b"role" => Self::Role,
            b"content" => Self::Content,
            b"type" => Self::Type,
            b"text" => Self::Text,
            b"thinking" | b"refusal" => Self::Thinking,
            b"name" => Self::CalledTool,
            b"arguments" => Self::Arguments,
            b"output" => Self::Output,
            b"function" => Self::Function,
            b"tool_calls" => Self::ToolCalls,
            b"source" => Self::Source,
            b"image_url" | b"file_data" | b"file_url" | b"file_id" => Self::ImageUrl,
            b"video_url" => Self::VideoUrl,
            b"audio_url" => Self::AudioUrl,
            b"input_audio" => Self::InputAudio,
            b"uuid" => Self::Uuid,
            b"image_embeds" => Self::ImageEmbeds,
            b"audio_embeds" => Self::AudioEmbeds,
            b"url" => Self::Url,
            b"data" => Self::Data,
            b"token_ids" | b"input_ids" => Self::TokenIds,
            b"image_data" | b"video_data" | b"audio_data" => Self::MediaData,
            b"features" => Self::Features,
            b"mm_hashes" => Self::MediaHashes,
            b"query" | b"queries" | b"text_1" | b"data_1" => Self::Query,
            b"documents" | b"texts" | b"text_2" | b"data_2" => Self::Documents,
            b"inputs" | b"text_input" => Self::Inputs,
            _ => Self::Unknown,
        }
    }
}
