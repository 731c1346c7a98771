//! Follows all objects of one kind, whatever the API server does: lists them, watches them, and begins again.
//!
//! kube's watcher lists and watches. What is added: objects are read as they come, so that a list of a thousand pods
//! never stands in memory as text; one that cannot be read hides no other; a server that answers 410 to every watch gets
//! a fresh list instead of the same question for ever; what goes wrong is told once, and what is refused is asked for
//! less and less often.

use std::{
    collections::BTreeMap,
    mem,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _};
use http::{Request, Response, header::RETRY_AFTER};
use kube::{Api, Client, client::Body, runtime::watcher};
use tokio::{
    sync::{Notify, mpsc},
    time::{sleep, timeout},
};

use crate::objects::{ApiObject, Kind, Unreadable};

/// How long one watch lasts, in seconds. The next one shows whether the server still answers: a watch of what does not
/// change is as silent as one whose server is gone. A connection that is dead is noticed 5 seconds after that.
const WATCH_TIMEOUT_S: u32 = 40;

/// Between two parts of a list. kube bounds how long a watch is silent, but not a list.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);

/// What a watch is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Watched {
    pub(crate) kind: Kind,
    pub(crate) namespace: String,
    /// Only objects that carry these labels, as the API writes them.
    pub(crate) labels: Option<String>,
    /// Only the object of this name.
    pub(crate) name: Option<String>,
}

/// What a watch reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Update<T> {
    /// All objects, listed afresh.
    Listed(Vec<T>),
    Applied(T),
    /// The object of this name is gone.
    Deleted(String),
    /// The server has accepted a watch.
    Watching,
    /// The list or the watch failed. What was known stays as it is.
    Failed(WatchFailure),
}

/// Why a kind cannot be watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchFailure {
    /// The answer's code, if the server answered.
    pub code: Option<u16>,
    pub what: String,
}

impl WatchFailure {
    /// The server answers, and will say the same until somebody grants a right or installs a definition.
    fn is_refusal(&self) -> bool {
        matches!(self.code, Some(403..=405))
    }

    fn silence(waited: Duration) -> Self {
        Self { code: None, what: format!("the API server gave no answer within {waited:?}") }
    }

    fn of(error: &watcher::Error) -> Self {
        let code_of = |error: &kube::Error| {
            if let kube::Error::Api(status) = error { Some(status.code) } else { None }
        };
        let code = match error {
            watcher::Error::InitialListFailed(source)
            | watcher::Error::WatchStartFailed(source)
            | watcher::Error::WatchFailed(source) => code_of(source),
            watcher::Error::WatchError(status) => Some(status.code),
            watcher::Error::NoResourceVersion => None,
        };
        Self { code, what: convoy_system::chain(error) }
    }
}

/// Follows `watched` for ever, and sends each update to `heard`, wrapped by `wrap`. `read` takes what is needed of an
/// object.
pub(crate) async fn follow<T, H>(
    client: Client,
    watched: Watched,
    read: fn(Kind, &ApiObject) -> Result<T, Unreadable>,
    heard: mpsc::Sender<H>,
    wrap: fn(Kind, Update<T>) -> H,
) {
    // Sending fails only when the whole source is dropped.
    let report = |update| heard.send(wrap(watched.kind, update)).map(drop);
    let (client, answers) = Answers::of(&client);
    let api: Api<ApiObject> =
        Api::namespaced_with(client, &watched.namespace, &watched.kind.api_resource());
    let mut config = watcher::Config::default().timeout(WATCH_TIMEOUT_S);
    config.label_selector.clone_from(&watched.labels);
    config.field_selector = watched.name.as_ref().map(|name| format!("metadata.name={name}"));
    let mut backoff = ApiBackoff::new(watched.kind, fastrand::Rng::new());
    let mut events = WatchEvents::new(watched.kind, read);
    loop {
        let mut stream = pin!(watcher(api.clone(), config.clone()));
        events.is_listing = true;
        // Whether a watch was accepted since the last failure. Its end by the next one shows that it worked.
        let mut is_watching = false;
        loop {
            let limit = if events.is_listing { LIST_TIMEOUT } else { Duration::MAX };
            let event = tokio::select! {
                biased;
                () = answers.watching() => {
                    if mem::replace(&mut is_watching, true) {
                        backoff.reset();
                    }
                    report(Update::Watching).await;
                    continue;
                }
                event = timeout(limit, stream.next()) => event,
            };
            let (failure, needs_list) = match event {
                Ok(Some(Ok(event))) => {
                    if let Some(update) = events.read(event) {
                        if matches!(update, Update::Applied(_) | Update::Deleted(_)) {
                            backoff.reset();
                        }
                        report(update).await;
                    }
                    continue;
                }
                Ok(Some(Err(error))) => {
                    let failure = WatchFailure::of(&error);
                    // The server no longer knows the version that a watch would begin with.
                    let is_too_old = matches!(error, watcher::Error::WatchStartFailed(_))
                        && failure.code == Some(410);
                    (failure, is_too_old)
                }
                Ok(None) | Err(_) => (WatchFailure::silence(LIST_TIMEOUT), true),
            };
            is_watching = false;
            let delay = backoff.delay(failure.is_refusal(), answers.retry_after());
            report(Update::Failed(failure)).await;
            sleep(delay).await;
            if needs_list {
                break;
            }
        }
    }
}

/// What the events of kube's watcher say.
struct WatchEvents<T> {
    kind: Kind,
    read: fn(Kind, &ApiObject) -> Result<T, Unreadable>,
    /// The objects of a list that is under way.
    listed: Vec<T>,
    is_listing: bool,
    /// The versions of objects that could not be read, by name.
    unreadable: BTreeMap<String, Option<String>>,
}

