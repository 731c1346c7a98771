//! Computes the signature of a request, by which failures are attributed to similar requests.

use std::{
    hash::{BuildHasher, RandomState},
    sync::LazyLock,
};

use bytes::Bytes;
use convoy_picking::{endpoints::Signature, scheduling::PromptMatch};
use smallvec::SmallVec;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{incoming_request::IncomingRequest, record::RequestRecord, service::PoolService};

/// The headers that tell clients apart, besides the tenant.
const CLIENT_HEADERS: [&str; 3] = ["authorization", "x-api-key", "user-agent"];

/// The bytes that are hashed at each end of a body. The prompt's last block covers the rest.
const EDGE_BYTES: usize = 512;

/// Bodies below this size have one shape, since no engine's context is shorter. Above it, each
/// factor of four is another.
const SMALL_BODY_BYTES: usize = 4096;

/// Signatures are gossiped, so they are keyed like prompts. Without a prefix index, replicas share
/// no key, and each attributes only the failures that it observes.
static PROCESS_SEED: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(0));

/// The signature of `request`, whose buffered body is `chunks`.
pub(super) fn signature(
    request: &IncomingRequest,
    chunks: &[Bytes],
    record: &RequestRecord,
    prompt: Option<PromptMatch<'_>>,
    service: &PoolService,
) -> Signature {
    let seed = match &service.prefixes {
        Some(prefixes) => xxh3_64(&prefixes.published.load().scheme.params.key()),
        None => *PROCESS_SEED,
    };
    let hash = |seed, bytes: &[u8]| xxh3_64_with_seed(bytes, seed);
    let headers = CLIENT_HEADERS.iter().filter_map(|name| request.headers.get(name));
    let path = request.path().split('?').next().unwrap_or_default();
    let bytes: usize = chunks.iter().map(Bytes::len).sum();
    let size = (bytes / SMALL_BODY_BYTES).checked_ilog(4).map_or(0, |steps| steps + 1);
    let last_block = prompt.and_then(|prompt| prompt.hashes.last()).map_or(0, |block| block.get());
    Signature {
        prompt: if bytes == 0 {
            hash(seed, record.request_id.as_bytes())
        } else {
            hash(seed ^ last_block ^ bytes as u64, &edges(chunks, bytes))
        },
        prefix: prompt.and_then(|prompt| {
            let last = prompt.matched.iter().max()?.checked_sub(1)?;
            Some(prompt.hashes.get(last as usize)?.get())
        }),
        client: headers.fold(hash(seed, record.fairness_id().as_bytes()), hash),
        model: hash(hash(seed, path.as_bytes()), record.target_model().as_bytes()),
        shape: u64::from(size) << 1 | u64::from(request.wants_stream()),
    }
}

/// The start and the end of a body of `bytes`, however it is split into chunks.
fn edges(chunks: &[Bytes], bytes: usize) -> SmallVec<[u8; 2 * EDGE_BYTES]> {
    let (mut edges, mut offset) = (SmallVec::new(), 0);
    let tail = bytes.saturating_sub(EDGE_BYTES).max(EDGE_BYTES);
    for chunk in chunks {
        let head = EDGE_BYTES.saturating_sub(offset).min(chunk.len());
        edges.extend_from_slice(chunk.get(..head).unwrap_or_default());
        edges.extend_from_slice(chunk.get(tail.saturating_sub(offset)..).unwrap_or_default());
        offset += chunk.len();
    }
    edges
}
