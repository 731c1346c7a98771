//! The order of the requests that admission by working set holds, across all replicas.
//!
//! ```text
//! rank = (priority, descending;  the tenant's last round, under fair queuing;  position)
//! ```
//!
//! A tenant's *round* numbers its last admission, which gives round robin among tenants.
//!
//! Positions and rounds come from Lamport clocks, so replicas agree on the order without comparing
//! times. Each gossips only the rank of its first request, and the replica with the lowest one goes
//! next. Positions are gossiped, too, and outlive their requests: a client that retries the same
//! prompt, through any replica, does not start at the back again.
//!
//! This is a pure state machine that takes the time as an argument. A peer is identified by its
//! *origin*, the random id of its process.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

/// How long a position is kept after its request was last known to wait. Clients retry within
/// seconds, or within a minute or two if they back off.
const POSITION_TTL: Duration = Duration::from_mins(5);

/// How long a peer's summary is valid. A replica that holds requests repeats it at every
/// [pruning](HoldQueue::prune), so nobody waits for one that is gone or has dropped the pool.
const SUMMARY_TTL: Duration = Duration::from_secs(3);

/// The limit of positions, and of tenants with a round. Further retries start at the back.
const REMEMBERED_MAX: usize = 8192;

/// The latest changes that are kept for peers. One that is further behind gets the rest with the
/// next full state.
const CHANGES_MAX: usize = 1024;

/// The requests that one replica holds, each with a value of its owner's, and what it knows about
/// those of its peers.
#[derive(Debug)]
pub struct HoldQueue<T> {
    origin: u64,
    held: BTreeMap<HoldTicket, Entry<T>>,
    tickets: u64,
    /// Each peer's summary, and when it was sent.
    peers: BTreeMap<u64, (HeldSummary, Instant)>,
    /// By the hash of the prompt.
    positions: BTreeMap<u64, QueuePosition>,
    /// Each tenant's last round, by the hash of its name.
    rounds: BTreeMap<u64, u64>,
    /// The highest position or round that any replica is known to have given out.
    clock: u64,
    /// This replica's changes with their sequence numbers, oldest first.
    changes: VecDeque<(u64, QueueChange)>,
    last_change: u64,
}

/// Identifies a held request on its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HoldTicket(u64);

/// A request to hold.
#[derive(Clone, Copy, Debug)]
pub struct HeldPrompt {
    /// A hash of the prompt, by which a retry is recognised.
    pub hash: u64,
    pub priority: i32,
    /// A hash of the tenant's name; `None` without fair queuing.
    pub tenant: Option<u64>,
    /// The tokens that it would add to a working set.
    pub tokens: u32,
}

/// The lowest rank is admitted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HoldRank {
    pub priority: Reverse<i32>,
    pub tenant_round: u64,
    pub position: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueuePosition {
    pub number: u64,
    /// When the prompt was first held.
    pub since: Instant,
    pub expires_at: Instant,
}

/// The requests that are held on one replica, or on all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeldSummary {
    pub requests: u64,
    /// The tokens that they need. A prompt that one replica holds several times counts once.
    pub tokens: u64,
    /// When the request that has waited longest was first held.
    pub oldest_at: Option<Instant>,
    /// The lowest rank among those that are not deferred.
    pub first: Option<HoldRank>,
}

/// What peers learn in addition to a replica's summary. Applying one twice changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueChange {
    Position { prompt: u64, position: QueuePosition },
    Round { tenant: u64, round: u64 },
}

#[derive(Debug)]
struct Entry<T> {
    prompt: HeldPrompt,
    position: QueuePosition,
    /// Whether the requests behind it may pass.
    is_deferred: bool,
    value: T,
}

impl<T> HoldQueue<T> {
    pub fn new(origin: u64) -> Self {
        Self {
            origin,
            held: BTreeMap::new(),
            tickets: 0,
            peers: BTreeMap::new(),
            positions: BTreeMap::new(),
            rounds: BTreeMap::new(),
            clock: 0,
            changes: VecDeque::new(),
            last_change: 0,
        }
    }

