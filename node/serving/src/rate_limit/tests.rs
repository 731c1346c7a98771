//! Tests of the rate limiter, on one replica and on several. An account is one tenant's token
//! buckets, and a bucket's debt is the time until it is full again.

use std::{
    num::NonZeroU64,
    time::{Duration, Instant},
};

use convoy_picking::settings::{MeterLimits, TenantLimits, TenantSettings};
use convoy_runtime::clock;

use super::{
    limiter::{ACCOUNTS_MAX, OVERFLOW},
    *,
};

/// A rate limiter with limits given as `[per minute, concurrent]`; 0 means unlimited.
fn limited(requests: [u64; 2], tokens: [u64; 2], now: Instant) -> RateLimiter {
    let [requests, tokens] = [requests, tokens].map(|limits| {
        let [per_minute, concurrent] = limits.map(NonZeroU64::new);
        MeterLimits { per_minute, concurrent }
    });
    let default = TenantLimits { requests, tokens };
    let listed = [("listed".to_owned(), default)].into();
    RateLimiter::new(TenantSettings { default, listed }, now)
}

/// Admits and settles a request of tenant `a`. The error is the `retry-after` in seconds.
fn request(limiter: &RateLimiter, prompt: u32, used: u64, now: Instant) -> Result<(), u64> {
    let charge = limiter.admit("a", prompt, now).map_err(|rejection| rejection.retry_after_s())?;
    limiter.settle(charge.unwrap(), used, now);
    Ok(())
}

#[test]
fn a_rejected_request_is_admitted_after_its_retry_after() {
    let now = clock::now();
    let limiter = limited([3, 0], [0, 0], now);
    let after = |seconds| request(&limiter, 1, 1, now + Duration::from_secs(seconds));
    assert_eq!(
        [0, 0, 0, 0, 19, 20, 20].map(after),
        [Ok(()), Ok(()), Ok(()), Err(20), Err(1), Ok(()), Err(20)]
    );
    assert!(limiter.admit("b", 1, now).is_ok(), "another tenant");
}

#[test]
fn a_rejection_says_when_its_limits_reset_as_openai_and_anthropic_do() {
    let now = clock::now();
    let limiter = limited([240, 0], [600, 0], now);
    request(&limiter, 10, 3605, now).unwrap();
    let rejection = limiter.admit("a", 10, now).unwrap_err();
    let headers = rejection.headers(std::time::UNIX_EPOCH + Duration::from_hours(500_000));
    let headers: Vec<_> = headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
    let expected = [
        "x-ratelimit-limit-requests: 240",
        "x-ratelimit-remaining-requests: 239",
        "x-ratelimit-limit-tokens: 600",
        "x-ratelimit-remaining-tokens: 0",
        "x-ratelimit-reset-requests: 250ms",
        "anthropic-ratelimit-requests-limit: 240",
        "anthropic-ratelimit-requests-remaining: 239",
        "anthropic-ratelimit-requests-reset: 2027-01-15T08:00:01Z",
        "x-ratelimit-reset-tokens: 6m1s",
        "anthropic-ratelimit-tokens-limit: 600",
        "anthropic-ratelimit-tokens-remaining: 0",
        "anthropic-ratelimit-tokens-reset: 2027-01-15T08:06:01Z",
        "retry-after: 302",
        "retry-after-ms: 301500",
    ];
    assert_eq!(headers, expected);
}

#[test]
fn tokens_are_charged_by_actual_usage_and_a_rejection_is_free() {
    let now = clock::now();
    let limiter = limited([3, 0], [600, 0], now);
    assert_eq!(request(&limiter, 500, 0, now), Ok(()));
    assert_eq!(request(&limiter, 200, 500, now), Ok(()));
    assert_eq!(request(&limiter, 200, 200, now), Err(10));
    assert_eq!(request(&limiter, 100, 100, now), Ok(()));
}

