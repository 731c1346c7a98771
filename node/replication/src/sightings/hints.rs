//! The wire format of hints: sightings sent directly to the peers.
//!
//! ```text
//! batch = hint*  DELTAS_MARKER  delta*
//! ```
//!
//! A *hint* has a chain from its first block on. A *delta* has only the blocks after its *base*, a
//! block that the receiver should have already. Release 0.1.0 takes the marker for a malformed
//! hint, at which it stops reading, and its own batches have no marker.
//!
//! Batches may be lost and are never resent, since Raft delivers the same sightings a little later.
//! A withdrawal is encoded as a chain that starts with the invalid hash 0, so that releases without
//! withdrawals drop it, too.

use std::net::SocketAddr;

use bincode::Options;
use bytes::Bytes;
use convoy_prefix_index::{BlockHash, CHAIN_BLOCKS_MAX, Incarnation, SIGHTED_BLOCKS_MAX};
use serde::{Deserialize, Serialize};

/// The size limit of a batch, which keeps head-of-line blocking short.
const BATCH_BYTES_MAX: usize = 128 * 1024;

/// The most blocks of one hint or withdrawal: half a batch. Deltas carry the rest of a chain.
const HINT_BLOCKS_MAX: usize = BATCH_BYTES_MAX / size_of::<u64>() / 2;

/// A hint begins with its address family, and this is none.
const DELTAS_MARKER: [u8; 4] = [0xff; 4];

/// A chain that was sent to an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hint {
    pub(super) address: SocketAddr,
    /// `None` means whichever incarnation is current.
    pub(super) incarnation: Option<Incarnation>,
    pub(super) chain: Vec<BlockHash>,
}

/// A hint on the wire: address, incarnation and block hashes.
#[derive(Serialize, Deserialize)]
struct SightingRecord(SocketAddr, Option<u64>, Vec<u64>);

/// A part of a chain at an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Delta {
    pub(super) kind: DeltaKind,
    pub(super) address: SocketAddr,
    pub(super) incarnation: Option<Incarnation>,
    pub(super) base: Base,
    /// The blocks after the base.
    pub(super) blocks: Vec<BlockHash>,
}

/// The order of the variants is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum DeltaKind {
    /// The endpoint was sent the chain up to the delta's last block.
    Sighted,
    /// The endpoint never prefilled the delta's blocks.
    Withdrawn,
    /// A negative acknowledgement: the sender got a delta whose base it lacks.
    MissingBase,
}

/// The block that a delta follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Base {
    pub(super) block: BlockHash,
    /// The length of the chain that ends with it.
    pub(super) depth: usize,
}

/// A delta on the wire: its kind, the depth of its base, and the hashes from the base on.
#[derive(Serialize, Deserialize)]
struct DeltaRecord(DeltaKind, u32, SightingRecord);

/// The contents of a batch.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Received {
    pub(super) hints: Vec<Hint>,
    /// `None` if the sender's release has no deltas.
    pub(super) deltas: Option<Vec<Delta>>,
}

/// Retracts a hint, because the endpoint never prefilled the prompt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Withdrawal {
    pub(super) sighted: Hint,
    /// How many blocks of the chain the endpoint held before the hint. These stay.
    pub(super) cached_before: u32,
}

impl Withdrawal {
    /// Encodes the withdrawal in batches of its own, since an older receiver drops the rest of a
    /// batch. The deepest blocks come first, because only the end of a chain can be removed.
    pub(super) fn batches(&self) -> Vec<Bytes> {
        let &Hint { address, incarnation, ref chain } = &self.sighted;
        let (mut batch, cached_before) = (HintBatch::default(), self.cached_before as usize);
        let from = cached_before.max(HINT_BLOCKS_MAX);
        for (base, blocks) in parts(chain, from).rev() {
            let (kind, blocks) = (DeltaKind::Withdrawn, blocks.to_vec());
            batch.add_delta(&Delta { kind, address, incarnation, base, blocks });
        }
        let mut batches = batch.take();
        if cached_before < HINT_BLOCKS_MAX {
            let hashes = [0, self.cached_before.into()].into_iter().chain(hashes(chain)).collect();
            let record = SightingRecord(address, incarnation.map(|it| it.0), hashes);
            batches.extend(options().serialize(&record).ok().map(Bytes::from));
        }
        batches
    }

    /// Decodes `batch` if it is a withdrawal.
    pub(super) fn read(mut batch: &[u8]) -> Option<Self> {
        let record = options().deserialize_from(&mut batch).ok()?;
        let SightingRecord(address, incarnation, hashes) = record;
        let [0, cached_before, ref hashes @ ..] = hashes[..] else { return None };
        let sighted =
            Hint { address, incarnation: incarnation.map(Incarnation), chain: chain(hashes)? };
        Some(Self { sighted, cached_before: u32::try_from(cached_before).ok()? })
    }
}

