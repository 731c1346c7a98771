//! Simulation runs that test routing: an odd server or an odd client acts among ordinary clients,
//! under the built-in configuration, and J1, J2 and J4 of [`crate::invariants`] must hold.
//!
//! ```text
//! ordinary traffic -> the oddity acts -> the server heals, or the client stops -> aftermath
//! ```

mod call;
mod clients;
mod scenario;

use std::{
    cell::{Cell, RefCell},
    io,
    time::Duration,
};

use convoy_engine::settings::{EngineSettings, EngineTiming};
use tokio::time::{Instant, sleep};

use self::{clients::MixedClients, scenario::Scenario};
use super::{
    deployment::{self, Deployment, Replication},
    gateway::Gateway,
    server_fault::ServerFault,
    servers::{ModelServers, engine_settings},
};
use crate::{
    invariants::{self, FaultObservation, RoutingObservation},
    simulation::{InjectedBug, SimulationOutcome, Violation},
};

/// How long the replicas learn from ordinary traffic first.
const LEARNING_TIME: Duration = Duration::from_secs(15);

/// How long ordinary traffic is observed after an odd client has stopped.
const AFTERMATH: Duration = Duration::from_secs(15);

/// The interval of the journal's lines about traffic.
const JOURNAL_INTERVAL: Duration = Duration::from_secs(5);

const BLOCK_TOKENS: usize = 16;

/// The KV cache is large enough that no conversation is evicted.
const CACHE_BLOCKS: u32 = 25_000;

const BATCH_SLOTS: usize = 16;

/// At this speed a conversation's cache miss takes half a second, so it should stay on its server.
const PREFILL_PER_TOKEN: Duration = Duration::from_micros(200);

/// Streams have several events in a chunk, because each chunk costs the simulation time.
const CHUNK_TOKENS: usize = 5;

/// The configuration of [`InjectedBug::IgnoredLoads`].
const AFFINITY_ONLY: &str = "apiVersion: llm-d.ai/v1alpha1\nkind: EndpointPickerConfig\n\
                             plugins:\n- type: prefix-cache-scorer\n";

/// Runs the simulation of `seed`, optionally with an injected bug.
pub(crate) fn run(seed: u64, bug: Option<InjectedBug>) -> io::Result<SimulationOutcome> {
    deployment::simulate(seed, async || simulate(seed, bug).await)
}

/// What the clients and the faults of one run share.
struct World {
    scenario: Scenario,
    bug: Option<InjectedBug>,
    servers: ModelServers,
    began_at: Instant,
    observed: RefCell<RoutingObservation>,
    is_done: Cell<bool>,
}

async fn simulate(seed: u64, bug: Option<InjectedBug>) -> io::Result<SimulationOutcome> {
    let mut random = fastrand::Rng::with_seed(seed);
    let scenario = Scenario::draw(seed, &mut random);
    let servers = ModelServers::new(scenario.servers, engine(), CACHE_BLOCKS);
    servers.report_every(CHUNK_TOKENS);
    let mut gateway = Gateway::new(servers.clone());
    gateway.hides_failures = bug == Some(InjectedBug::HiddenFailures);
    let gateway = RefCell::new(gateway);
    let settings = deployment::Settings {
        replicas: scenario.replicas,
        configuration: (bug == Some(InjectedBug::IgnoredLoads)).then_some(AFFINITY_ONLY),
        scrape_interval: "500ms",
        replication: Replication::Both,
        seed,
    };
    let mut deployment = Deployment::new(&gateway, &settings)?;
    deployment.start().await?;

    let observed = RefCell::new(RoutingObservation {
        replicas: scenario.replicas.into(),
        servers: scenario.servers,
        batch_slots: BATCH_SLOTS,
        odd_since: LEARNING_TIME,
        ..RoutingObservation::default()
    });
    let world =
        World { scenario, bug, servers, began_at: Instant::now(), observed, is_done: false.into() };
    let mut clients = MixedClients::new(&world, random);
    let mut violation = None;
    deployment
        .serve(&mut clients, async |_| {
            violation = world.run_phases().await.err();
            world.is_done.set(true);
            Ok(())
        })
        .await?;

    let attempts = &world.observed.borrow().attempts;
    let picked = attempts.iter().filter(|attempt| attempt.server.is_some()).count();
    Ok(SimulationOutcome {
        seed,
        violation,
        trace: deployment.trace(),
        journal: world.journal(),
        faults: u64::from(scenario.fault.is_some()) + u64::from(scenario.client.is_some()),
        picked: picked as u64,
        rejected: clients.rejected,
        duration: world.now(),
    })
}

fn engine() -> EngineSettings {
    let timing = EngineTiming {
        prefill_per_token: PREFILL_PER_TOKEN,
        inter_token_latency: Duration::from_millis(20),
        decode_per_sequence: Duration::from_micros(200),
        ..EngineTiming::default()
    };
    EngineSettings {
        running_max: BATCH_SLOTS,
        // A prefill then delays the other responses by a tenth of a second at a time.
        step_tokens_max: 512,
        ..engine_settings(BLOCK_TOKENS, CACHE_BLOCKS, timing)
    }
}

impl World {
    fn now(&self) -> Duration {
        self.began_at.elapsed()
    }

    /// Injects and heals the server's fault, and checks the invariants. The odd client keeps its
    /// own schedule.
    async fn run_phases(&self) -> Result<(), Violation> {
        let Scenario { odd_server: server, duration, .. } = self.scenario;
        sleep(LEARNING_TIME).await;
        let Some(fault) = self.scenario.fault else {
            sleep(duration).await;
            self.check()?;
            sleep(AFTERMATH).await;
            return self.check();
        };
        if fault == ServerFault::WarmsUp {
            self.servers.resize(server + 1);
            self.observed.borrow_mut().servers = server + 1;
        }
        self.servers.set_fault(server, Some(fault));
        let (effect, heals_at) = (scenario::effect(fault), LEARNING_TIME + duration);
        self.observed.borrow_mut().fault = Some(FaultObservation { server, effect, heals_at });
        sleep(duration).await;
        self.servers.set_fault(server, None);
        self.check()?;
        // J2 limits the time that this takes.
        while !invariants::has_regained_traffic(&self.observed.borrow()) {
            sleep(Duration::from_secs(1)).await;
            self.check()?;
        }
        Ok(())
    }

    fn check(&self) -> Result<(), Violation> {
        let (at, observed) = (self.now(), &mut *self.observed.borrow_mut());
        observed.at = at;
        invariants::check_routing(observed).map_err(|(id, detail)| Violation { id, detail, at })
    }

    fn journal(&self) -> Vec<(Duration, String)> {
        let Scenario { replicas, servers, odd_server, duration, .. } = self.scenario;
        let mut journal = vec![(Duration::ZERO, format!("{replicas} replicas, {servers} servers"))];
        let (observed, mut from) = (self.observed.borrow(), Duration::ZERO);
        while from + JOURNAL_INTERVAL <= self.now() {
            let to = from + JOURNAL_INTERVAL;
            let requests = observed.requests_by_server(&(from..to));
            journal.push((to, format!("ordinary requests by server: {requests:?}")));
            from = to;
        }
        if let Some(fault) = self.scenario.fault {
            journal.push((LEARNING_TIME, format!("server-{odd_server} {fault}")));
            journal.push((LEARNING_TIME + duration, format!("server-{odd_server} is healthy")));
        }
        if let Some(client) = self.scenario.client {
            journal.push((self.scenario.client_starts_at(), client.to_string()));
        }
        journal.sort_by_key(|&(at, _)| at);
        journal
    }
}
