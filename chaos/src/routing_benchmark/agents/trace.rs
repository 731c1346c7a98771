//! Reads recorded conversations of coding agents, which have sizes and times but no text.
//!
//! A file holds one or more conversations, each a JSON object with `tool_tokens`, `system_tokens`
//! and `requests`. An entry of `requests` has one of three forms:
//!
//! ```text
//! {"t", "in", "out", "api_time", "think_time", "hash_ids": [id, ...]}    a request
//! [t, in, out, api_time, think_time, [first id, count, ...]]             the same, compact
//! {"t", "tool_tokens", "system_tokens", "requests"}                      a sub-agent
//! ```
//!
//! The first and third are those of <https://github.com/callanjfox/kv-cache-tester>. An id stands
//! for a block of the prompt and all blocks before it, within one conversation. A sub-agent's `t`
//! is the time of its result, and its requests' times count from its own start.

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{
    Deserialize, Deserializer,
    de::{
        Error as _, MapAccess, SeqAccess, Visitor,
        value::{MapAccessDeserializer, SeqAccessDeserializer},
    },
};

use super::settings::TIME_MAX;

/// The tokens that one id stands for.
pub(super) const BLOCK_TOKENS: usize = 64;

/// The limit of a prompt and of a response.
const TOKENS_MAX: usize = 1 << 24;

/// The conversations from which agents draw.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Trace {
    pub(super) conversations: Vec<Thread>,
}

/// A made-up conversation, in which each prompt extends the previous one.
#[derive(Clone, Copy, Debug)]
pub struct SyntheticConversation {
    pub turns: usize,
    /// The start of the prompts that all conversations with this value share.
    pub opening_tokens: usize,
    pub first_prompt_tokens: usize,
    pub new_tokens_per_turn: usize,
    pub output_tokens: usize,
    pub pause: Duration,
}

/// Why a trace cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum TraceError {
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} is not a trace of agents", path.display())]
    Invalid { path: PathBuf, source: serde_json::Error },
    #[error("{} has no conversations; use a file of them, or a directory of .json files", path.display())]
    Empty { path: PathBuf },
}

/// The requests of an agent or of a sub-agent.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Thread {
    /// The tokens of the tool definitions and of the system prompt, with which prompts begin.
    pub(super) opening: [usize; 2],
    pub(super) requests: Vec<RecordedTurn>,
    /// Each sub-agent, with the time at which it ended.
    pub(super) subagents: Vec<(Duration, Thread)>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct RecordedTurn {
    pub(super) at: Duration,
    pub(super) prompt_tokens: usize,
    pub(super) output_tokens: usize,
    /// How long the response took.
    pub(super) api_time: Option<Duration>,
    /// The client's pause before the request.
    pub(super) think_time: Option<Duration>,
    /// The ids of the prompt's leading blocks. No run continues the one before it.
    pub(super) blocks: Vec<IdRun>,
}

/// Consecutive block ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IdRun {
    pub(super) first: u64,
    pub(super) count: usize,
}

impl Trace {
    /// Reads files, and the `.json` and `.jsonl` files of directories.
    pub fn read(paths: &[PathBuf]) -> Result<Self, TraceError> {
        let mut conversations = Vec::new();
        for path in paths {
            let before = conversations.len();
            let unreadable = |path: &Path, source| TraceError::Read { path: path.into(), source };
            for file in files(path).map_err(|source| unreadable(path, source))? {
                let text = fs::read(&file).and_then(convoy_runtime::file::text);
                let trace = Self::parse(&text.map_err(|source| unreadable(&file, source))?);
                let trace = trace.map_err(|source| TraceError::Invalid { path: file, source })?;
                conversations.extend(trace.conversations);
            }
            if conversations.len() == before {
                return Err(TraceError::Empty { path: path.clone() });
            }
        }
        Ok(Self { conversations })
    }

    /// Parses the content of one file. An error names its line.
    pub fn parse(text: &str) -> Result<Self, serde_json::Error> {
        let conversations = serde_json::Deserializer::from_str(text).into_iter::<Conversation>();
        Ok(Self { conversations: conversations.map(|it| Ok(it?.0)).collect::<Result<_, _>>()? })
    }

    pub fn synthetic(conversations: &[SyntheticConversation]) -> Self {
        Self { conversations: conversations.iter().map(SyntheticConversation::thread).collect() }
    }
}

impl SyntheticConversation {
    fn thread(&self) -> Thread {
        let turn = |number: usize| {
            let prompt_tokens =
                (self.first_prompt_tokens + number * self.new_tokens_per_turn).max(1);
            RecordedTurn {
                at: Duration::ZERO,
                prompt_tokens,
                output_tokens: self.output_tokens.max(1),
                api_time: None,
                think_time: Some(self.pause),
                blocks: vec![IdRun { first: 0, count: prompt_tokens / BLOCK_TOKENS }],
            }
        };
        let requests = (0..self.turns).map(turn).collect();
        Thread { opening: [0, self.opening_tokens], requests, subagents: Vec::new() }
    }
}

