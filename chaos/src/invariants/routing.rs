//! Invariants about where requests go while a server or a client is odd (J1, J2 and J4).
//!
//! They judge picks in hindsight, by what clients and engines saw. Only ordinary requests count
//! towards a server's share, and its fair share is the mean of all servers.

use std::{ops::Range, time::Duration};

use super::{Attempt, Check, FaultEffect, FaultObservation, RoutingObservation, ensure};

/// How much longer than at an idle server a request may wait. Loads are up to half a second old,
/// and a cache miss there would delay others by about as much again.
const QUEUEING_MAX: Duration = Duration::from_secs(1);

/// How soon a server must lose its traffic if it fails at once.
const FAILURE_DETECTION: Duration = Duration::from_secs(5);

/// The same if it hangs or is slow, which each request takes seconds to show.
const DELAY_DETECTION: Duration = Duration::from_secs(10);

/// How soon a server that has healed must have its traffic back, and the window that measures it.
const RECOVERY_MAX: Duration = Duration::from_secs(20);
const RECOVERY_WINDOW: Duration = Duration::from_secs(5);

/// The window in which every healthy server must get traffic.
const SHARE_WINDOW: Duration = Duration::from_secs(15);

/// How long a load may affect picks after it has gone: the age at which it becomes stale.
const LOAD_AGE_MAX: Duration = Duration::from_secs(2);

/// J1: no request waits much longer for its first token than it would have, without a cache hit,
/// at a healthy server that had more than half of its batch slots free.
pub(super) fn nobody_queues_beside_an_idle_server(run: &RoutingObservation) -> Check {
    // A wait at the odd server is for J2 to judge.
    let odd_server = run.fault.map(|fault| fault.server);
    for attempt in run.sent_during(&(run.odd_since..run.at)) {
        let at = attempt.sent_at;
        let waited = run.waited_until(attempt).saturating_sub(at);
        if waited <= QUEUEING_MAX || (odd_server.is_some() && attempt.server == odd_server) {
            continue;
        }
        let others =
            (0..run.servers).filter(|&it| ![odd_server, attempt.server].contains(&Some(it)));
        for idle in others.filter(|&it| 2 * run.sequences(it, at) < run.batch_slots) {
            let there = run.backlog(idle, at) + attempt.uncached_prefill;
            ensure!(
                waited <= there + QUEUEING_MAX,
                "a request sent at {at:.3?} waited {waited:.1?} at {}, but server-{idle} had {} \
                 sequences and would have responded in {there:.1?}",
                name(attempt.server),
                run.sequences(idle, at)
            );
        }
    }
    Ok(())
}

/// J2: a server's traffic follows what its fault means for clients.
pub(super) fn traffic_follows_health(run: &RoutingObservation) -> Check {
    let Some(fault) = run.fault else { return Ok(()) };
    match fault.effect {
        FaultEffect::Fails => {
            loses_traffic(run, fault, FAILURE_DETECTION)?;
            third_try_goes_elsewhere(run, fault)?;
        }
        FaultEffect::Hangs => {
            loses_traffic(run, fault, DELAY_DETECTION)?;
            third_try_goes_elsewhere(run, fault)?;
        }
        FaultEffect::Slow => loses_traffic(run, fault, DELAY_DETECTION)?,
        FaultEffect::Harmless => keeps_conversations(run, fault)?,
    }
    ensure!(
        run.at < fault.heals_at + RECOVERY_MAX || has_regained_traffic(run),
        "server-{} has not regained its traffic {RECOVERY_MAX:?} after it healed: the servers got \
         {:?} requests in the last {RECOVERY_WINDOW:?}",
        fault.server,
        run.requests_by_server(&(run.at.saturating_sub(RECOVERY_WINDOW)..run.at))
    );
    Ok(())
}

/// Whether the odd server has healed, and has just had three quarters of its fair share. The rest
/// allows for conversations that have moved, and rightly stay where they are cached.
pub fn has_regained_traffic(run: &RoutingObservation) -> bool {
    let Some(fault) = run.fault else { return true };
    let from = run.at.saturating_sub(RECOVERY_WINDOW);
    let (got, fair) = share(run, fault.server, &(from..run.at));
    from >= fault.heals_at && got >= 0.75 * fair
}

