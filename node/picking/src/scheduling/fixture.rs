//! Test fixtures. A `EndpointSpec` describes one endpoint: its scraped load (its *sample*), labels
//! and cached blocks. A `PickFixture` is a pool built from rows, together with one request to pick
//! for.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use convoy_prefix_index::BlockHash;
use convoy_proto::hot::HeaderList;

use super::{Candidate, PickContext, PromptMatch, SessionMatches};
use crate::{
    endpoints::{
        EndpointKey, EndpointState, Load, LoraAdapters, Member, PoolEndpoint, PoolLatency,
        PrefillWork, Sample, View,
    },
    settings::{KUBERNETES_TOPOLOGY, SessionBinding, SessionSettings, TopologyLabels},
};

/// In [`PickFixture::context`], a load that is older than this counts as unknown.
pub const LOAD_AGE_MAX: Duration = Duration::from_secs(2);

/// One endpoint: `10.0.0.<number>:8000`.
#[derive(Clone, Debug, Default)]
pub struct EndpointSpec {
    load: Option<Load>,
    age: Duration,
    matched_blocks: u32,
    labels: BTreeMap<String, String>,
    in_flight: (u32, u32),
}

/// An endpoint that was never scraped.
pub fn unscraped() -> EndpointSpec {
    EndpointSpec::default()
}

/// An endpoint with a fresh sample of `load`.
pub fn loaded(load: Load) -> EndpointSpec {
    EndpointSpec { load: Some(load), ..EndpointSpec::default() }
}

pub fn waiting(requests: u32) -> EndpointSpec {
    loaded(Load { waiting_requests: Some(requests), ..Load::default() })
}

pub fn running(requests: u32) -> EndpointSpec {
    loaded(Load { running_requests: Some(requests), ..Load::default() })
}

/// An engine that reports both its running and its waiting requests.
pub fn decoding(running: u32, waiting: u32) -> EndpointSpec {
    let (running_requests, waiting_requests) = (Some(running), Some(waiting));
    loaded(Load { running_requests, waiting_requests, ..Load::default() })
}

pub fn kv_used(ratio: f64) -> EndpointSpec {
    loaded(Load { kv_used_ratio: Some(ratio), ..Load::default() })
}

pub fn lora(running: &[&str], waiting: &[&str], adapters_max: u32) -> EndpointSpec {
    let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
    let (running, waiting) = (owned(running), owned(waiting));
    let adapters = LoraAdapters { running, waiting, adapters_max, base_model: "base".to_owned() };
    loaded(Load { lora: Some(Arc::new(adapters)), ..Load::default() })
}

pub fn matched(blocks: u32) -> EndpointSpec {
    EndpointSpec { matched_blocks: blocks, ..EndpointSpec::default() }
}

impl EndpointSpec {
    #[must_use]
    pub fn stale(self) -> Self {
        Self { age: LOAD_AGE_MAX + Duration::from_millis(1), ..self }
    }

    /// Predicts that the endpoint has this many blocks of the prompt cached.
    #[must_use]
    pub fn with_match(self, blocks: u32) -> Self {
        Self { matched_blocks: blocks, ..self }
    }

    #[must_use]
    pub fn labelled(mut self, key: &str, value: &str) -> Self {
        self.labels.insert(key.to_owned(), value.to_owned());
        self
    }

    /// Reports a KV cache of `blocks` blocks of 16 tokens, of which the share `used` is in use.
    #[must_use]
    pub fn with_kv_cache(mut self, blocks: u32, used: f64) -> Self {
        let load = self.load.get_or_insert_default();
        (load.cache_blocks, load.cache_block_tokens) = (Some(blocks), Some(16));
        load.kv_used_ratio = Some(used);
        self
    }

    /// Adds in-flight requests of `tokens` each.
    #[must_use]
    pub fn with_requests(self, requests: u32, tokens: u32) -> Self {
        Self { in_flight: (requests, tokens), ..self }
    }
}

