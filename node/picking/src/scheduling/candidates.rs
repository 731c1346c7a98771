//! The candidates of a pick: the endpoints of a view (a snapshot of the pool) that are ready and in
//! the subset that the gateway allows for the request.

use std::{
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

use super::Candidate;
use crate::endpoints::{Avoidance, Member, Signature, View};

/// The candidates of one pick, in buffers that are reused.
///
/// Endpoints that sleep, have an open circuit breaker or are held back by slow start are ejected
/// before any plugin runs. They get only the requests that no other endpoint can serve.
#[derive(Debug, Default)]
pub struct Candidates {
    preferred: Vec<Candidate>,
    ejected: Vec<Candidate>,
}

impl Candidates {
    /// Finds the candidates in `view`. Loads older than `load_age_max` count as unknown.
    pub fn find(
        &mut self,
        view: &View,
        subset: Option<&Subset>,
        now: Instant,
        load_age_max: Duration,
    ) {
        self.find_serving(view, subset, now, load_age_max);
        self.apply_slow_start(view, now, load_age_max);
    }

    /// Like [`Self::find`], but without slow start: replicas must agree on the pool's capacity.
    pub fn find_serving(
        &mut self,
        view: &View,
        subset: Option<&Subset>,
        now: Instant,
        load_age_max: Duration,
    ) {
        let Self { preferred, ejected } = self;
        candidates(view, subset, preferred);
        ejected.clear();
        let member = |candidate: Candidate| view.members.get(candidate.0 as usize);
        let is_healthy = |member: &Member| {
            let breaker = &member.endpoint.state.breaker;
            breaker.allows(now) && !member.is_asleep(now, load_age_max)
        };
        if preferred.iter().filter_map(|&candidate| member(candidate)).all(is_healthy) {
            return;
        }
        let is_awake = |it| member(it).is_some_and(|it| !it.is_asleep(now, load_age_max));
        eject_unless_all(preferred, ejected, is_awake);
        let is_allowed = |it| member(it).is_some_and(|it| it.endpoint.state.breaker.allows(now));
        eject_unless_all(preferred, ejected, is_allowed);
    }

    /// Slow start: ejects a new endpoint while its prefill backlog is the largest. It has nothing
    /// cached and few requests, so load scorers would otherwise send it every request until it
    /// catches up.
    fn apply_slow_start(&mut self, view: &View, now: Instant, load_age_max: Duration) {
        let Self { preferred, ejected } = self;
        let member = |candidate: Candidate| view.members.get(candidate.0 as usize);
        let is_new = |member: &Member| member.endpoint.state.breaker.is_in_slow_start(now);
        if !preferred.iter().filter_map(|&candidate| member(candidate)).any(is_new) {
            return;
        }
        let backlog = |member: &Member| member.endpoint.state.load.in_flight().prompt_tokens;
        let others = preferred.iter().filter_map(|&candidate| member(candidate));
        // An endpoint with an unknown load seems to have no backlog, and must not take requests
        // from a new one.
        let is_known = |member: &Member| member.load(now, load_age_max).is_some();
        let any_known = others.clone().any(is_known);
        let backlog_max = others
            .filter(|member| !is_new(member) && (is_known(member) || !any_known))
            .map(backlog)
            .max();
        let keeps = |member: &Member| {
            !is_new(member) || backlog_max.is_none_or(|backlog_max| backlog(member) <= backlog_max)
        };
        eject_unless_all(preferred, ejected, |candidate| member(candidate).is_some_and(&keeps));
    }

    /// Ejects the candidates at which requests like this one have failed, except those with the
    /// weakest such reason if all have one. Returns the ejected one with the strongest reason.
    pub fn avoid_failures(
        &mut self,
        view: &View,
        signature: &Signature,
        has_affinity: impl Fn(Candidate) -> bool,
        now: Instant,
    ) -> Option<(SocketAddr, Avoidance)> {
        let Self { preferred, ejected } = self;
        let avoidance = |candidate: Candidate| {
            let endpoint = &view.members.get(candidate.0 as usize)?.endpoint;
            let scoped = &endpoint.state.scoped;
            if !scoped.is_in_use() {
                return None;
            }
            Some((endpoint.key.address, scoped.avoidance(signature, has_affinity(candidate), now)?))
        };
        let avoided = preferred.iter().filter_map(|&candidate| avoidance(candidate));
        let strongest = avoided.max_by_key(|(_, avoidance)| avoidance.strength())?;
        let strength = |candidate| avoidance(candidate).map_or(0, |(_, it)| it.strength());
        let weakest = preferred.iter().copied().map(strength).min()?;
        eject_unless_all(preferred, ejected, |candidate| strength(candidate) <= weakest);
        (strongest.1.strength() > weakest).then_some(strongest)
    }

    /// The candidates that a pick considers first.
    pub fn preferred(&self) -> &[Candidate] {
        &self.preferred
    }

    /// The candidates that are picked only if no other can serve the request.
    pub fn ejected(&self) -> &[Candidate] {
        &self.ejected
    }
}

/// Ejects the candidates for which `keeps` is false, unless that would be all of them.
fn eject_unless_all(
    preferred: &mut Vec<Candidate>,
    ejected: &mut Vec<Candidate>,
    keeps: impl Fn(Candidate) -> bool,
) {
    let before = ejected.len();
    ejected.extend(preferred.extract_if(.., |candidate| !keeps(*candidate)));
    if preferred.is_empty() {
        preferred.extend(ejected.drain(before..));
    }
}

/// The endpoints that a gateway allows for one request, each by its address and optionally its
/// port. They are sorted for binary search, because a gateway may name all endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subset(Box<[(IpAddr, Option<u16>)]>);

impl Subset {
    /// Parses a gateway's subset hint: `ip` or `ip:port` entries, with IPv6 addresses in brackets
    /// or not. Malformed entries are ignored.
    pub fn from_hint<'a>(entries: impl IntoIterator<Item = &'a str>) -> Self {
        let mut addresses: Vec<_> = entries.into_iter().filter_map(address).collect();
        addresses.sort_unstable();
        addresses.dedup();
        Self(addresses.into())
    }

    /// The heap memory of the subset.
    pub fn bytes(&self) -> usize {
        size_of_val(&*self.0)
    }

    pub fn contains(&self, endpoint: SocketAddr) -> bool {
        let ip = endpoint.ip().to_canonical();
        let has = |port| self.0.binary_search(&(ip, port)).is_ok();
        has(None) || has(Some(endpoint.port()))
    }
}

