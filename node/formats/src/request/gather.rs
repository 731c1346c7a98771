//! Collects what a pick needs from a body's JSON tokens, regardless of key order.
//!
//! This is a pushdown parser. It keeps a stack of the containers that it has entered, and decides
//! for each value whether to skip it, enter it or keep its span ([`ValueAction`]). A span is a byte
//! range of the body. The prompt is collected as pieces: spans that together yield its canonical
//! text, the bytes that are hashed for prefix matching (see `crate::canonical`).

mod chat;
mod finish;
mod partition;
mod prompt;

use smallvec::SmallVec;

use self::{
    chat::{Chat, SystemPrompt},
    partition::CachePartition,
    prompt::PromptList,
};
use crate::{
    Api, PIECES_MAX,
    canonical::{FixedText, Medium, TextPiece},
    json::{BodySpan, JsonNumber, Token, TokenKind},
    names::{JsonKey, Name},
};

/// The type of the body's top-level value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Root {
    Object { fields_start: u64 },
    Null,
    Other { found: &'static str },
}

/// An object or array that is being skipped. If `keep` is set, its span is stored at its end.
#[derive(Debug)]
struct Skipped {
    depth: u32,
    start: u64,
    is_empty: bool,
    keep: Option<KeptValue>,
}

/// In a value that is kept as JSON, a string of at least this length may be an embedded file.
/// Shorter strings are hashed as text, which is no more expensive than inspecting them.
const LONG_STRING_BYTES: u64 = 1024;

/// The most long strings that are tracked. Further ones are hashed as text.
const LONG_STRINGS_MAX: usize = 1024;

/// The parser's state for one body.
#[derive(Debug, Default)]
pub(super) struct FieldCollector {
    api: Api,
    root: Option<Root>,
    containers: SmallVec<[JsonContainer; 6]>,
    skipped: Option<Skipped>,
    key: JsonKey,
    /// A field has a type that the API does not allow.
    is_mistyped: bool,
    too_large: Option<BodySpan>,
    model: Option<BodySpan>,
    model_value: Option<BodySpan>,
    stream: bool,
    include_usage: bool,
    stream_options: Option<BodySpan>,
    partition: CachePartition,
    /// The tool definitions, or the query of a scoring request.
    preface: Option<BodySpan>,
    /// A conversation's items, or the documents of a scoring request.
    input: Option<BodySpan>,
    /// Chat template arguments, in body order.
    template: SmallVec<[(FixedText, BodySpan); 1]>,
    /// Long strings within JSON values, which may be embedded files.
    long_strings: SmallVec<[BodySpan; 2]>,
    system: SystemPrompt,
    pieces: PromptPieces,
    /// Images, video and audio that are sent separately from the text or token ids.
    media: PromptPieces,
    prompt: PromptList,
    chat: Chat,
}

impl FieldCollector {
    pub(super) fn new(api: Api) -> Self {
        Self { api, ..Self::default() }
    }

    pub(super) fn api(&self) -> Api {
        self.api
    }