/// A pool, a request and the current time.
#[derive(Debug)]
pub struct PickFixture {
    pub view: View,
    pub model: String,
    pub headers: HeaderList,
    /// The prompt's number of blocks and the tokens per block; `None` for no prompt.
    pub prompt: Option<(u32, u32)>,
    pub hashes: Vec<BlockHash>,
    pub matched: Vec<u32>,
    /// The length of the prompt, if it is not that of its blocks.
    pub prompt_tokens: Option<u32>,
    /// Whether the blocks end at the limit of matching.
    pub is_truncated: bool,
    pub has_media: bool,
    pub sessions: Vec<SessionBinding>,
    /// Which endpoints have served the sessions, as in [`SessionMatches`].
    pub served: Vec<u32>,
    pub peer: Option<Candidate>,
    pub topology: TopologyLabels,
    pub priority: i32,
    pub random: u64,
    pub now: Instant,
    pub latency: PoolLatency,
}

impl PickFixture {
    pub fn of(rows: &[EndpointSpec]) -> Self {
        let now = convoy_runtime::clock::now() + Duration::from_hours(1);
        let member = |(number, row): (u8, &EndpointSpec)| member(number, row, now);
        Self {
            view: View { members: (1..).zip(rows).map(member).collect() },
            model: String::new(),
            headers: HeaderList::default(),
            prompt: None,
            hashes: Vec::new(),
            matched: rows.iter().map(|row| row.matched_blocks).collect(),
            prompt_tokens: None,
            is_truncated: false,
            has_media: false,
            sessions: Vec::new(),
            served: Vec::new(),
            peer: None,
            topology: KUBERNETES_TOPOLOGY.clone(),
            priority: 0,
            random: 0,
            now,
            latency: PoolLatency::PRIOR,
        }
    }

    pub fn context(&self) -> PickContext<'_> {
        let (matched, hashes) = (&self.matched, &self.hashes);
        let (blocks, block_tokens) = self.prompt.unwrap_or_default();
        let (tokens, is_truncated) = (blocks * block_tokens, self.is_truncated);
        let prompt = PromptMatch { blocks, block_tokens, tokens, is_truncated, matched, hashes };
        let prompt = self.prompt.map(|_| prompt);
        PickContext {
            model: &self.model,
            prompt,
            prompt_tokens: self.prompt_tokens.unwrap_or(tokens),
            has_media: self.has_media,
            sessions: SessionMatches { bindings: &self.sessions, served: &self.served },
            peer: self.peer,
            topology: &self.topology,
            priority: self.priority,
            random: self.random,
            latency: self.latency,
            ..PickContext::new(&self.view, self.now, LOAD_AGE_MAX, &self.headers)
        }
    }

    /// Adds a session that the request names. `served` has a 1 for each endpoint that served it.
    pub fn add_session(&mut self, settings: SessionSettings, served: &[u32]) {
        self.sessions.push(SessionBinding { settings, locations: Vec::new() });
        self.served.extend(served);
    }

    pub fn candidates(&self) -> Vec<Candidate> {
        (0..).take(self.view.members.len()).map(Candidate).collect()
    }
}

fn member(number: u8, row: &EndpointSpec, now: Instant) -> Member {
    let address = SocketAddr::from(([10, 0, 0, number], 8000));
    let key = EndpointKey { namespace: "default".into(), name: format!("pod-{number}"), address };
    let state = Arc::<EndpointState>::default();
    let (requests, tokens) = row.in_flight;
    if requests != 0 {
        state.load.request_started(requests, tokens);
        for _ in 0..requests {
            state.latency.prefill_started(PrefillWork::new(tokens, tokens), now);
        }
    }
    let counted = state.load.counter();
    let endpoint =
        PoolEndpoint { labels: row.labels.clone(), state, ..PoolEndpoint::new(key, number.into()) };
    let sample = |load: &Load| {
        let sampled_at = now.checked_sub(row.age).expect("the clock began long before the test");
        Arc::new(Sample { counted, ..Sample::new(load.clone(), sampled_at) })
    };
    Member { endpoint: Arc::new(endpoint), ready: true, sample: row.load.as_ref().map(sample) }
}