#[test]
fn a_prompt_larger_than_the_limit_is_admitted_alone_and_leaves_a_debt() {
    let now = clock::now();
    let limiter = limited([0, 0], [600, 100], now);
    assert_eq!(request(&limiter, 1200, 1200, now), Ok(()));
    assert_eq!(request(&limiter, 10, 10, now), Err(61));
}

/// One direction of gossip.
struct OneWayGossip {
    from: RateLimitGossip,
    to: RateLimitGossip,
    unsent: UnsentCharges,
    is_full_sync: bool,
}

impl OneWayGossip {
    fn new(from: &RateLimiter, to: &RateLimiter) -> Self {
        let [from, to] = [from, to].map(|limiter| RateLimitGossip::new(limiter.clone()));
        Self { from, to, unsent: UnsentCharges::default(), is_full_sync: true }
    }

    fn round(&mut self, now: Instant) {
        let is_full_sync = std::mem::take(&mut self.is_full_sync);
        self.from.collect([&mut self.unsent].into_iter());
        if is_full_sync {
            self.from.start_full_sync(&mut self.unsent, now);
        }
        self.to.receive(1, is_full_sync, self.from.take_rows(&mut self.unsent, now), now);
    }
}

#[test]
fn replicas_together_admit_as_many_as_one_would() {
    let start = clock::now();
    let replicas = [(); 2].map(|()| limited([60, 0], [0, 0], start));
    let mut directions = [
        OneWayGossip::new(&replicas[0], &replicas[1]),
        OneWayGossip::new(&replicas[1], &replicas[0]),
    ];
    let mut passed = 0;
    for (tenth, replica) in (0..1200).zip(replicas.iter().cycle()) {
        let now = start + Duration::from_millis(100 * tenth);
        passed += u32::from(request(replica, 1, 1, now).is_ok());
        for gossip in &mut directions {
            gossip.is_full_sync = tenth % 300 == 0;
            gossip.round(now);
        }
    }
    assert_eq!(passed, 60 + 119, "a full bucket, and one a second");
}

#[test]
fn a_new_replica_learns_the_remaining_quota() {
    let now = clock::now();
    let [old, new] = [(); 2].map(|()| limited([2, 0], [0, 0], now));
    request(&old, 1, 1, now).unwrap();
    OneWayGossip::new(&old, &new).round(now);
    assert_eq!([(); 2].map(|()| request(&new, 1, 1, now)), [Ok(()), Err(30)]);
}

#[test]
fn an_in_flight_request_counts_everywhere_until_it_or_its_replica_ends() {
    let now = clock::now();
    let [one, other] = [(); 2].map(|()| limited([0, 1], [0, 0], now));
    let mut gossip = OneWayGossip::new(&one, &other);
    for replica_ends in [false, true] {
        let charge = one.admit("a", 1, now).unwrap().unwrap();
        gossip.round(now);
        assert_eq!(request(&other, 1, 1, now), Err(1));
        if replica_ends {
            gossip.to.retain_replicas(|_| false);
        } else {
            one.settle(charge, 1, now);
            gossip.round(now);
        }
        assert_eq!(request(&other, 1, 1, now), Ok(()));
    }
}

#[test]
fn overflowing_tenants_share_one_account_until_others_are_idle() {
    let now = clock::now();
    let limiter = limited([1, 0], [0, 0], now);
    let rejected = (0..=ACCOUNTS_MAX + 1).map(|number| number.to_string()).find_map(|tenant| {
        match limiter.admit(&tenant, 1, now) {
            Ok(charge) => limiter.settle(charge.unwrap(), 1, now),
            Err(rejection) => return Some((tenant, rejection)),
        }
        None
    });
    let (tenant, rejection) = rejected.unwrap();
    assert_eq!(&*rejection.tenant, OVERFLOW);
    assert!(limiter.admit("listed", 1, now).is_ok());
    assert_eq!(*limiter.account(&tenant, Duration::from_mins(1)).unwrap().tenant, *tenant);
}
