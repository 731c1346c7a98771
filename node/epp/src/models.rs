//! The model lister: asks every ready endpoint for its models, again and again.
//!
//! Owns: the last list of each endpoint.
//! Receives: nothing. It reads the published view.
//! Publishes: all models, for the clients that ask.
//! Restarts: without a loss. What was published stays until it has asked again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use convoy_picking::endpoints::{EndpointKey, PoolEndpoint, View};
use convoy_serving::published::{ListedModel, PublishedModels, PublishedView};
use convoy_supervision::{ChildSpec, Policy};
use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;

use crate::scrape::{PageSource, ScrapeConnections, fetch_once};

/// What the lister works with.
#[derive(Clone, Debug)]
pub struct ListerArguments {
    pub source: PageSource,
    /// Between two rounds.
    pub interval: Duration,
    pub connections: ScrapeConnections,
    pub view: PublishedView,
    pub models: PublishedModels,
}

/// Between two rounds while an endpoint has not answered yet.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Endpoints that are asked at the same time: so few that their connections need no place among those for loads.
const ASKED_MAX: usize = 8;

/// The lister as a supervisor's child. Its failures never end the process.
pub fn lister(arguments: ListerArguments) -> ChildSpec {
    let work = move || list(arguments.clone());
    ChildSpec::worker("model-lister", Policy::ONE_OF_MANY, work)
}

async fn list(arguments: ListerArguments) {
    let ListerArguments { source, interval, connections, view, models } = arguments;
    let mut lists: BTreeMap<EndpointKey, Vec<ListedModel>> = BTreeMap::new();
    loop {
        let pool = view.load_full();
        lists.retain(|key, _| pool.members.iter().any(|member| member.endpoint.key == *key));
        let answers = stream::iter(ready(&pool))
            .map(|endpoint| ask(endpoint, &source, &connections))
            .buffer_unordered(ASKED_MAX)
            .collect::<Vec<_>>();
        // An endpoint that does not answer has the models that it had.
        lists.extend(answers.await.into_iter().flatten());
        models.store(lists.values().map(Vec::as_slice));
        let is_complete = ready(&pool).iter().all(|endpoint| lists.contains_key(&endpoint.key));
        sleep(if is_complete { interval } else { interval.min(RETRY_INTERVAL) }).await;
    }
}

fn ready(pool: &View) -> Vec<Arc<PoolEndpoint>> {
    let ready = pool.members.iter().filter(|member| member.ready);
    ready.map(|member| Arc::clone(&member.endpoint)).collect()
}

/// The models of one endpoint; `None` if it does not say.
async fn ask(
    endpoint: Arc<PoolEndpoint>,
    source: &PageSource,
    connections: &ScrapeConnections,
) -> Option<(EndpointKey, Vec<ListedModel>)> {
    let name = &endpoint.key.name;
    let page = fetch_once(source, &endpoint.address_text, connections).await;
    let page = page.inspect_err(|error| tracing::debug!(name, error, "no list of models")).ok()?;
    let models = ListedModel::read_all(&page);
    let models = models
        .inspect_err(|error| tracing::debug!(name, %error, "the list of models cannot be read"));
    Some((endpoint.key.clone(), models.ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use convoy_picking::{
        endpoints::{InFlight, Member},
        settings::MetricsSource,
    };
    use convoy_tests::{
        model_server::{BoundModelServer, Settings},
        processes::eventually,
    };
    use tokio::task::JoinSet;

    use super::*;
    use crate::scrape::PageLimits;

    fn member(slot: u32, address: SocketAddr) -> Member {
        let endpoint = PoolEndpoint {
            key: EndpointKey { namespace: "default".into(), name: slot.to_string(), address },
            address_text: address.to_string(),
            metrics_host: "elsewhere:1".to_owned(),
            labels: [].into(),
            incarnation: None,
            slot,
            in_flight: InFlight::default(),
        };
        Member { endpoint: Arc::new(endpoint), ready: true, sample: None }
    }

    #[tokio::test]
    async fn adapters_of_every_endpoint_are_found() {
        let (mut running, mut members) = (JoinSet::new(), Vec::new());
        for (slot, adapter) in [(0, "sql"), (1, "law")] {
            let settings = Settings { adapters: vec![adapter.to_owned()], ..Settings::default() };
            let any = SocketAddr::from(([127, 0, 0, 1], 0));
            let server = BoundModelServer::bind(any, settings).await.unwrap();
            members.push(member(slot, server.address()));
            running.spawn(server.run());
        }
        let view = PublishedView::new();
        view.store(View { members }, true);
        let path = Some("/v1/models".to_owned());
        let source = MetricsSource { path, ..MetricsSource::default() };
        let models = PublishedModels::default();
        let arguments = ListerArguments {
            source: PageSource::try_new(&source, PageLimits::default()).unwrap(),
            interval: Duration::from_millis(100),
            connections: ScrapeConnections::new(8),
            view,
            models: models.clone(),
        };
        running.spawn(list(arguments));
        // A server that did not answer in time is asked again.
        let all = eventually("the models of both", Duration::from_secs(30), async || {
            let page = String::from_utf8(models.load()?.to_vec()).ok()?;
            let names = page.split(r#""id":""#).skip(1).filter_map(|model| model.split('"').next());
            names.eq(["law", "sim/llama", "sql"]).then_some(())
        });
        all.await.unwrap();
    }
}
