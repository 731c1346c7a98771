//! The settings of a run, already checked.

use std::{sync::Arc, time::Duration};

use super::trace::RecordedTraffic;

/// All settings except the format of the report.
#[derive(Clone, Debug, PartialEq)]
pub struct BenchSettings {
    /// `host:port` of the picker.
    pub target: String,
    /// HTTP/2 without TLS.
    pub plaintext: bool,
    /// At least 1. Each has its own thread, as each of Envoy's workers has its own connection.
    pub connections: usize,
    pub load: LoadPattern,
    pub request: RequestShape,
    pub answer: AnswerShape,
    pub observation: Observation,
    /// The measured window: requests that are due within this time, after `warm_up`.
    pub duration: Duration,
    pub warm_up: Duration,
    /// How long the processes are measured before the load begins.
    pub idle: Duration,
    /// The limit for a request, beyond the playing time of its response.
    pub timeout: Duration,
    /// While this many requests are open, no further ones are sent.
    pub in_flight_max: usize,
    /// Equal seeds give equal requests at equal times.
    pub seed: u64,
    /// Processes whose CPU time and memory are measured.
    pub processes: Vec<u32>,
}

/// The defaults of the flags. Those that depend on other flags are empty here.
impl Default for BenchSettings {
    fn default() -> Self {
        Self {
            target: String::new(),
            plaintext: false,
            connections: 2,
            load: LoadPattern::Closed { concurrency: 0 },
            request: RequestShape {
                conversations: 64,
                shared_prefix: 0.9,
                model: "sim/llama".to_owned(),
                ..RequestShape::default()
            },
            answer: AnswerShape::default(),
            observation: Observation::Full,
            duration: Duration::from_secs(15),
            warm_up: Duration::ZERO,
            idle: Duration::ZERO,
            timeout: Duration::from_secs(10),
            in_flight_max: 10_000,
            seed: 1,
            processes: Vec::new(),
        }
    }
}

/// What decides when the next request is sent.
#[derive(Clone, Debug, PartialEq)]
pub enum LoadPattern {
    /// A fixed rate, however slow the responses are.
    Open { per_second: f64, arrivals: Arrivals },
    /// A fixed number of open requests: each is followed by the next when it ends.
    Closed { concurrency: usize },
    /// The requests of a trace, so many times as fast as they were recorded.
    Recorded { traffic: Arc<RecordedTraffic>, speed: f64 },
}

/// How the requests of an open load are spread over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrivals {
    /// Exponential gaps, like those of independent clients.
    Poisson,
    /// Equal gaps.
    Uniform,
}

impl Arrivals {
    pub(super) const NAMES: [(&str, Self); 2] =
        [("poisson", Self::Poisson), ("uniform", Self::Uniform)];
}

/// The size and variety of requests.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RequestShape {
    /// 4 bytes of prompt each; none: a GET without a body.
    pub input_tokens: Option<usize>,
    /// Different prompts.
    pub conversations: usize,
    /// The leading share of a prompt that all requests of a conversation have in common, 0.0 to 1.0.
    pub shared_prefix: f64,
    pub model: String,
    pub api: BenchApi,
    /// Instead of the API's.
    pub path: Option<String>,
    /// Sent as it is, instead of generated ones.
    pub body: Option<Vec<u8>>,
    /// The client's own, with names in lower case. Generated ones of these names are left out.
    pub headers: Vec<(String, String)>,
    pub client: ClientProtocol,
    /// Largest body that one message carries.
    pub chunk_bytes: usize,
}

/// The API that requests use and responses answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BenchApi {
    /// `OpenAI`'s chat completions.
    #[default]
    Chat,
    /// `OpenAI`'s completions.
    Completions,
    /// Anthropic's messages.
    Messages,
    /// `OpenAI`'s responses.
    Responses,
    /// `SGLang`'s own.
    Generate,
    /// vLLM's gRPC service.
    Grpc,
}

impl BenchApi {
    /// Its names on the command line and in reports.
    pub(super) const NAMES: [(&str, Self); 6] = [
        ("chat", Self::Chat),
        ("completions", Self::Completions),
        ("messages", Self::Messages),
        ("responses", Self::Responses),
        ("generate", Self::Generate),
        ("grpc", Self::Grpc),
    ];

    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Chat => "/v1/chat/completions",
            Self::Completions => "/v1/completions",
            Self::Messages => "/v1/messages",
            Self::Responses => "/v1/responses",
            Self::Generate => "/generate",
            Self::Grpc => "/vllm.grpc.engine.VllmEngine/Generate",
        }
    }
}

/// The protocol of the gateway's client, which decides how Envoy splits a request's body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientProtocol {
    /// Each read is one message, up to Envoy's buffer limit; an empty message with the end follows.
    Http1,
    /// Each DATA frame is a message; the last has the end.
    #[default]
    Http2,
}

impl ClientProtocol {
    pub(super) const NAMES: [(&str, Self); 2] = [("http1", Self::Http1), ("http2", Self::Http2)];

    /// The longest message that Envoy 1.40 was seen to send.
    pub(super) fn chunk_bytes(self) -> usize {
        match self {
            Self::Http1 => 1 << 20,
            Self::Http2 => 16_384,
        }
    }
}

/// The response that is played as the model server's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AnswerShape {
    /// Events of the response; one more carries the usage.
    pub output_tokens: usize,
    /// Time between two tokens; zero sends all at once.
    pub token_gap: Duration,
    /// From the end of the request to the headers of the response.
    pub time_to_first_token: Duration,
}

impl AnswerShape {
    /// How long the response takes if nothing delays it.
    pub fn playing_time(&self) -> Duration {
        let tokens = u32::try_from(self.output_tokens).unwrap_or(u32::MAX);
        self.time_to_first_token.saturating_add(self.token_gap.saturating_mul(tokens))
    }
}

/// What the picker is expected to do with responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Observation {
    /// It stays for the response; leaving before is an error.
    Full,
    /// It ends the stream with OK after the request; staying is an error.
    Off,
    /// Either.
    Any,
}

impl Observation {
    pub(super) const NAMES: [(&str, Self); 3] =
        [("full", Self::Full), ("off", Self::Off), ("any", Self::Any)];
}