    /// Consumes the next token. `short_bytes` returns its bytes, unless it is too long.
    #[inline]
    pub(super) fn push<'a>(
        &mut self,
        token: Token,
        short_bytes: impl FnOnce() -> Option<&'a [u8]>,
    ) {
        if token.kind == TokenKind::Number(JsonNumber::TooLarge) {
            self.too_large.get_or_insert(token.span);
        }
        if self.skipped.is_some() {
            return self.skip(token);
        }
        match token.kind {
            TokenKind::Key => self.key = short_bytes().map_or(JsonKey::UNKNOWN, JsonKey::read),
            TokenKind::ObjectEnd | TokenKind::ArrayEnd => self.leave(token.span),
            TokenKind::ObjectStart | TokenKind::ArrayStart => {
                match self.value(token, short_bytes) {
                    ValueAction::Enter(container) => self.containers.push(container),
                    ValueAction::Keep(slot) => self.begin_skip(token, Some(slot)),
                    ValueAction::None => self.begin_skip(token, None),
                }
            }
            TokenKind::String { .. } => {
                if let ValueAction::Keep(slot) = self.value(token, short_bytes) {
                    let BodySpan { start, end } = token.span;
                    self.keep(slot, Some(BodySpan { start: start - 1, end: end + 1 }));
                }
            }
            TokenKind::Number(_) | TokenKind::True | TokenKind::False | TokenKind::Null => {
                if let ValueAction::Keep(slot) = self.value(token, short_bytes) {
                    self.keep(slot, Some(token.span));
                }
            }
        }
    }

    /// Whether the lexer may skip the integers that follow, because they would change nothing.
    pub(super) fn skips_integers(&self) -> bool {
        match self.containers.last() {
            _ if self.skipped.is_some() => true,
            Some(JsonContainer::Prompt) => self.prompt.is_ids(),
            Some(JsonContainer::PromptIds) => true,
            _ => false,
        }
    }

    fn begin_skip(&mut self, token: Token, keep: Option<KeptValue>) {
        let start = token.span.start;
        self.skipped = Some(Skipped { depth: 1, start, is_empty: true, keep });
    }

    fn skip(&mut self, token: Token) {
        let Some(skipped) = &mut self.skipped else { return };
        match token.kind {
            TokenKind::ObjectStart | TokenKind::ArrayStart => skipped.depth += 1,
            TokenKind::ObjectEnd | TokenKind::ArrayEnd => skipped.depth -= 1,
            TokenKind::String { .. } => {
                let is_long = token.span.len() >= LONG_STRING_BYTES && skipped.keep.is_some();
                if is_long && self.long_strings.len() < LONG_STRINGS_MAX {
                    self.long_strings.push(token.span);
                }
            }
            _ => {}
        }
        if skipped.depth > 0 {
            skipped.is_empty = false;
            return;
        }
        let Skipped { start, is_empty, keep, .. } = *skipped;
        self.skipped = None;
        if let Some(slot) = keep {
            let span = BodySpan { start, end: token.span.end };
            // Empty tools, template arguments and prompts count as absent.
            let empty_is_absent = matches!(
                slot,
                KeptValue::Preface
                    | KeptValue::Template(_)
                    | KeptValue::Partition(_)
                    | KeptValue::Prompt
                    | KeptValue::PromptElement
            );
            self.keep(slot, (!is_empty || !empty_is_absent).then_some(span));
        }
    }

    fn keep(&mut self, slot: KeptValue, span: Option<BodySpan>) {
        let slot = match slot {
            KeptValue::Model => &mut self.model_value,
            KeptValue::Preface => &mut self.preface,
            KeptValue::Input => &mut self.input,
            KeptValue::Partition(name) => return self.partition.set(name, span),
            KeptValue::Template(label) => {
                self.template.retain(|(other, _)| *other != label);
                return self.template.extend(span.map(|span| (label, span)));
            }
            KeptValue::Arguments => {
                return self.chat.call.arguments = span.map(TextPiece::json);
            }
            KeptValue::Prompt => {
                self.prompt.is_present = span.is_some();
                if let Some(span) = span {
                    self.pieces.push(TextPiece::json(span));
                }
                return;
            }
            KeptValue::PromptElement => {
                self.is_mistyped |= span.is_none();
                return;
            }
            KeptValue::Block => {
                return self.pieces.push(TextPiece::json(span.unwrap_or_default()));
            }
            KeptValue::Medium => {
                let medium = TextPiece::medium(Medium::IMAGE, span.unwrap_or_default());
                return self.media.push(medium);
            }
        };
        *slot = span;
    }

    #[inline]
    fn value<'a>(
        &mut self,
        token: Token,
        short_bytes: impl FnOnce() -> Option<&'a [u8]>,
    ) -> ValueAction {
        let key = self.key;
        match self.containers.last() {
            None => self.root(token),
            Some(JsonContainer::Root) => self.root_field(key, token),
            Some(JsonContainer::StreamOptions) => {
                if key.exact && key.name == Name::IncludeUsage {
                    self.include_usage = token.kind == TokenKind::True;
                }
                ValueAction::None
            }
            Some(JsonContainer::Prompt) => self.prompt_element(token, short_bytes),
            Some(JsonContainer::PromptIds) => self.prompt_id(token, short_bytes),
            Some(JsonContainer::Messages) => self.message(token),
            Some(JsonContainer::Message) => self.message_field(key.name, token),
            Some(JsonContainer::Parts) => self.part(token),
            Some(JsonContainer::Part) => self.part_field(key.name, token, short_bytes),
            Some(&JsonContainer::Medium(medium)) => self.medium_field(medium, key.name, token),
            Some(JsonContainer::Calls) => self.call(token),
            Some(JsonContainer::Call | JsonContainer::CalledFunction) => {
                self.call_field(key.name, token)
            }
            Some(JsonContainer::Reasoning) => self.template_argument(key.name, token),
            Some(JsonContainer::System) => enter_object(token, JsonContainer::SystemBlock),
            Some(JsonContainer::SystemBlock) => self.system_block_field(key.name, token),
            Some(JsonContainer::Blocks) => enter_object(token, JsonContainer::Block),
            Some(JsonContainer::Block) => self.block_field(key.name, token),
            Some(JsonContainer::Source) => self.source_field(key.name, token),
            Some(JsonContainer::Features) if key.name == Name::MediaHashes => {
                self.media_hash(token)
            }
            Some(JsonContainer::Features) => ValueAction::None,
            Some(JsonContainer::MediaHashes) => self.media_hash(token),
            Some(JsonContainer::Media) => self.top_level_media(token),
        }
    }

    fn leave(&mut self, end: BodySpan) {
        match self.containers.pop() {
            Some(JsonContainer::Prompt) => self.end_prompt_list(end),
            Some(JsonContainer::PromptIds) => self.end_prompt_ids(end),
            Some(JsonContainer::Message) => self.end_message(),
            Some(JsonContainer::Part) => self.end_part(),
            Some(JsonContainer::Call) => self.chat.end_call(),
            Some(JsonContainer::StreamOptions) => {
                self.stream_options =
                    self.stream_options.map(|span| BodySpan { end: end.end, ..span });
            }
            _ => {}
        }
    }

    fn root(&mut self, token: Token) -> ValueAction {
        let other = |found| Root::Other { found };
        self.root = Some(match token.kind {
            TokenKind::ObjectStart => Root::Object { fields_start: token.span.end },
            TokenKind::Null => Root::Null,
            TokenKind::ArrayStart => other("array"),
            TokenKind::String { .. } => other("string"),
            TokenKind::Number(_) => other("number"),
            _ => other("bool"),
        });
        enter_object(token, JsonContainer::Root)
    }

    #[inline]
    fn root_field(&mut self, key: JsonKey, token: Token) -> ValueAction {
        match key.name {
            Name::Model if key.exact => {
                self.model = token.string();
                return ValueAction::Keep(KeptValue::Model);
            }
            Name::Stream if key.exact => self.stream = token.kind == TokenKind::True,
            Name::StreamOptions if key.exact => {
                self.include_usage = false;
                // The span of a string lacks its quotes. An object's is extended at its end.
                let quote = u64::from(token.string().is_some());
                let BodySpan { start, end } = token.span;
                self.stream_options = Some(BodySpan { start: start - quote, end: end + quote });
                return enter_object(token, JsonContainer::StreamOptions);
            }
            name if CachePartition::depends_on(name) && token.kind != TokenKind::Null => {
                return ValueAction::Keep(KeptValue::Partition(name));
            }
            name => return self.prompt_part(name, token),
        }
        ValueAction::None
    }

    /// Handles a top-level field that may belong to the prompt.
    #[inline]
    fn prompt_part(&mut self, name: Name, token: Token) -> ValueAction {
        match self.api {
            Api::Completions => self.completions_field(name, token),
            Api::Embeddings | Api::Pooling if name == Name::Input => self.prompt_field(token),
            Api::Chat | Api::Embeddings | Api::Pooling => self.chat_field(name, token),
            Api::Messages => self.messages_field(name, token),
            Api::Responses => self.responses_field(name, token),
            Api::Conversations => self.conversations_field(name, token),
            Api::Images => self.images_field(name, token),
            Api::VllmGenerate | Api::Generate => self.generate_field(name, token),
            Api::Scoring => self.scoring_field(name, token),
            _ => ValueAction::None,
        }
    }

    /// Checks that a value is a container of `kind`. Any other type but `null` is a type error.
    fn is_container(&mut self, token: Token, kind: TokenKind) -> bool {
        self.is_mistyped |= token.kind != kind && token.kind != TokenKind::Null;
        token.kind == kind
    }
}

