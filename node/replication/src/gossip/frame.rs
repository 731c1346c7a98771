//! Builds the frames (gossip messages) for a peer: first the full state, then deltas. An *update*
//! is one numbered poll of the local state. *Urgent* changes are sent at once, and *deferrable*
//! ones may wait. A *listing* announces an endpoint that this replica has discovered, with its id.

use std::time::Instant;

use convoy_endpoint_state::gossip::{PendingChanges, age_ms, write_engine_info, write_load};
use convoy_proto::replica::{EndpointInfo, Gossip};
use prost::Message as _;

use super::endpoints::{EndpointTable, Entry};

/// A frame ends with the endpoint that takes its strings and leases past this size. One endpoint
/// adds at most 0.7 MB and the numbers of all endpoints 2 MB, within the link's limit of 4.2 MB.
const STRING_BYTES_MAX: usize = 1 << 20;

/// How much of this replica's state a peer was sent. The default starts with the full state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    /// All changes up to this update were sent; `None` until the full state has been.
    sent: Option<u64>,
    /// While changes span several frames: the next endpoint, and the update of the first frame.
    partial: Option<(usize, u64)>,
}

/// The numbers of the last updates that changed anything.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LatestChanges {
    urgent: u64,
    pub(super) deferrable: u64,
}

impl LatestChanges {
    pub(super) fn new(table: &EndpointTable) -> Self {
        let (mut urgent, mut deferrable) = (0, 0);
        for Entry { changed_at: at, .. } in &table.entries {
            urgent = urgent.max(at.listing).max(at.urgent_counters);
            let scrape = at.load.max(at.engine_info).max(at.attempt);
            deferrable = deferrable.max(at.deferrable_counters).max(scrape);
        }
        Self { urgent, deferrable }
    }

    pub(super) fn since(self, cursor: &Cursor) -> PendingChanges {
        if cursor.partial.is_some() || cursor.sent < Some(self.urgent) {
            PendingChanges::Urgent
        } else if cursor.sent < Some(self.deferrable) {
            PendingChanges::Deferrable
        } else {
            PendingChanges::None
        }
    }
}

/// Builds the next frame for a peer at `cursor`, and advances the cursor. `update` is the number of
/// the latest update, and `membership` identifies the replicas whose counters are summed here.
pub(super) fn next(
    table: &EndpointTable,
    update: u64,
    membership: u64,
    cursor: &mut Cursor,
    now: Instant,
) -> Gossip {
    let reset = cursor.sent.is_none() && cursor.partial.is_none();
    let (first_index, first_update) = cursor.partial.unwrap_or((0, update));
    let mut frame = Gossip { reset, membership, ..Gossip::default() };
    let mut string_bytes = 0;
    for (index, entry) in table.entries.iter().enumerate().skip(first_index) {
        if string_bytes >= STRING_BYTES_MAX {
            cursor.partial = Some((index, first_update));
            return frame;
        }
        // The size of the table is limited to far less than this.
        let id = u32::try_from(index).unwrap_or(u32::MAX);
        string_bytes += write_entry(&mut frame, id, entry, cursor.sent, now);
    }
    frame.complete = cursor.sent.is_none();
    // What has changed since the first of several frames is sent after the last.
    *cursor = Cursor { sent: Some(first_update), partial: None };
    frame
}

/// Appends what has changed in `entry` after the update `since`, or everything for `None`. Returns
/// the size of the appended messages that contain strings or leases.
fn write_entry(
    frame: &mut Gossip,
    id: u32,
    entry: &Entry,
    mut since: Option<u64>,
    now: Instant,
) -> usize {
    let changed_at = entry.changed_at;
    let is_relisted = since.is_none_or(|since| changed_at.listing > since);
    let Some(local) = &entry.local else {
        // A full state does not mention removed endpoints.
        if since.is_some() && is_relisted {
            frame.unlisted.push(id);
        }
        return 0;
    };
    let mut string_bytes = 0;
    if is_relisted {
        let listed = EndpointInfo {
            endpoint_id: id,
            namespace: entry.key.namespace.clone(),
            name: entry.key.name.clone(),
            address: entry.key.address.to_string(),
            ready: local.ready,
        };
        string_bytes += listed.encoded_len();
        frame.listed.push(listed);
        since = None;
    }
    let is_new = |changed_at: u64| since.is_none_or(|since| changed_at > since);
    entry.counters.write(id, since, frame);
    string_bytes += entry.leases.write(id, since, frame, now);
    if is_new(changed_at.attempt)
        && let Some(attempt) = entry.attempt
    {
        let attempts = frame.attempts.get_or_insert_default();
        attempts.endpoint_id.push(id);
        attempts.age_ms.push(age_ms(attempt.at, now));
        attempts.failures.push(attempt.failures);
    }
    let Some(sample) = &entry.sample else { return string_bytes };
    if is_new(changed_at.engine_info) {
        let engine = write_engine_info(id, &sample.load);
        string_bytes += engine.encoded_len();
        frame.engines.push(engine);
    }
    if is_new(changed_at.load)
        && let Some(counted) = entry.counters.to_cluster_counter(sample.counted)
    {
        write_load(frame, id, sample, counted, now);
    }
    string_bytes
}
