//! The closed-loop routing benchmark: coding agents replay recorded conversations.
//!
//! An agent sends a turn, waits for its response, pauses, and goes on, so a slow pool slows its
//! clients down. When a conversation ends, the agent draws another. The first quarter of a run
//! warms the caches up, and the rest is measured.

mod autoscaler;
mod clients;
mod plan;
mod prompt;
mod report;
mod settings;
mod trace;

use std::{cell::RefCell, io, time::Duration};

use convoy_eppctl::bench::RecordedTraffic;
use tokio::time::{Instant, sleep_until};

use self::{clients::AgentClients, plan::Plan};
pub use self::{
    report::{ChatReport, Minute, Report},
    settings::{EnginePreset, Settings},
    trace::{SyntheticConversation, Trace, TraceError},
};
use super::{
    deployment::{self, Deployment, Replication},
    gateway::Gateway,
    servers::ModelServers,
};

/// The time between the restarts of two replicas, if each is ready again by then.
const RESTART_INTERVAL: Duration = Duration::from_secs(30);

/// One run of the benchmark.
#[derive(Clone, Copy, Debug)]
pub struct Run<'a> {
    pub trace: &'a Trace,
    /// Chats that arrive at [`Settings::chat_rate`], whatever becomes of them.
    pub chats: Option<&'a RecordedTraffic>,
    /// An `EndpointPickerConfig`, or `None` for the built-in configuration.
    pub configuration: Option<&'a str>,
    pub settings: &'a Settings,
    /// The number of agents in the whole pool.
    pub agents: usize,
    pub seed: u64,
}

impl<'a> Run<'a> {
    /// A run with the built-in configuration and seed 0, without chats.
    pub fn new(trace: &'a Trace, settings: &'a Settings, agents: usize) -> Self {
        Self { trace, chats: None, configuration: None, settings, agents, seed: 0 }
    }

    /// Checks the configuration, and that the trace and the settings fit together.
    pub fn validate(&self) -> io::Result<()> {
        self.plans().map(drop)
    }

    /// Simulates the run. It blocks, and several threads may each simulate one.
    pub fn simulate(&self) -> io::Result<Report> {
        let plans = self.plans()?;
        deployment::simulate(self.seed, async || self.serve(&plans).await)
    }

    fn plans(&self) -> io::Result<Vec<Plan<'a>>> {
        let settings = self.settings;
        settings.validate().map_err(io::Error::other)?;
        deployment::validate(self.configuration)?;
        let conversations = self.trace.conversations.iter();
        let plans: Vec<_> = conversations.filter_map(|it| Plan::new(it, settings)).collect();
        if plans.is_empty() {
            return Err(io::Error::other(format!(
                "no conversation starts with a prompt of at most {} tokens; raise \
                 --prompt-tokens-max",
                settings.prompt_tokens_max
            )));
        }
        let longest =
            plans.iter().map(Plan::longest).chain(self.chats.map(RecordedTraffic::longest));
        let (longest, cache) = (longest.max().unwrap_or(0), settings.engine().sequence_tokens_max);
        if longest > cache {
            return Err(io::Error::other(format!(
                "a request has {longest} tokens, and a cache holds only {cache}; raise \
                 --cache-tokens or lower --prompt-tokens-max"
            )));
        }
        Ok(plans)
    }

    async fn serve(&self, plans: &[Plan<'_>]) -> io::Result<Report> {
        let Self { settings, configuration, seed, .. } = *self;
        let servers = ModelServers::new(
            settings.servers.into(),
            settings.engine(),
            settings.claimed_blocks(),
        );
        let mut gateway = Gateway::new(servers);
        gateway.client_timeout = Some(settings.client_timeout);
        gateway.reports_cached_tokens = !settings.no_cached_tokens;
        gateway.bypasses_replicas = true;
        let gateway = RefCell::new(gateway);
        let replicas = deployment::Settings {
            replicas: settings.replicas,
            configuration,
            scrape_interval: "500ms",
            replication: Replication::Both,
            seed,
        };
        let mut deployment = Deployment::new(&gateway, &replicas)?;
        if settings.bypass_until.is_none() {
            deployment.start().await?;
        }
        let began_at = Instant::now();
        let mut clients = AgentClients::new(self, plans, began_at);
        deployment
            .serve(&mut clients, async |it| inject_faults(it, settings, began_at).await)
            .await?;
        Ok(clients.into_report(&gateway.borrow().servers.totals()))
    }
}

/// Starts the replicas late and restarts them, if requested.
async fn inject_faults(
    deployment: &mut Deployment<'_>,
    settings: &Settings,
    began_at: Instant,
) -> io::Result<()> {
    if let Some(bypass_until) = settings.bypass_until {
        sleep_until(began_at + bypass_until).await;
        deployment.start().await?;
    }
    if settings.restarts {
        let middle = (settings.warm_up() + settings.duration) / 2;
        let first = middle.saturating_sub(RESTART_INTERVAL * settings.replicas.into() / 2);
        for number in 0..settings.replicas {
            sleep_until(began_at + first + RESTART_INTERVAL * number.into()).await;
            deployment.restart_gracefully(number.into()).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