/// Enters a value if it is an object, and skips it otherwise.
fn enter_object(token: Token, container: JsonContainer) -> ValueAction {
    let is_object = token.kind == TokenKind::ObjectStart;
    if is_object { ValueAction::Enter(container) } else { ValueAction::None }
}

/// A JSON object or array that the parser has entered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JsonContainer {
    Root,
    StreamOptions,
    /// The array of a completion's prompts or token ids.
    Prompt,
    /// An array of token ids within [`JsonContainer::Prompt`].
    PromptIds,
    Messages,
    Message,
    Parts,
    Part,
    /// The object with the URL or data of a part's image, video or audio.
    Medium(Name),
    /// A message's `tool_calls`. The next two are one call and its `function`.
    Calls,
    Call,
    CalledFunction,
    /// The `reasoning` object of a Responses request.
    Reasoning,
    /// The content blocks of an Anthropic system prompt.
    System,
    SystemBlock,
    /// The content blocks of an Anthropic message.
    Blocks,
    Block,
    /// The object with the URL or data of a block's image or document.
    Source,
    /// vLLM's multimodal `features`, which accompany token ids.
    Features,
    MediaHashes,
    /// A top-level list of media.
    Media,
}

/// What the parser does with a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueAction {
    /// Skips the value and its contents.
    None,
    /// Enters the container.
    Enter(JsonContainer),
    /// Keeps the value's span.
    Keep(KeptValue),
}