fn files(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = fs::read_dir(path)?.map(|entry| Ok(entry?.path()));
    let mut files = entries.collect::<io::Result<Vec<_>>>()?;
    files.retain(|file| file.extension().is_some_and(|it| it == "json" || it == "jsonl"));
    files.sort();
    Ok(files)
}

/// A conversation, a sub-agent or a request, as a JSON object.
#[derive(Deserialize)]
struct Object {
    t: Option<f64>,
    requests: Option<Vec<Entry>>,
    block_size: Option<usize>,
    tool_tokens: Option<usize>,
    system_tokens: Option<usize>,
    #[serde(rename = "in")]
    prompt_tokens: Option<usize>,
    #[serde(rename = "out")]
    output_tokens: Option<usize>,
    api_time: Option<f64>,
    think_time: Option<f64>,
    #[serde(default)]
    hash_ids: Vec<u64>,
}

type CompactTurn = (f64, usize, usize, Option<f64>, Option<f64>, Vec<u64>);

enum Entry {
    Turn(RecordedTurn),
    Subagent(Duration, Thread),
}

impl Object {
    fn into_thread(self) -> Result<Thread, String> {
        if let Some(size) = self.block_size
            && size != BLOCK_TOKENS
        {
            return Err(format!("block_size is {size}; only {BLOCK_TOKENS} is supported"));
        }
        let opening = [self.tool_tokens, self.system_tokens].map(Option::unwrap_or_default);
        let mut thread = Thread { opening, requests: Vec::new(), subagents: Vec::new() };
        for entry in self.requests.ok_or("a conversation needs the field `requests`")? {
            match entry {
                Entry::Turn(turn) => thread.requests.push(turn),
                Entry::Subagent(ended_at, subagent) => thread.subagents.push((ended_at, subagent)),
            }
        }
        Ok(thread)
    }

    fn into_entry(self) -> Result<Entry, String> {
        let at = self.t.ok_or("a request or sub-agent needs the field `t`")?;
        if self.requests.is_some() {
            return Ok(Entry::Subagent(time("t", at)?, self.into_thread()?));
        }
        let sizes = self.prompt_tokens.zip(self.output_tokens);
        let (prompt, output) = sizes.ok_or("a request needs the fields `in` and `out`")?;
        let runs = self.hash_ids.iter().flat_map(|&id| [id, 1]).collect();
        turn((at, prompt, output, self.api_time, self.think_time, runs)).map(Entry::Turn)
    }
}

fn turn(compact: CompactTurn) -> Result<RecordedTurn, String> {
    let (at, prompt_tokens, output_tokens, api_time, think_time, runs) = compact;
    let longest = prompt_tokens.max(output_tokens);
    if longest > TOKENS_MAX {
        return Err(format!("a request has {longest} tokens; the limit is {TOKENS_MAX}"));
    }
    let (pairs, []) = runs.as_chunks() else {
        return Err(format!("the blocks are {} numbers; use pairs of id and count", runs.len()));
    };
    // An id of a last, partial block is dropped, since no engine caches such a block.
    let (mut blocks, mut left) = (Vec::<IdRun>::new(), prompt_tokens / BLOCK_TOKENS);
    for &[first, count] in pairs {
        let count = usize::try_from(count).unwrap_or(usize::MAX).min(left);
        left -= count;
        match blocks.last_mut() {
            Some(last) if last.first.wrapping_add(last.count as u64) == first => {
                last.count += count;
            }
            _ if count > 0 => blocks.push(IdRun { first, count }),
            _ => {}
        }
    }
    Ok(RecordedTurn {
        at: time("t", at)?,
        prompt_tokens: prompt_tokens.max(1),
        output_tokens: output_tokens.max(1),
        api_time: api_time.map(|seconds| time("api_time", seconds)).transpose()?,
        think_time: think_time.map(|seconds| time("think_time", seconds)).transpose()?,
        blocks,
    })
}

fn time(field: &str, seconds: f64) -> Result<Duration, String> {
    let time = Duration::try_from_secs_f64(seconds).ok().filter(|time| *time <= TIME_MAX);
    time.ok_or_else(|| format!("{field} is {seconds}; use seconds from 0 to a year"))
}

// These two convert inside their visitors, because serde_json adds the line only to errors from
// there.

struct Conversation(Thread);

impl<'de> Deserialize<'de> for Conversation {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(ConversationVisitor)
    }
}

struct ConversationVisitor;

impl<'de> Visitor<'de> for ConversationVisitor {
    type Value = Conversation;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a conversation: an object with the field `requests`")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Conversation, A::Error> {
        let object = Object::deserialize(MapAccessDeserializer::new(map))?;
        object.into_thread().map(Conversation).map_err(A::Error::custom)
    }
}

impl<'de> Deserialize<'de> for Entry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(EntryVisitor)
    }
}

struct EntryVisitor;

impl<'de> Visitor<'de> for EntryVisitor {
    type Value = Entry;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a request or a sub-agent")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Entry, A::Error> {
        let compact = CompactTurn::deserialize(SeqAccessDeserializer::new(list))?;
        turn(compact).map(Entry::Turn).map_err(A::Error::custom)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Entry, A::Error> {
        Object::deserialize(MapAccessDeserializer::new(map))?.into_entry().map_err(A::Error::custom)
    }
}
