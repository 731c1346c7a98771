//! How often a server is asked again that refuses, and how often that is told.

use std::time::Duration;

use tokio::time::timeout;

use super::{
    api_server::{ApiFault, ApiServer},
    followed::{Followed, MINUTE, OBJECTIVES, POOLS, SOON, server},
};
use crate::{objects::Kind, source::WatchUpdate};

/// What is told of `kind` failing and answering again while `time` passes.
async fn told(followed: &mut Followed, kind: Kind, time: Duration) -> Vec<&'static str> {
    let mut told = Vec::new();
    let listen = async {
        while let Some(update) = followed.updates.recv().await {
            if matches!(update, WatchUpdate::Failing { kind: failing, .. } if failing == kind) {
                told.push("fails");
            } else if update == WatchUpdate::Recovered(kind) {
                told.push("answers");
            }
        }
    };
    let _ = timeout(time, listen).await;
    told
}

/// How often `resource` is asked for in an hour that begins ten minutes after it began to fail.
async fn asked_in_an_hour(server: &ApiServer, followed: &mut Followed, resource: &str) -> u32 {
    told(followed, Kind::Model, 10 * MINUTE).await;
    let before = server.asked(resource);
    told(followed, Kind::Model, 60 * MINUTE).await;
    server.asked(resource) - before
}

#[tokio::test(start_paused = true)]
async fn what_is_denied_or_undefined_is_hardly_asked_for_after_ten_minutes() {
    for (resource, code) in [(OBJECTIVES, 403), (OBJECTIVES, 404), ("pods", 403), (POOLS, 403)] {
        let server = server(&["a"]);
        server.fault(resource, Some(ApiFault::Refused(code)));
        let asked = asked_in_an_hour(&server, &mut Followed::start(&server), resource).await;
        // Three replicas ask less than once a minute together.
        assert!((1..20).contains(&asked), "{resource}, {code}: {asked} times");
    }
}

#[tokio::test(start_paused = true)]
async fn a_resource_with_two_versions_is_asked_for_no_more_often() {
    let server = server(&["a"]);
    server.fault(OBJECTIVES, Some(ApiFault::Refused(403)));
    let asked = asked_in_an_hour(&server, &mut Followed::start(&server), OBJECTIVES).await;
    assert!(2 * asked < 20, "{asked} times for one version");
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_told_once_however_often_it_is_repeated() {
    for fault in [ApiFault::Refused(403), ApiFault::WatchRefused(403), ApiFault::WatchRefused(410)]
    {
        let server = server(&["a"]);
        server.fault("pods", Some(fault));
        let mut followed = Followed::start(&server);
        assert_eq!(told(&mut followed, Kind::Pod, 10 * MINUTE).await, ["fails"], "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_server_is_left_alone_for_as_long_as_it_wants() {
    let server = server(&["a"]);
    let mut followed = Followed::start(&server);
    followed.until_endpoints(SOON, &["a"]).await;
    server.fault("pods", Some(ApiFault::Busy(90)));
    told(&mut followed, Kind::Pod, SOON).await;
    let before = server.asked("pods");
    told(&mut followed, Kind::Pod, MINUTE).await;
    assert_eq!(server.asked("pods"), before);
    told(&mut followed, Kind::Pod, MINUTE).await;
    assert_eq!(server.asked("pods"), before + 1);
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_works_again_is_told_though_nothing_changes() {
    let server = server(&["a"]);
    let mut followed = Followed::start(&server);
    followed.until_endpoints(SOON, &["a"]).await;
    server.fault(POOLS, Some(ApiFault::Refused(503)));
    assert_eq!(told(&mut followed, Kind::PoolV1, MINUTE).await, ["fails"]);
    server.fault(POOLS, None);
    assert_eq!(told(&mut followed, Kind::PoolV1, MINUTE).await, ["answers"]);
}

#[tokio::test(start_paused = true)]
async fn a_short_outage_is_over_within_seconds_and_a_long_one_within_a_minute() {
    for (outage, over) in [(SOON, 2 * SOON), (60 * MINUTE, MINUTE)] {
        let server = server(&["a"]);
        let mut followed = Followed::start(&server);
        followed.until_endpoints(SOON, &["a"]).await;
        server.fault("pods", Some(ApiFault::Refused(503)));
        told(&mut followed, Kind::Pod, outage).await;
        server.fault("pods", None);
        assert_eq!(told(&mut followed, Kind::Pod, over).await, ["answers"], "{outage:?}");
    }
}