    /// Holds a request: at the back, or where the same prompt has waited before.
    pub fn push(&mut self, prompt: HeldPrompt, value: T, now: Instant) -> HoldTicket {
        let expires_at = now + POSITION_TTL;
        let position = match self.positions.get(&prompt.hash).filter(|it| it.expires_at > now) {
            Some(&earlier) => QueuePosition { expires_at, ..earlier },
            None => QueuePosition { number: self.clock.saturating_add(1), since: now, expires_at },
        };
        self.change(QueueChange::Position { prompt: prompt.hash, position });
        self.tickets += 1;
        self.held.insert(
            HoldTicket(self.tickets),
            Entry { prompt, position, is_deferred: false, value },
        );
        HoldTicket(self.tickets)
    }

    /// Removes a request that was not admitted. It keeps its position.
    pub fn remove(&mut self, ticket: HoldTicket, now: Instant) -> Option<T> {
        let Entry { prompt, position, value, .. } = self.held.remove(&ticket)?;
        let position = QueuePosition { expires_at: now + POSITION_TTL, ..position };
        self.change(QueueChange::Position { prompt: prompt.hash, position });
        Some(value)
    }

    /// Removes a request that was admitted, which uses up its tenant's round.
    pub fn admit(&mut self, ticket: HoldTicket) -> Option<T> {
        let Entry { prompt, value, .. } = self.held.remove(&ticket)?;
        self.positions.remove(&prompt.hash);
        self.last_change += 1;
        if let Some(tenant) = prompt.tenant {
            self.change(QueueChange::Round { tenant, round: self.clock.saturating_add(1) });
        }
        Some(value)
    }

    /// Lets the others pass a request that cannot use the free capacity, or returns it to its rank.
    pub fn set_deferred(&mut self, ticket: HoldTicket, is_deferred: bool) {
        if let Some(entry) = self.held.get_mut(&ticket) {
            self.last_change += u64::from(entry.is_deferred != is_deferred);
            entry.is_deferred = is_deferred;
        }
    }

    /// The request that is first among those of all replicas, if it is held here.
    pub fn first(&self) -> Option<HoldTicket> {
        let (rank, ticket) = self.ranks().min()?;
        let peers =
            self.peers.iter().filter_map(|(&origin, (peer, _))| Some((peer.first?, origin)));
        peers.min().is_none_or(|peer| (rank, self.origin) < peer).then_some(ticket)
    }

    /// The requests that are held here and rank behind `ticket`, the last one first.
    pub fn behind(&self, ticket: HoldTicket) -> Vec<HoldTicket> {
        let mut ranks: Vec<_> = self.ranks().collect();
        ranks.sort_unstable();
        ranks
            .into_iter()
            .rev()
            .map(|(_, other)| other)
            .take_while(|&other| other != ticket)
            .collect()
    }