/// The hints and deltas that wait to be sent.
#[derive(Debug, Default)]
pub(super) struct HintBatch {
    /// Earlier batches, which have reached the size limit.
    full: Vec<Bytes>,
    hints: Vec<u8>,
    deltas: Vec<u8>,
}

impl HintBatch {
    /// Adds the sighting of a chain, without its first `omitted` blocks.
    pub(super) fn add(
        &mut self,
        address: SocketAddr,
        incarnation: Option<Incarnation>,
        chain: &[BlockHash],
        omitted: usize,
    ) {
        if omitted == 0 {
            let hashes = hashes(chain).collect();
            let record = self.encode(&SightingRecord(address, incarnation.map(|it| it.0), hashes));
            self.hints.extend(record);
        }
        // A chain without new blocks has an empty delta, which refreshes it.
        let unchanged = Base::of(chain, omitted).filter(|_| omitted == chain.len());
        let from = if omitted == 0 { HINT_BLOCKS_MAX } else { omitted };
        for (base, blocks) in parts(chain, from).chain(unchanged.map(|base| (base, &[][..]))) {
            let (kind, blocks) = (DeltaKind::Sighted, blocks.to_vec());
            self.add_delta(&Delta { kind, address, incarnation, base, blocks });
        }
    }

    pub(super) fn add_delta(&mut self, delta: &Delta) {
        let Ok(depth) = u32::try_from(delta.base.depth) else { return };
        let hashes = std::iter::once(delta.base.block.get()).chain(hashes(&delta.blocks)).collect();
        let sighted = SightingRecord(delta.address, delta.incarnation.map(|it| it.0), hashes);
        let record = self.encode(&DeltaRecord(delta.kind, depth, sighted));
        self.deltas.extend(record);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.full.is_empty() && self.hints.is_empty() && self.deltas.is_empty()
    }

    /// Takes the batches that have reached the size limit.
    pub(super) fn take_full(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.full)
    }

    /// Takes all batches.
    pub(super) fn take(&mut self) -> Vec<Bytes> {
        self.seal();
        self.take_full()
    }

    /// Encodes a record, and begins a new batch if it does not fit the current one.
    fn encode(&mut self, record: &impl Serialize) -> Vec<u8> {
        let record = options().serialize(record).unwrap_or_default();
        let bytes = self.hints.len() + DELTAS_MARKER.len() + self.deltas.len();
        if bytes + record.len() > BATCH_BYTES_MAX {
            self.seal();
        }
        record
    }

    fn seal(&mut self) {
        if !self.hints.is_empty() || !self.deltas.is_empty() {
            let mut batch = std::mem::take(&mut self.hints);
            batch.extend(DELTAS_MARKER);
            batch.append(&mut self.deltas);
            self.full.push(batch.into());
        }
    }
}

impl Base {
    /// The last of the first `depth` blocks of `chain`.
    fn of(chain: &[BlockHash], depth: usize) -> Option<Self> {
        Some(Self { block: *chain.get(depth.checked_sub(1)?)?, depth })
    }
}

/// Decodes a batch, up to its first malformed record.
pub(super) fn read(mut batch: &[u8]) -> Received {
    let mut hints = Vec::new();
    loop {
        if let Some(mut rest) = batch.strip_prefix(&DELTAS_MARKER) {
            let deltas = std::iter::from_fn(|| read_delta(&mut rest)).collect();
            return Received { hints, deltas: Some(deltas) };
        }
        let Some(hint) = read_hint(&mut batch) else { return Received { hints, deltas: None } };
        hints.push(hint);
    }
}

fn read_hint(rest: &mut &[u8]) -> Option<Hint> {
    let SightingRecord(address, incarnation, hashes) = options().deserialize_from(rest).ok()?;
    Some(Hint { address, incarnation: incarnation.map(Incarnation), chain: chain(&hashes)? })
}

fn read_delta(rest: &mut &[u8]) -> Option<Delta> {
    let DeltaRecord(kind, depth, sighted) = options().deserialize_from(rest).ok()?;
    let SightingRecord(address, incarnation, hashes) = sighted;
    let (&base, hashes) = hashes.split_first()?;
    let base = Base { block: BlockHash::new(base)?, depth: depth as usize };
    let (incarnation, blocks) = (incarnation.map(Incarnation), chain(hashes)?);
    (blocks.len() <= SIGHTED_BLOCKS_MAX).then_some(Delta {
        kind,
        address,
        incarnation,
        base,
        blocks,
    })
}

/// Splits the blocks of `chain` after the first `from` into parts that an overlay adds in one step,
/// each with its base.
fn parts(
    chain: &[BlockHash],
    from: usize,
) -> impl DoubleEndedIterator<Item = (Base, &[BlockHash])> {
    let parts = chain.get(from..).unwrap_or_default().chunks(SIGHTED_BLOCKS_MAX).enumerate();
    parts.filter_map(move |(number, blocks)| {
        Some((Base::of(chain, from + number * SIGHTED_BLOCKS_MAX)?, blocks))
    })
}

