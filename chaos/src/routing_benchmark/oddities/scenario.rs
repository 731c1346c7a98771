//! The odd server and the odd client of a run. Consecutive seeds go through all [`KINDS`].

use std::{fmt, time::Duration};

use super::LEARNING_TIME;
use crate::{
    invariants::FaultEffect,
    routing_benchmark::server_fault::{Failure, ServerFault, WARM_UP},
};

const INTERNAL_ERROR: Failure = Failure::Status(500);

const KINDS: [(Option<ServerFault>, Option<OddClient>); 25] = [
    (Some(ServerFault::Fails(Failure::Status(404))), None),
    (Some(ServerFault::Fails(Failure::Status(401))), None),
    (Some(ServerFault::Fails(Failure::Status(400))), None),
    (Some(ServerFault::Fails(INTERNAL_ERROR)), None),
    (Some(ServerFault::Fails(Failure::ErrorEvent)), None),
    (Some(ServerFault::Fails(Failure::Status(429))), None),
    (Some(ServerFault::Fails(Failure::Status(503))), None),
    (Some(ServerFault::Hangs), None),
    (Some(ServerFault::HangsAfterKeepAlives), None),
    (Some(ServerFault::Sleeps), None),
    (Some(ServerFault::SlowDecode), None),
    (Some(ServerFault::WarmsUp), None),
    (Some(ServerFault::SlowMetrics), None),
    (Some(ServerFault::BunchesChunks), None),
    (Some(ServerFault::SendsKeepAlives), None),
    (Some(ServerFault::Fails(INTERNAL_ERROR)), Some(OddClient::AllCancelStreams)),
    // The burst shows whether the fault has spoiled the latency model.
    (Some(ServerFault::BunchesChunks), Some(OddClient::Burst)),
    (None, Some(OddClient::FailsEverywhere(INTERNAL_ERROR))),
    (None, Some(OddClient::FailsEverywhere(Failure::ErrorEvent))),
    (None, Some(OddClient::UnknownModel)),
    (None, Some(OddClient::CancelsStreams)),
    (None, Some(OddClient::GivesUp)),
    (None, Some(OddClient::LongResponse)),
    (None, Some(OddClient::ManyChoices)),
    (None, Some(OddClient::Burst)),
];

/// One of these joins an odd server in every fourth pass through [`KINDS`].
const COMPANIONS: [OddClient; 4] = [
    OddClient::FailsEverywhere(INTERNAL_ERROR),
    OddClient::UnknownModel,
    OddClient::CancelsStreams,
    OddClient::GivesUp,
];

#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) replicas: u8,
    /// The servers at the start.
    pub(super) servers: usize,
    pub(super) fault: Option<ServerFault>,
    /// The server that has the fault.
    pub(super) odd_server: usize,
    pub(super) client: Option<OddClient>,
    /// How long the oddities last.
    pub(super) duration: Duration,
    /// How long ordinary clients wait for the first token.
    pub(super) client_timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OddClient {
    FailsEverywhere(Failure),
    UnknownModel,
    CancelsStreams,
    /// The ordinary clients cancel their streams, so that no probe ever completes.
    AllCancelStreams,
    GivesUp,
    LongResponse,
    ManyChoices,
    Burst,
}

impl Scenario {
    pub(super) fn draw(seed: u64, random: &mut fastrand::Rng) -> Self {
        let (pass, kind) = (seed / KINDS.len() as u64, seed % KINDS.len() as u64);
        let (fault, mut client) = KINDS[usize::try_from(kind).unwrap_or(0)];
        if client.is_none() && pass % 4 == 3 {
            client = random.choice(COMPANIONS);
        }
        let (servers, warms_up) = (random.usize(3..=5), fault == Some(ServerFault::WarmsUp));
        let duration = match (fault, client) {
            // The new server's first request comes within a second.
            (Some(ServerFault::WarmsUp), _) => WARM_UP + Duration::from_secs(1),
            (None, Some(OddClient::Burst)) => Duration::from_secs(10),
            _ => Duration::from_secs(25),
        };
        Self {
            replicas: random.choice([2, 3, 3, 5]).unwrap_or(3),
            servers,
            fault,
            odd_server: if warms_up { servers } else { random.usize(..servers) },
            client,
            duration,
            // A warm-up is a slow response only if its client waits for it.
            client_timeout: if warms_up { 2 * WARM_UP } else { Duration::from_secs(3) },
        }
    }

    /// A burst comes ten seconds before the end of a fault, and any other client at its start.
    pub(super) fn client_starts_at(&self) -> Duration {
        if self.client == Some(OddClient::Burst) {
            LEARNING_TIME + self.duration.saturating_sub(Duration::from_secs(10))
        } else {
            LEARNING_TIME
        }
    }
}

pub(super) fn effect(fault: ServerFault) -> FaultEffect {
    match fault {
        ServerFault::Fails(_) => FaultEffect::Fails,
        ServerFault::Hangs | ServerFault::HangsAfterKeepAlives | ServerFault::Sleeps => {
            FaultEffect::Hangs
        }
        ServerFault::SlowDecode | ServerFault::WarmsUp => FaultEffect::Slow,
        ServerFault::SlowMetrics | ServerFault::BunchesChunks | ServerFault::SendsKeepAlives => {
            FaultEffect::Harmless
        }
    }
}

impl fmt::Display for OddClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::FailsEverywhere(failure) => {
                return write!(f, "a client's requests get {failure} from any server");
            }
            Self::UnknownModel => "a client asks for a model that no server has",
            Self::CancelsStreams => "a client cancels its streams after the first tokens",
            Self::AllCancelStreams => "all clients cancel their streams after the first tokens",
            Self::GivesUp => "a client gives up at once",
            Self::LongResponse => "a client asks for one long response without streaming",
            Self::ManyChoices => "a client asks for 16 choices, without usage",
            Self::Burst => "a client sends a burst of short questions behind one system prompt",
        })
    }
}
