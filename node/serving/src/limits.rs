//! Process-wide limits on connections, streams and buffered bytes.
//!
//! With several pools, any pool may use the first half of the stream and body limits. Beyond that,
//! each is held to an equal part of the second half, so that one pool cannot starve the others.

use std::sync::{
    Arc,
    atomic::{AtomicU32, AtomicU64, Ordering},
};

use convoy_http2::budget::Budget;
use prometheus_client::registry::Registry;

/// Invariants: no field is 0, and `body_bytes_max <= bodies_bytes_max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    pub connections_max: u32,
    /// Limit on bytes in transit: partly received messages, and replies that gateways have not
    /// read.
    pub transit_bytes_max: u64,
    pub streams_max: u32,
    pub body_bytes_max: u64,
    /// Limit on the bodies of all streams together.
    pub bodies_bytes_max: u64,
}

/// Tracks resource usage against [`ConnectionLimits`].
#[derive(Debug)]
pub struct ResourceLimiter {
    limits: ConnectionLimits,
    connections: Arc<AtomicU32>,
    transit: Budget,
    streams: AtomicU32,
    bodies_bytes: AtomicU64,
    pools: AtomicU64,
}

/// One pool's resource usage, when there are several pools.
#[derive(Debug, Default)]
pub struct PoolShare {
    streams: AtomicU64,
    bodies_bytes: AtomicU64,
}

/// Permit for one connection, released on drop.
#[derive(Debug)]
pub struct ConnectionPermit(Arc<AtomicU32>);

impl ResourceLimiter {
    pub fn new(limits: ConnectionLimits) -> Self {
        Self {
            transit: Budget::new(limits.transit_bytes_max),
            limits,
            connections: Arc::default(),
            streams: AtomicU32::new(0),
            bodies_bytes: AtomicU64::new(0),
            pools: AtomicU64::new(1),
        }
    }

