//! The adapters that an endpoint was sent requests for.
//!
//! Metrics pages name adapters with open requests. What an engine has loaded is more: it keeps an adapter until it needs
//! the room for another, and then gives up the one that was not used for longest.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::rendezvous::mix;

/// How many adapters are remembered. Engines usually have room for fewer.
const REMEMBERED_MAX: usize = 32;

/// Adapters in the order of their last uses. Writers on several threads may lose a use to each other.
#[derive(Debug, Default)]
pub struct AdapterUses {
    names: [AtomicU64; REMEMBERED_MAX],
    /// When each was last used, in the order of all uses; 0 for a free place. The lowest bit is set if this replica sent
    /// the request.
    turns: [AtomicU64; REMEMBERED_MAX],
    last_turn: AtomicU64,
}

/// The name of an adapter, as replicas tell it each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdapterName(pub u64);

impl AdapterName {
    pub fn new(model: &str) -> Self {
        let number = |bytes: &[u8]| bytes.iter().fold(0, |all, &byte| all << 8 | u64::from(byte));
        Self(model.as_bytes().chunks(8).fold(1, |name, bytes| mix(name ^ number(bytes)) | 1))
    }
}

impl AdapterUses {
    /// Records that this replica has sent a request for the adapter.
    pub fn sent(&self, adapter: AdapterName) {
        self.record(adapter, 1);
    }

    /// Records that another replica has.
    pub fn heard(&self, adapter: AdapterName) {
        self.record(adapter, 0);
    }

    fn record(&self, AdapterName(name): AdapterName, own: u64) {
        let turn = (self.last_turn.fetch_add(2, Ordering::Relaxed) + 2) | own;
        let places = self.names.iter().zip(&self.turns);
        // Its own place, or else the one that was not used for longest.
        let place = places.min_by_key(|(known, used)| {
            let is_known = known.load(Ordering::Relaxed) == name;
            if is_known { 0 } else { used.load(Ordering::Relaxed).saturating_add(1) }
        });
        if let Some((known, used)) = place {
            known.store(name, Ordering::Relaxed);
            used.store(turn, Ordering::Relaxed);
        }
    }

    /// How many others were used since the adapter was; `None` if it was not, as far as is remembered.
    pub fn others_since(&self, AdapterName(name): AdapterName) -> Option<usize> {
        let turn = |place: usize| self.turns.get(place).map(|turn| turn.load(Ordering::Relaxed));
        let place = self.names.iter().position(|known| known.load(Ordering::Relaxed) == name)?;
        let last = turn(place)?;
        Some((0..REMEMBERED_MAX).filter(|&other| Some(last) < turn(other)).count())
    }

    /// The adapters for which this replica has sent requests since `turn`, which moves on; the latest last.
    pub fn sent_since(&self, turn: &mut u64) -> Vec<AdapterName> {
        let last = self.last_turn.load(Ordering::Relaxed);
        if last <= *turn {
            return Vec::new();
        }
        let uses = self.names.iter().zip(&self.turns).map(|(name, used)| {
            (used.load(Ordering::Relaxed), AdapterName(name.load(Ordering::Relaxed)))
        });
        let mut sent: Vec<_> =
            uses.filter(|(used, _)| *turn | 1 < *used && used & 1 == 1).collect();
        sent.sort_unstable_by_key(|(used, _)| *used);
        *turn = last;
        sent.into_iter().map(|(_, name)| name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(count: usize) -> Vec<AdapterName> {
        (0..count).map(|number| AdapterName::new(&format!("adapter-of-tenant-{number}"))).collect()
    }

    #[test]
    fn an_adapter_is_behind_those_that_were_used_since() {
        let (uses, names) = (AdapterUses::default(), names(4));
        assert_eq!(uses.others_since(names[0]), None);
        for at in [0, 1, 2, 2, 1] {
            uses.sent(names[at]);
        }
        let since = names.iter().map(|&name| uses.others_since(name)).collect::<Vec<_>>();
        assert_eq!(since, [Some(2), Some(0), Some(1), None]);
        uses.heard(names[0]);
        assert_eq!(uses.others_since(names[0]), Some(0));
    }

    #[test]
    fn the_adapter_that_was_not_used_for_longest_is_forgotten_first() {
        let (uses, names) = (AdapterUses::default(), names(REMEMBERED_MAX + 1));
        names.iter().take(REMEMBERED_MAX).for_each(|&name| uses.sent(name));
        uses.sent(names[0]);
        uses.sent(names[REMEMBERED_MAX]);
        assert_eq!(uses.others_since(names[1]), None);
        assert_eq!(uses.others_since(names[0]), Some(1));
        assert_eq!(uses.others_since(names[2]), Some(REMEMBERED_MAX - 1));
    }

    #[test]
    fn a_replica_tells_what_it_sent_itself_and_once() {
        let (uses, names, mut told) = (AdapterUses::default(), names(3), 0);
        uses.sent(names[1]);
        uses.heard(names[2]);
        uses.sent(names[0]);
        assert_eq!(uses.sent_since(&mut told), [names[1], names[0]]);
        assert_eq!(uses.sent_since(&mut told), []);
        uses.heard(names[2]);
        assert_eq!(uses.sent_since(&mut told), []);
        uses.sent(names[1]);
        assert_eq!(uses.sent_since(&mut told), [names[1]]);
    }
}