/// The hashes of the longest prefix of `chain` that fits a hint.
fn hashes(chain: &[BlockHash]) -> impl Iterator<Item = u64> {
    chain.iter().take(HINT_BLOCKS_MAX).map(|block| block.get())
}

fn chain(hashes: &[u64]) -> Option<Vec<BlockHash>> {
    let chain: Option<Vec<_>> = hashes.iter().copied().map(BlockHash::new).collect();
    chain.filter(|chain| chain.len() <= CHAIN_BLOCKS_MAX)
}

fn options() -> impl Options {
    bincode::DefaultOptions::new()
        .with_fixint_encoding()
        .allow_trailing_bytes()
        .with_limit(2 * BATCH_BYTES_MAX as u64)
}

#[cfg(test)]
mod tests {
    use convoy_serving::fixture::blocks;

    use super::*;

    #[test]
    fn hints_round_trip_in_size_limited_batches() {
        let mut pending = HintBatch::default();
        assert!(pending.take().is_empty());
        let hint = |number: u16| Hint {
            address: ([10, 0, 0, 1], number).into(),
            incarnation: number.is_multiple_of(2).then_some(Incarnation(number.into())),
            chain: blocks(1..=u64::from(number)),
        };
        let sent: Vec<Hint> = (1..=400).map(hint).collect();
        for Hint { address, incarnation, chain } in &sent {
            pending.add(*address, *incarnation, chain, 0);
        }
        let batches = pending.take();
        assert!(batches.len() > 2);
        assert!(batches.iter().all(|batch| batch.len() <= BATCH_BYTES_MAX));
        let received: Vec<Hint> = batches.iter().flat_map(|batch| read(batch).hints).collect();
        assert_eq!(received, sent);
    }

    #[test]
    fn a_withdrawal_round_trips_and_is_not_a_hint() {
        let address = ([10, 0, 0, 1], 1).into();
        let sighted = Hint { address, incarnation: Some(Incarnation(7)), chain: blocks(1..=9) };
        let withdrawal = Withdrawal { sighted, cached_before: 3 };
        let batch = withdrawal.batches().remove(0);
        assert_eq!(Withdrawal::read(&batch), Some(withdrawal));
        assert_eq!(read(&batch), Received::default());
        let mut pending = HintBatch::default();
        pending.add(address, None, &blocks(1..=3), 0);
        assert_eq!(Withdrawal::read(&pending.take()[0]), None);
    }

    #[test]
    fn the_longest_chain_is_continued_in_deltas() {
        let mut pending = HintBatch::default();
        let chain = blocks(1..=CHAIN_BLOCKS_MAX as u64);
        pending.add(([10, 0, 0, 1], 1).into(), None, &chain, 0);
        let mut received = Vec::new();
        for batch in pending.take() {
            assert!(batch.len() <= BATCH_BYTES_MAX);
            let Received { hints, deltas } = read(&batch);
            received.extend(hints.into_iter().flat_map(|hint| hint.chain));
            for delta in deltas.unwrap() {
                assert_eq!(Some(delta.base), Base::of(&received, received.len()));
                received.extend(delta.blocks);
            }
        }
        assert_eq!(received, chain);
    }

    #[test]
    fn the_previous_release_reads_all_hints_of_a_batch_and_no_delta() {
        let (address, chain) = (([10, 0, 0, 1], 1).into(), blocks(1..=9));
        for omitted in [[5, 9, 5], [5, 0, 0]] {
            let mut pending = HintBatch::default();
            for omitted in omitted {
                pending.add(address, None, &chain, omitted);
            }
            let batch = pending.take().remove(0);
            assert_eq!(Withdrawal::read(&batch), None);
            let mut rest = &batch[..];
            let hints: Vec<_> = std::iter::from_fn(|| read_hint(&mut rest)).collect();
            let whole = Hint { address, incarnation: None, chain: chain.clone() };
            assert_eq!(hints, vec![whole; if omitted[1] == 0 { 2 } else { 0 }]);
        }
    }

    #[test]
    fn corrupted_batches_do_not_panic() {
        let mut random = fastrand::Rng::with_seed(7);
        let mut pending = HintBatch::default();
        pending.add(([10, 0, 0, 1], 1).into(), None, &blocks(1..=3), 0);
        pending.add(([10, 0, 0, 1], 1).into(), None, &blocks(1..=3), 1);
        let good = pending.take().remove(0);
        for _ in 0..10_000 {
            let mut bytes = good.to_vec();
            let at = random.usize(..bytes.len());
            bytes[at] = random.u8(..);
            bytes.truncate(random.usize(..=bytes.len()));
            assert!(read(&bytes).hints.len() <= 3);
        }
    }
}