/// Values that are kept as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeptValue {
    Model,
    /// Tools or a query, which lead the canonical text wherever they are in the body.
    Preface,
    Input,
    /// The chat template argument with this label.
    Template(FixedText),
    /// A field that partitions the engine's cache.
    Partition(Name),
    /// The `input` of an Anthropic content block, which stays in body order.
    Block,
    /// A prompt that is an object, unless it is empty.
    Prompt,
    /// An object in a list of prompts, which is kept with the list. It must not be empty.
    PromptElement,
    /// A tool call's arguments.
    Arguments,
    /// An object in a top-level list of media.
    Medium,
}

#[derive(Debug, Default)]
struct PromptPieces {
    kept: Vec<TextPiece>,
    /// Set once a piece is dropped. Later ones are dropped too, as text after a gap cannot match.
    is_full: bool,
}

impl PromptPieces {
    /// Adds a piece, unless [`PIECES_MAX`] has been reached.
    fn push(&mut self, piece: TextPiece) {
        self.is_full |= self.kept.len() >= PIECES_MAX;
        if !self.is_full {
            self.kept.push(piece);
        }
    }

    /// Adds the text of `token`, if it is a string that is not empty.
    #[inline]
    fn push_string(&mut self, token: Token) {
        if let Some(piece) = TextPiece::from_string(token) {
            self.push(piece);
        }
    }

    fn clear(&mut self) {
        self.kept.clear();
        self.is_full = false;
    }
}
