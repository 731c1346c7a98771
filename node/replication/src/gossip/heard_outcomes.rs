//! How requests went at endpoints: what another replica tells.

use std::time::Instant;

use convoy_picking::endpoints::EventCounts;
use convoy_proto::replica::Outcomes;

use super::{endpoints::GossipedEndpoints, remote_replica::RemoteReplica, wire::Garbled};

impl RemoteReplica {
    /// Learns how the requests of this replica went.
    pub(super) fn hear_outcomes(
        &mut self,
        outcomes: &Outcomes,
        endpoints: &GossipedEndpoints,
        now: Instant,
    ) -> Result<(), Garbled> {
        let Outcomes { place, failed, went_well, tried, gone } = outcomes;
        if [failed, went_well, tried, gone].iter().any(|numbers| numbers.len() != place.len()) {
            return Err(Garbled::Ragged);
        }
        let counts = failed.iter().zip(went_well).zip(tried.iter().zip(gone));
        for (&theirs, ((&failed, &went_well), (&tried, &gone))) in place.iter().zip(counts) {
            let row = self.row(theirs)?;
            let counts = EventCounts { failed, went_well, tried, gone };
            // What came before may have been heard already, in an earlier stream.
            if let Some(before) = row.outcomes.replace(counts) {
                hear(endpoints, row.index, counts.since(before), now);
            }
        }
        Ok(())
    }

    /// Learns what came between the last frame of its earlier stream and the first of this one.
    pub(super) fn continue_outcomes(
        &self,
        before: &Self,
        endpoints: &GossipedEndpoints,
        now: Instant,
    ) {
        let counts = |replica: &Self| -> Vec<_> {
            let rows = replica.rows().filter_map(|row| Some((row.index, row.outcomes?)));
            rows.collect()
        };
        let mut known = counts(before);
        known.sort_unstable_by_key(|&(index, _)| index);
        for (index, counts) in counts(self) {
            let at = known.binary_search_by_key(&index, |&(index, _)| index);
            if let Some((_, before)) = at.ok().and_then(|at| known.get(at)) {
                hear(endpoints, index, counts.since(*before), now);
            }
        }
    }
}

fn hear(endpoints: &GossipedEndpoints, index: usize, more: EventCounts, now: Instant) {
    let listed = endpoints.get(index).and_then(|endpoint| endpoint.listed.as_ref());
    if let Some(listed) = listed.filter(|_| more != EventCounts::default()) {
        listed.endpoint.in_flight.health().hear(more, now, fastrand::u8(..));
    }
}