/// Reads `ip`, `ip:port`, `[ip]` or `[ip]:port`. IPv4-mapped IPv6 addresses become IPv4.
fn address(entry: &str) -> Option<(IpAddr, Option<u16>)> {
    let entry = entry.trim();
    if let Ok(address) = entry.parse::<IpAddr>() {
        return Some((address.to_canonical(), None));
    }
    let (host, port) = match entry.strip_prefix('[') {
        Some(bracketed) => {
            let (host, rest) = bracketed.split_once(']')?;
            (host, rest.strip_prefix(':'))
        }
        None => entry.rsplit_once(':').map(|(host, port)| (host, Some(port)))?,
    };
    let port = port.filter(|port| !port.is_empty()).map(str::parse).transpose().ok()?;
    Some((host.parse::<IpAddr>().ok()?.to_canonical(), port))
}

/// Fills `into` with the endpoints of `view` that are ready, and in `subset` if there is one.
pub fn candidates(view: &View, subset: Option<&Subset>, into: &mut Vec<Candidate>) {
    into.clear();
    let positions = (0..).map(Candidate);
    into.extend(positions.zip(&view.members).filter_map(|(candidate, member)| {
        let address = member.endpoint.key.address;
        let allowed = subset.is_none_or(|subset| subset.contains(address));
        (member.ready && allowed).then_some(candidate)
    }));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        endpoints::{BreakerEvent, Load},
        scheduling::fixture::{EndpointSpec, LOAD_AGE_MAX, PickFixture, loaded, unscraped},
    };

    /// The state of an endpoint before a pick.
    #[derive(Clone, Copy)]
    enum State {
        Healthy,
        Open,
        HalfOpen,
        Asleep,
        /// In slow start, with this many prompts pending prefill.
        New(u32),
        Busy(u32),
    }
    use State::{Asleep, Busy, HalfOpen, Healthy, New, Open};

    fn find(states: &[State], subset: Option<&Subset>) -> Candidates {
        let row = |state: &State| match state {
            Asleep => loaded(Load { is_asleep: true, ..Load::default() }),
            New(prompts) | Busy(prompts) => unscraped().with_requests(*prompts, 1000),
            Healthy | Open | HalfOpen => unscraped(),
        };
        let world = PickFixture::of(&states.iter().map(row).collect::<Vec<EndpointSpec>>());
        for (member, state) in world.view.members.iter().zip(states) {
            let breaker = &member.endpoint.state.breaker;
            match state {
                Open => breaker.record(BreakerEvent::Failure, world.now, 0),
                HalfOpen => {
                    let before = world.now.checked_sub(Duration::from_secs(1)).unwrap();
                    breaker.record(BreakerEvent::Failure, before, 0);
                }
                New(_) => breaker.begin_slow_start(world.now),
                Healthy | Asleep | Busy(_) => {}
            }
        }
        let mut candidates = Candidates::default();
        candidates.find(&world.view, subset, world.now, LOAD_AGE_MAX);
        candidates
    }

    #[track_caller]
    fn check_preferred(states: &[State], expected: &[u32]) {
        let found = find(states, None);
        let expected: Vec<_> = expected.iter().copied().map(Candidate).collect();
        assert_eq!(found.preferred(), expected);
        assert_eq!(found.preferred().len() + found.ejected().len(), states.len());
    }

    #[test]
    fn failing_and_sleeping_endpoints_are_ejected_while_there_are_others() {
        check_preferred(&[Healthy, Healthy], &[0, 1]);
        check_preferred(&[Healthy, Open, HalfOpen, Asleep], &[0, 2]);
        check_preferred(&[Open, Open], &[0, 1]);
        check_preferred(&[Open, Open, Asleep], &[0, 1]);
        check_preferred(&[Asleep, Asleep], &[0, 1]);
    }

    #[test]
    fn a_new_endpoint_is_skipped_while_its_backlog_is_the_largest() {
        check_preferred(&[Busy(2), Busy(1), New(1)], &[0, 1, 2]);
        check_preferred(&[Busy(2), Busy(1), New(2)], &[0, 1, 2]);
        check_preferred(&[Busy(2), Busy(1), New(3)], &[0, 1]);
        check_preferred(&[New(3), New(0)], &[0, 1]);
    }

    #[test]
    fn a_failing_endpoint_is_used_if_the_subset_has_no_other() {
        let subset = Subset::from_hint(["10.0.0.2"]);
        assert_eq!(find(&[Healthy, Open], Some(&subset)).preferred(), [Candidate(1)]);
    }

    #[track_caller]
    fn check(hint: &[&str], expected: &[u32]) {
        let mut view = PickFixture::of(&[unscraped(), unscraped(), unscraped()]).view;
        view.members[2].ready = false;
        let mut found = vec![Candidate(9)];
        candidates(&view, Some(&Subset::from_hint(hint.iter().copied())), &mut found);
        assert_eq!(found, expected.iter().copied().map(Candidate).collect::<Vec<_>>());
    }

    #[test]
    fn a_subset_names_endpoints_by_address_and_by_port_if_it_has_one() {
        check(&["10.0.0.1"], &[0]);
        check(&["10.0.0.2:9999", " 10.0.0.1:8000 "], &[0]);
        check(&["10.0.0.2:9999", "10.0.0.2"], &[1]);
        check(&["[::ffff:1]:8000"], &[]);
        check(&["::ffff:10.0.0.2", "10.0.0.2", "10.0.0.1"], &[0, 1]);
    }

    #[test]
    fn an_endpoint_that_is_not_ready_is_no_candidate_even_if_named() {
        check(&["10.0.0.3"], &[]);
    }

    #[test]
    fn an_empty_subset_has_no_candidates() {
        check(&[], &[]);
        check(&["nobody", "", "[", "::::"], &[]);
    }

    #[test]
    fn without_a_subset_every_ready_endpoint_is_a_candidate() {
        let mut found = Vec::new();
        candidates(&PickFixture::of(&[unscraped(), unscraped()]).view, None, &mut found);
        assert_eq!(found, [Candidate(0), Candidate(1)]);
    }

    #[test]
    fn ipv6_addresses_are_read_with_and_without_brackets() {
        let ip = "fd00::1".parse().unwrap();
        for (entry, port) in [("fd00::1", None), ("[fd00::1]", None), ("[fd00::1]:80", Some(80))] {
            assert_eq!(address(entry), Some((ip, port)), "{entry}");
        }
    }
}
