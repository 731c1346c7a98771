//! Turns a recorded conversation into a dependency graph: a turn is sent a pause after the last of
//! its predecessors has completed.
//!
//! A turn follows the one before it in its thread. A sub-agent starts after the parent's last
//! earlier request, and after those of its siblings that had ended by then. The parent's first
//! request after the sub-agent's end waits for it.

use std::time::Duration;

use super::{
    settings::Settings,
    trace::{BLOCK_TOKENS, IdRun, RecordedTurn, Thread},
};

/// How many earlier turns are searched for a common prefix. It keeps the search linear.
const REUSE_WINDOW: usize = 256;

/// The turns of a conversation. Each comes after its predecessors.
#[derive(Debug)]
pub(super) struct Plan<'a> {
    pub(super) turns: Vec<Turn<'a>>,
}

#[derive(Debug)]
pub(super) struct Turn<'a> {
    pub(super) recorded: &'a RecordedTurn,
    pub(super) opening: [usize; 2],
    /// How many of the prompt's leading blocks belong to the opening.
    pub(super) opening_blocks: usize,
    pub(super) is_subagent: bool,
    pub(super) pause: Duration,
    /// The recorded duration of the response, or zero if the trace does not tell.
    pub(super) response_time: Duration,
    pub(super) successors: Vec<usize>,
}

/// A turn that others can wait for, and the recorded time at which it ended.
#[derive(Clone, Copy)]
struct Predecessor {
    turn: usize,
    ended_at: Duration,
}

impl<'a> Plan<'a> {
    /// Returns `None` if no turn is within the settings' limits.
    pub(super) fn new(conversation: &'a Thread, settings: &Settings) -> Option<Self> {
        let mut plan = Self { turns: Vec::new() };
        plan.add_thread(conversation, Duration::ZERO, &[], settings)?;
        Some(plan)
    }

    /// The largest sum of a turn's prompt and output tokens.
    pub(super) fn longest(&self) -> usize {
        let tokens = |turn: &Turn<'_>| turn.recorded.prompt_tokens + turn.recorded.output_tokens;
        self.turns.iter().map(tokens).max().unwrap_or(0)
    }

    /// The tokens of a turn that an unlimited cache would hold: its opening, or its longest common
    /// prefix with an earlier turn.
    pub(super) fn reusable_tokens(&self, number: usize) -> usize {
        let turn = &self.turns[number];
        let earlier = self.turns[..number].iter().rev().take(REUSE_WINDOW);
        let common = earlier.map(|it| common_blocks(&it.recorded.blocks, &turn.recorded.blocks));
        common.fold(turn.opening_blocks, usize::max) * BLOCK_TOKENS
    }

    /// Adds a thread that began at `began_at`, after `parents`. Returns its last turn.
    fn add_thread(
        &mut self,
        thread: &'a Thread,
        began_at: Duration,
        parents: &[Predecessor],
        settings: &Settings,
    ) -> Option<usize> {
        let opening_blocks = thread.opening[0].saturating_add(thread.opening[1]) / BLOCK_TOKENS;
        let mut subagents = subagents(thread, began_at, settings).into_iter().peekable();
        let (mut previous, mut unjoined) = (None::<Predecessor>, Vec::<Predecessor>::new());
        for (number, recorded) in thread.requests.iter().enumerate() {
            if recorded.prompt_tokens > settings.prompt_tokens_max {
                break;
            }
            let (at, next) = (began_at + recorded.at, thread.requests.get(number + 1));
            let mut after = previous.map_or_else(|| parents.to_vec(), |previous| vec![previous]);
            after.extend(unjoined.extract_if(.., |subagent| subagent.ended_at <= at));
            // The recorded pause includes the wait for sub-agents, which the replay adds itself.
            let idle = after.iter().map(|it| at.saturating_sub(it.ended_at)).min();
            let think_time =
                if previous.is_some() && after.len() == 1 { recorded.think_time } else { None };
            let turn = Turn {
                recorded,
                opening: thread.opening,
                opening_blocks: common_blocks(&thread.requests[0].blocks, &recorded.blocks)
                    .min(opening_blocks),
                is_subagent: !parents.is_empty(),
                pause: think_time.or(idle).unwrap_or_default().min(settings.pause_max),
                response_time: response_time(recorded, next),
                successors: Vec::new(),
            };
            let this = Predecessor { turn: self.turns.len(), ended_at: at + turn.response_time };
            for predecessor in after {
                self.turns[predecessor.turn].successors.push(this.turn);
            }
            self.turns.push(turn);
            previous = Some(this);

            let next_at = next.map_or(Duration::MAX, |next| began_at + next.at);
            while let Some((start, ended_at, subagent)) = subagents.next_if(|it| it.0 < next_at) {
                let mut after = vec![this];
                after.extend(unjoined.iter().filter(|sibling| sibling.ended_at <= start));
                let last = self.add_thread(subagent, start, &after, settings);
                unjoined.extend(last.map(|turn| Predecessor { turn, ended_at }));
            }
        }
        previous.map(|last| last.turn)
    }
}

/// A thread's sub-agents with their start and end times, in the order of their starts.
fn subagents<'a>(
    thread: &'a Thread,
    began_at: Duration,
    settings: &Settings,
) -> Vec<(Duration, Duration, &'a Thread)> {
    if settings.no_subagents {
        return Vec::new();
    }
    let timed = thread.subagents.iter().filter_map(|(ended_at, subagent)| {
        let last = subagent.requests.last()?;
        let start = ended_at.saturating_sub(last.at + response_time(last, None));
        Some((began_at + start, began_at + *ended_at, subagent))
    });
    let mut timed: Vec<_> = timed.collect();
    timed.sort_by_key(|&(start, ..)| start);
    timed
}

fn response_time(turn: &RecordedTurn, next: Option<&RecordedTurn>) -> Duration {
    let derived = || next?.at.checked_sub(turn.at + next?.think_time?);
    turn.api_time.or_else(derived).unwrap_or_default()
}

/// The length of the common prefix of two prompts.
fn common_blocks(a: &[IdRun], b: &[IdRun]) -> usize {
    let mut common = 0;
    for (a, b) in a.iter().zip(b).take_while(|(a, b)| a.first == b.first) {
        common += a.count.min(b.count);
        if a.count != b.count {
            break;
        }
    }
    common
}