/// The server gets no more than its fair share until `detection` has passed, and then only probes.
fn loses_traffic(run: &RoutingObservation, fault: FaultObservation, detection: Duration) -> Check {
    let (server, detected_at) = (fault.server, run.odd_since + detection);
    if detected_at > fault.heals_at.min(run.at) {
        return Ok(());
    }
    let (got, fair) = share(run, server, &(run.odd_since..detected_at));
    // Random picks stay within three standard deviations.
    ensure!(
        got <= fair + 3.0 * fair.sqrt(),
        "server-{server} got {got} requests in the first {detection:?} of its fault, and its fair \
         share is {fair:.0}"
    );
    let time = fault.heals_at.saturating_sub(detected_at);
    let (got, fair) = share(run, server, &(detected_at..fault.heals_at));
    // The cluster may probe once a second, and each replica may be one probe ahead.
    let probes_max = time.as_secs_f64() + f64::from(u32::try_from(run.replicas).unwrap_or(0));
    ensure!(
        got <= probes_max,
        "server-{server} got {got} requests in the last {time:?} of its fault: probes explain \
         {probes_max}, and its fair share is {fair:.0}"
    );
    Ok(())
}

fn third_try_goes_elsewhere(run: &RoutingObservation, fault: FaultObservation) -> Check {
    let server = Some(fault.server);
    for attempt in run.sent_during(&(run.odd_since..fault.heals_at)) {
        let Some(history) = &attempt.history else { continue };
        ensure!(
            attempt.server != server || !history.failed_at.ends_with(&[server; 2]),
            "at {:.3?} a request went to {} for the third time in a row",
            attempt.sent_at,
            name(server)
        );
    }
    Ok(())
}

/// A harmless fault may add to a server's cost, but most of its conversations' turns stay.
fn keeps_conversations(run: &RoutingObservation, fault: FaultObservation) -> Check {
    let (mut turns, mut moved) = (0, 0);
    for attempt in run.sent_during(&(run.odd_since..fault.heals_at)) {
        if home(attempt) == Some(fault.server) && !load_explains_move(run, attempt, fault.server) {
            turns += 1;
            moved += u32::from(loses_cache(attempt));
        }
    }
    ensure!(
        2 * moved <= turns,
        "server-{} responds as well as the others, but {moved} of {turns} turns of its \
         conversations went to a cold server",
        fault.server
    );
    Ok(())
}

/// J4: while all servers are healthy, a conversation leaves its server only because of load, and no
/// server is left with probes.
pub(super) fn odd_client_affects_nobody(run: &RoutingObservation) -> Check {
    if run.fault.is_some() {
        return Ok(());
    }
    // The backlog that the latest requests met is not known yet.
    for attempt in run.sent_during(&(run.odd_since..run.at.saturating_sub(QUEUEING_MAX))) {
        let Some(home) = home(attempt).filter(|_| loses_cache(attempt)) else { continue };
        let at = attempt.sent_at;
        ensure!(
            load_explains_move(run, attempt, home),
            "at {at:.3?} a conversation left server-{home}, which had {} sequences and a backlog \
             of {:.1?}, for a prefill of {:.1?} at {}",
            run.sequences(home, at),
            run.backlog(home, at),
            attempt.uncached_prefill,
            name(attempt.server)
        );
    }
    let window = run.at.saturating_sub(SHARE_WINDOW).max(run.odd_since)..run.at;
    for server in 0..run.servers {
        let (got, fair) = share(run, server, &window);
        // Probes alone would be a quarter.
        ensure!(
            got >= fair / 3.0,
            "server-{server} is healthy, but the servers got {:?} requests during {window:.0?}",
            run.requests_by_server(&window)
        );
    }
    Ok(())
}

/// The server of the conversation's previous turn, unless the attempt is a retry.
fn home(attempt: &Attempt) -> Option<usize> {
    let history = attempt.history.as_ref().filter(|history| history.failed_at.is_empty())?;
    history.served_by.last().copied()
}

/// Whether the attempt went to a server that has served no turn of its conversation.
fn loses_cache(attempt: &Attempt) -> bool {
    let (Some(history), Some(server)) = (&attempt.history, attempt.server) else { return false };
    !history.served_by.contains(&server)
}

/// Whether `home` had a backlog of half the prefill that moving costs, or had recently had half of
/// its batch slots taken.
fn load_explains_move(run: &RoutingObservation, attempt: &Attempt, home: usize) -> bool {
    let at = attempt.sent_at;
    let recently = at.saturating_sub(LOAD_AGE_MAX)..at;
    let mut times = run.sent_during(&recently).map(|it| it.sent_at).chain([recently.start, at]);
    2 * run.backlog(home, at) >= attempt.uncached_prefill
        || times.any(|time| 2 * run.sequences(home, time) >= run.batch_slots)
}

/// The requests that `server` got during `period`, and its fair share.
fn share(run: &RoutingObservation, server: usize, period: &Range<Duration>) -> (f64, f64) {
    let requests = run.requests_by_server(period);
    let (got, all) = (requests.get(server).copied().unwrap_or(0), requests.iter().sum::<u32>());
    (got.into(), convoy_measure::ratio(all.into(), run.servers as u64))
}

fn name(server: Option<usize>) -> String {
    server.map_or_else(|| "the picker".to_owned(), |number| format!("server-{number}"))
}