impl<T> WatchEvents<T> {
    fn new(kind: Kind, read: fn(Kind, &ApiObject) -> Result<T, Unreadable>) -> Self {
        Self { kind, read, listed: Vec::new(), is_listing: true, unreadable: BTreeMap::new() }
    }

    fn read(&mut self, event: watcher::Event<ApiObject>) -> Option<Update<T>> {
        match event {
            watcher::Event::Init => {
                self.listed.clear();
                self.is_listing = true;
                None
            }
            watcher::Event::InitApply(object) => {
                let object = self.readable(&object);
                self.listed.extend(object);
                None
            }
            watcher::Event::InitDone => {
                self.is_listing = false;
                Some(Update::Listed(mem::take(&mut self.listed)))
            }
            watcher::Event::Apply(object) => Some(match self.readable(&object) {
                Some(object) => Update::Applied(object),
                None => Update::Deleted(object.name().to_owned()),
            }),
            watcher::Event::Delete(object) => Some(Update::Deleted(object.name().to_owned())),
        }
    }

    /// Reads an object. If that fails, says why, once for each version of it.
    fn readable(&mut self, object: &ApiObject) -> Option<T> {
        let version = object.metadata.resource_version.clone();
        match (self.read)(self.kind, object) {
            Ok(read) => {
                self.unreadable.remove(object.name());
                Some(read)
            }
            Err(error) => {
                let said = self.unreadable.insert(object.name().to_owned(), version.clone());
                if said != Some(version) {
                    let error = convoy_system::chain(&error);
                    tracing::warn!(error, "an object is left out; the others stay in force");
                }
                None
            }
        }
    }
}

/// For the beginning of an answer. kube waits for ever for that of a list.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
#[error("the API server gave no answer within {ANSWER_TIMEOUT:?}")]
struct Silence;

/// What the API server's answers say besides their bodies, which kube's client does not pass on: that a watch was
/// accepted, and when to ask again.
#[derive(Debug, Default)]
struct Answers {
    watching: Notify,
    /// In seconds, of the last answer.
    retry_after: AtomicU64,
}

impl Answers {
    /// A client whose answers are noted here. It fails if there is none in time.
    fn of(client: &Client) -> (Client, Arc<Self>) {
        let answers = Arc::new(Self::default());
        let (inner, noted) = (client.clone(), Arc::clone(&answers));
        let service = tower::service_fn(move |request: Request<Body>| {
            let (client, answers) = (inner.clone(), Arc::clone(&noted));
            async move {
                let is_watch = request.uri().query().is_some_and(|query| query.contains("watch="));
                let answer = timeout(ANSWER_TIMEOUT, client.send(request)).await;
                let answer = answer.map_err(|_elapsed| tower::BoxError::from(Silence))??;
                answers.note(is_watch, &answer);
                Ok::<_, tower::BoxError>(answer)
            }
        });
        (Client::new(service, client.default_namespace()), answers)
    }

    fn note(&self, is_watch: bool, answer: &Response<Body>) {
        let seconds = answer.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let seconds = seconds.and_then(|seconds| seconds.trim().parse().ok()).unwrap_or(0);
        self.retry_after.store(seconds, Ordering::Relaxed);
        if is_watch && answer.status().is_success() {
            self.watching.notify_one();
        }
    }

    /// Returns when the server has accepted a watch since the last call.
    async fn watching(&self) {
        self.watching.notified().await;
    }

    /// How long the server asks clients to wait, if the last answer said so.
    fn retry_after(&self) -> Duration {
        Duration::from_secs(self.retry_after.swap(0, Ordering::Relaxed))
    }
}

/// Before the first repetition.
const RETRY_FIRST: Duration = Duration::from_secs(1);

/// Between repetitions while the server is away, for what picks need. It may return at any moment.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// Between repetitions of what is denied or not defined: somebody has to change that. A right that is granted soon after
/// the start has effect as soon again.
const REFUSED_MAX: Duration = Duration::from_mins(5);

/// The longest time that a server may ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_mins(10);

/// Each delay is up to this share longer or shorter, so that replicas do not ask together.
const JITTER: f64 = 0.2;

/// Delays that double with each failure.
#[derive(Debug)]
struct ApiBackoff {
    kind: Kind,
    next: Duration,
    random: fastrand::Rng,
}

impl ApiBackoff {
    fn new(kind: Kind, random: fastrand::Rng) -> Self {
        Self { kind, next: RETRY_FIRST, random }
    }

    /// The time to wait after a failure, which lasts until somebody changes something if it is a refusal. It is no shorter
    /// than `retry_after`, for which the server asked.
    fn delay(&mut self, is_refusal: bool, retry_after: Duration) -> Duration {
        let may_end_soon = self.kind.is_required() && !is_refusal;
        // These are versions of one resource, which is asked for no more often than others.
        let is_one_of_two = matches!(self.kind, Kind::ObjectiveV1 | Kind::ObjectiveV1Alpha2);
        let refused_max = if is_one_of_two { 2 * REFUSED_MAX } else { REFUSED_MAX };
        let delay = self.next.min(if may_end_soon { OUTAGE_MAX } else { refused_max });
        self.next = delay.saturating_mul(2);
        let jitter = JITTER * self.random.f64();
        let delay = delay.mul_f64(1.0 - JITTER + 2.0 * jitter);
        delay.max(retry_after.min(RETRY_AFTER_MAX).mul_f64(1.0 + jitter))
    }

    /// Starts over with the shortest delay, after a success.
    fn reset(&mut self) {
        self.next = RETRY_FIRST;
    }
}