    /// The requests that are held here, with their priorities.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (HoldTicket, i32, &mut T)> {
        self.held
            .iter_mut()
            .map(|(&ticket, entry)| (ticket, entry.prompt.priority, &mut entry.value))
    }

    pub fn get_mut(&mut self, ticket: HoldTicket) -> Option<&mut T> {
        self.held.get_mut(&ticket).map(|entry| &mut entry.value)
    }

    /// When the prompt of a held request was first held, perhaps before a retry.
    pub fn held_since(&self, ticket: HoldTicket) -> Option<Instant> {
        Some(self.held.get(&ticket)?.position.since)
    }

    /// The requests that are held on this replica.
    pub fn local(&self) -> HeldSummary {
        let prompts = self.held.values().map(|entry| (entry.prompt.hash, entry.prompt.tokens));
        let tokens: BTreeMap<_, _> = prompts.collect();
        HeldSummary {
            requests: self.held.len() as u64,
            tokens: tokens.into_values().map(u64::from).sum(),
            oldest_at: self.held.values().map(|entry| entry.position.since).min(),
            first: self.ranks().map(|(rank, _)| rank).min(),
        }
    }

    /// The requests that are held on all replicas.
    pub fn total(&self) -> HeldSummary {
        self.peers.values().fold(self.local(), |total, (peer, _)| HeldSummary {
            requests: total.requests.saturating_add(peer.requests),
            tokens: total.tokens.saturating_add(peer.tokens),
            oldest_at: total.oldest_at.into_iter().chain(peer.oldest_at).min(),
            first: total.first.into_iter().chain(peer.first).min(),
        })
    }

    /// Renews the summary and the positions of waiting requests, and forgets what has expired. Call
    /// it about once a second.
    pub fn prune(&mut self, now: Instant) {
        self.last_change += u64::from(!self.held.is_empty());
        self.peers.retain(|_, &mut (_, sent_at)| now < sent_at + SUMMARY_TTL);
        let mut renewed = Vec::new();
        for Entry { prompt, position, .. } in self.held.values_mut() {
            if position.expires_at < now + POSITION_TTL / 2 {
                position.expires_at = now + POSITION_TTL;
                renewed.push(QueueChange::Position { prompt: prompt.hash, position: *position });
            }
        }
        for change in renewed {
            self.change(change);
        }
        self.positions.retain(|_, position| position.expires_at > now);
        if self.positions.is_empty() {
            self.rounds.clear();
        }
    }

    /// The number of the last change to this replica's summary or to what peers should remember.
    pub fn last_change(&self) -> u64 {
        self.last_change
    }

    /// This replica's changes after the number `since`, or all that is remembered for `None`.
    pub fn changes(&self, since: Option<u64>) -> Vec<QueueChange> {
        if let Some(since) = since {
            let unsent = self.changes.iter().filter(|(number, _)| *number > since);
            return unsent.map(|&(_, change)| change).collect();
        }
        let positions = self.positions.iter();
        let positions =
            positions.map(|(&prompt, &position)| QueueChange::Position { prompt, position });
        let rounds =
            self.rounds.iter().map(|(&tenant, &round)| QueueChange::Round { tenant, round });
        positions.chain(rounds).collect()
    }

    /// Applies the summary and the changes of the peer `origin`.
    pub fn receive(
        &mut self,
        origin: u64,
        summary: HeldSummary,
        changes: impl IntoIterator<Item = QueueChange>,
        sent_at: Instant,
    ) {
        self.peers.insert(origin, (summary, sent_at));
        for change in changes {
            // A peer's round changes the ranks of this replica's requests, too.
            self.last_change +=
                u64::from(self.apply(change) && matches!(change, QueueChange::Round { .. }));
        }
    }

    fn ranks(&self) -> impl Iterator<Item = (HoldRank, HoldTicket)> {
        let ranked = self.held.iter().filter(|(_, entry)| !entry.is_deferred);
        ranked.map(|(&ticket, Entry { prompt, position, .. })| {
            let round = prompt.tenant.and_then(|tenant| self.rounds.get(&tenant));
            let rank = HoldRank {
                priority: Reverse(prompt.priority),
                tenant_round: round.copied().unwrap_or(0),
                position: position.number,
            };
            (rank, ticket)
        })
    }

    fn change(&mut self, change: QueueChange) {
        self.apply(change);
        self.last_change += 1;
        if self.changes.len() >= CHANGES_MAX {
            self.changes.pop_front();
        }
        self.changes.push_back((self.last_change, change));
    }

    /// Returns whether the change was news.
    fn apply(&mut self, change: QueueChange) -> bool {
        match change {
            QueueChange::Position { prompt, position } => {
                self.clock = self.clock.max(position.number);
                remember(&mut self.positions, prompt, position, |it| it.expires_at)
            }
            QueueChange::Round { tenant, round } => {
                self.clock = self.clock.max(round);
                remember(&mut self.rounds, tenant, round, |&round| round)
            }
        }
    }
}

/// Stores `value`, unless the map is full or has one of the same or a higher `version`.
fn remember<V, O: Ord>(
    map: &mut BTreeMap<u64, V>,
    key: u64,
    value: V,
    version: impl Fn(&V) -> O,
) -> bool {
    let is_news = match map.get(&key) {
        Some(known) => version(&value) > version(known),
        None => map.len() < REMEMBERED_MAX,
    };
    if is_news {
        map.insert(key, value);
    }
    is_news
}
