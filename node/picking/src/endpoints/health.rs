//! An endpoint's health, shared by all threads: those that see answers count, and every pick reads it
//! without a lock.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use super::standing::{EndpointEvent, EndpointTrouble, Standing};

/// The health of one incarnation of an endpoint. It has its own cache lines: picks read it
/// far more often than it changes.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct EndpointHealth {
    /// The bits of its [`Standing`].
    standing: AtomicU64,
    /// When it became ready beside others that were; 0 if it did not.
    joined_ms: AtomicU64,
    /// When its metrics page was last found gone.
    gone_ms: AtomicU64,
    /// The moment from which times are counted: that of the first event.
    began_at: OnceLock<Instant>,
    failed: AtomicU64,
    went_well: AtomicU64,
    tried: AtomicU64,
    gone: AtomicU64,
}

/// What a replica has learned of an endpoint. The numbers only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventCounts {
    pub failed: u64,
    pub went_well: u64,
    /// Requests sent there while something was wrong.
    pub tried: u64,
    /// How often the metrics page had gone.
    pub gone: u64,
}

/// How long an endpoint counts as new. Answers take about as long, so by then it has as many requests as others.
const NEW_FOR: Duration = Duration::from_secs(30);

impl EndpointHealth {
    /// Records what this replica has learned. `lot` is a random number.
    pub fn learn(&self, event: EndpointEvent, now: Instant, lot: u8) {
        let count = match event {
            EndpointEvent::Failed => &self.failed,
            EndpointEvent::WentWell => &self.went_well,
            EndpointEvent::Tried if self.is_well() => return,
            EndpointEvent::Tried => &self.tried,
            EndpointEvent::PageGone => &self.gone,
            EndpointEvent::PageRead => return self.change(event, now, lot),
        };
        // Whoever reads the count has a standing that follows from it.
        self.change(event, now, lot);
        count.fetch_add(1, Ordering::Release);
    }

    /// Learns what another replica has counted since it was last heard. What went well counts first: what came last is not
    /// known, and it may be a failure.
    pub fn hear(&self, more: EventCounts, now: Instant, lot: u8) {
        let EventCounts { failed, went_well, tried, gone } = more;
        let events = [
            (EndpointEvent::WentWell, went_well),
            (EndpointEvent::Tried, tried),
            (EndpointEvent::Failed, failed),
            (EndpointEvent::PageGone, gone),
        ];
        for (event, times) in events {
            // More of the same change nothing.
            for _ in 0..times.min(super::standing::FAILURES_MAX.into()) {
                self.change(event, now, lot);
            }
        }
    }

    /// What this replica has learned.
    pub fn counts(&self) -> EventCounts {
        let [failed, went_well, tried, gone] =
            [&self.failed, &self.went_well, &self.tried, &self.gone]
                .map(|count| count.load(Ordering::Acquire));
        EventCounts { failed, went_well, tried, gone }
    }

    /// What is wrong with it.
    pub fn trouble(&self) -> EndpointTrouble {
        Standing::from_bits(self.standing.load(Ordering::Relaxed)).trouble()
    }

    fn is_well(&self) -> bool {
        self.standing.load(Ordering::Relaxed) == 0
    }

    /// Whether a request may be sent there.
    pub fn admits(&self, now: Instant) -> bool {
        let standing = self.standing.load(Ordering::Relaxed);
        standing == 0 || Standing::from_bits(standing).admits(self.since_began(now))
    }

    /// Records that it became ready beside others that were.
    pub fn join(&self, now: Instant) {
        let joined = self.since_began(now).as_millis();
        self.joined_ms.store(u64::try_from(joined).unwrap_or(0) + 1, Ordering::Relaxed);
    }

    /// Whether it became ready a moment ago.
    pub fn is_new(&self, now: Instant) -> bool {
        let joined_ms = self.joined_ms.load(Ordering::Relaxed);
        joined_ms != 0 && self.since_began(now) < Duration::from_millis(joined_ms) + NEW_FOR
    }

    fn change(&self, event: EndpointEvent, now: Instant, lot: u8) {
        // The usual case: a good answer from a healthy endpoint.
        if event != EndpointEvent::Failed && event != EndpointEvent::PageGone && self.is_well() {
            return;
        }
        let now = self.since_began(now);
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        if event == EndpointEvent::PageGone {
            self.gone_ms.fetch_max(now_ms, Ordering::Relaxed);
        }
        // A page that another replica read before may arrive after.
        if event == EndpointEvent::PageRead && now_ms <= self.gone_ms.load(Ordering::Relaxed) {
            return;
        }
        let change = |bits| Some(Standing::from_bits(bits).after(event, now, lot).bits());
        let _always = self.standing.fetch_update(Ordering::Relaxed, Ordering::Relaxed, change);
    }

    fn since_began(&self, now: Instant) -> Duration {
        now.saturating_duration_since(*self.began_at.get_or_init(|| now))
    }
}

impl EventCounts {
    /// What came after `earlier`; all, if counting has begun anew since.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        let since = || {
            Some(Self {
                failed: self.failed.checked_sub(earlier.failed)?,
                went_well: self.went_well.checked_sub(earlier.went_well)?,
                tried: self.tried.checked_sub(earlier.tried)?,
                gone: self.gone.checked_sub(earlier.gone)?,
            })
        };
        since().unwrap_or(self)
    }

    #[must_use]
    pub fn plus(self, more: Self) -> Self {
        Self {
            failed: self.failed.saturating_add(more.failed),
            went_well: self.went_well.saturating_add(more.went_well),
            tried: self.tried.saturating_add(more.tried),
            gone: self.gone.saturating_add(more.gone),
        }
    }
}