    /// Registers the gauge of bytes in transit.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Bytes of partly received messages, and of replies that gateways have not read";
        self.transit.register(registry, "convoy_transit_bytes", help);
    }

    pub fn limits(&self) -> ConnectionLimits {
        self.limits
    }

    /// The budget for messages and replies in transit.
    pub fn transit(&self) -> &Budget {
        &self.transit
    }

    /// Returns a permit for a new connection, or `None` at the limit.
    pub fn connect(&self) -> Option<ConnectionPermit> {
        let permit = ConnectionPermit(Arc::clone(&self.connections));
        let before = self.connections.fetch_add(1, Ordering::Relaxed);
        (before < self.limits.connections_max).then_some(permit)
    }

    /// Whether three quarters of the connection limit are in use, so idle ones should be closed.
    pub(crate) fn connections_are_scarce(&self) -> bool {
        self.connections() >= self.limits.connections_max - self.limits.connections_max / 4
    }

    /// Counts a stream until [`Self::stream_closed`]. At the limit it only returns false.
    pub(crate) fn admit_stream(&self, share: Option<&PoolShare>) -> bool {
        let all = self.streams.fetch_add(1, Ordering::Relaxed) + 1;
        let own = share.map(|share| share.streams.fetch_add(1, Ordering::Relaxed) + 1);
        let fits = self.fits(all.into(), own, self.limits.streams_max.into());
        if !fits {
            self.stream_closed(share);
        }
        fits
    }

    /// Sets the number of pools that share the limits.
    pub(crate) fn divide_among(&self, pools: usize) {
        self.pools.store(pools as u64, Ordering::Relaxed);
    }

    /// The limit on the bodies that one pool holds for lack of KV cache capacity. They wait for
    /// minutes, and must leave memory for the conversations that are running. So all pools together
    /// stay within the half of the memory that is not reserved.
    pub(crate) fn held_bytes_max(&self) -> u64 {
        let quarter = self.limits.bodies_bytes_max / 4;
        let pools = self.pools.load(Ordering::Relaxed).max(1);
        if self.bodies_bytes() <= quarter { quarter } else { quarter / pools }
    }

    /// Whether a total usage of `all` is allowed for a pool that itself uses `own`.
    fn fits(&self, all: u64, own: Option<u64>, max: u64) -> bool {
        let is_reserved = |own| {
            let pools = self.pools.load(Ordering::Relaxed);
            pools <= 1 || own <= (max / 2 / pools).max(1)
        };
        all <= max / 2 || (all <= max && own.is_none_or(is_reserved))
    }

    pub fn connections(&self) -> u32 {
        self.connections.load(Ordering::Relaxed)
    }

    /// Buffered body bytes of all streams.
    pub fn bodies_bytes(&self) -> u64 {
        self.bodies_bytes.load(Ordering::Relaxed)
    }

    /// Open streams that were admitted.
    pub fn streams(&self) -> u32 {
        self.streams.load(Ordering::Relaxed)
    }

    pub(crate) fn stream_closed(&self, share: Option<&PoolShare>) {
        if let Some(share) = share {
            share.streams.fetch_sub(1, Ordering::Relaxed);
        }
        self.streams.fetch_sub(1, Ordering::Relaxed);
    }

    /// Records that a stream's buffered bytes changed from `before` to `after`. Returns false if
    /// they grew beyond the limit for all streams.
    pub(crate) fn track_buffered(
        &self,
        share: Option<&PoolShare>,
        before: usize,
        after: usize,
    ) -> bool {
        // A negative difference wraps around, so adding it subtracts.
        let change = (after as u64).wrapping_sub(before as u64);
        let add =
            |bytes: &AtomicU64| bytes.fetch_add(change, Ordering::Relaxed).wrapping_add(change);
        let (all, own) = (add(&self.bodies_bytes), share.map(|share| add(&share.bodies_bytes)));
        after <= before || self.fits(all, own, self.limits.bodies_bytes_max)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: ConnectionLimits = ConnectionLimits {
        connections_max: 2,
        transit_bytes_max: 1,
        streams_max: 1,
        body_bytes_max: 1,
        bodies_bytes_max: 1,
    };

    #[test]
    fn a_rejected_connection_takes_no_permit() {
        let limiter = ResourceLimiter::new(LIMITS);
        let (first, second) = (limiter.connect(), limiter.connect());
        assert!(first.is_some() && second.is_some());
        assert!(limiter.connect().is_none() && limiter.connect().is_none());
        drop(first);
        assert!(limiter.connect().is_some());
    }

    #[test]
    fn a_rejected_stream_is_not_counted() {
        let limiter = ResourceLimiter::new(LIMITS);
        assert_eq!([(); 3].map(|()| limiter.admit_stream(None)), [true, false, false]);
        assert_eq!(limiter.streams(), 1);
        limiter.stream_closed(None);
        assert!(limiter.admit_stream(None));
    }

    #[test]
    fn connections_are_scarce_when_three_quarters_are_taken() {
        let limiter = ResourceLimiter::new(ConnectionLimits { connections_max: 5, ..LIMITS });
        let mut permits = Vec::new();
        let scarce = [(); 5].map(|()| {
            permits.push(limiter.connect());
            limiter.connections_are_scarce()
        });
        assert_eq!(scarce, [false, false, false, true, true]);
    }

    #[test]
    fn a_flooded_pool_leaves_the_others_their_shares() {
        let limits = ConnectionLimits { streams_max: 80, bodies_bytes_max: 800, ..LIMITS };
        let limiter = ResourceLimiter::new(limits);
        let pools: [PoolShare; 4] = Default::default();
        limiter.divide_among(pools.len());
        let streams =
            |pool| (0..100).map(|_| u32::from(limiter.admit_stream(Some(pool)))).sum::<u32>();
        assert_eq!(pools.each_ref().map(streams), [40, 10, 10, 10]);
        let [flooded, quiet, ..] = pools.each_ref().map(Some);
        let track = |pool, before, after| limiter.track_buffered(pool, before, after);
        assert!(track(flooded, 0, 400) && !track(flooded, 400, 401));
        assert!(track(quiet, 0, 100) && !track(quiet, 100, 101));
        assert!(track(flooded, 401, 0) && track(quiet, 101, 400), "released bytes are reused");
    }
}
