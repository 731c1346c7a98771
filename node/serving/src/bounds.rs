//! Bounds on what connections and streams may hold, over the whole process.

use std::sync::{
    Arc,
    atomic::{AtomicU32, AtomicU64, Ordering},
};

use convoy_http2::budget::Budget;
use prometheus_client::registry::Registry;

/// The bounds. Holds: no field is 0, and `body_bytes_max <= bodies_bytes_max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    pub connections_max: u32,
    /// Partial messages, and answers that gateways have not read.
    pub transit_bytes_max: u64,
    pub streams_max: u32,
    pub body_bytes_max: u64,
    /// Bodies of all streams together.
    pub bodies_bytes_max: u64,
}

/// What is held, and the bounds on it.
#[derive(Debug)]
pub struct Bounds {
    limits: ConnectionLimits,
    connections: Arc<AtomicU32>,
    transit: Budget,
    streams: AtomicU32,
    bodies_bytes: AtomicU64,
}

/// Permission for one connection. Dropping it makes room for another.
#[derive(Debug)]
pub struct ConnectionPermit(Arc<AtomicU32>);

impl Bounds {
    pub fn new(limits: ConnectionLimits) -> Self {
        Self {
            transit: Budget::new(limits.transit_bytes_max),
            limits,
            connections: Arc::default(),
            streams: AtomicU32::new(0),
            bodies_bytes: AtomicU64::new(0),
        }
    }

    /// Registers the metrics that no one else registers.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Bytes of partly received messages, and of answers that gateways have not read";
        self.transit.register(registry, "convoy_transit_bytes", help);
    }

    pub fn limits(&self) -> ConnectionLimits {
        self.limits
    }

    /// The budget for messages and answers in transit.
    pub fn transit(&self) -> &Budget {
        &self.transit
    }

    /// A permit for one more connection; `None` at the bound.
    pub fn connect(&self) -> Option<ConnectionPermit> {
        let permit = ConnectionPermit(Arc::clone(&self.connections));
        let before = self.connections.fetch_add(1, Ordering::Relaxed);
        (before < self.limits.connections_max).then_some(permit)
    }

    /// Whether three quarters of the connections are taken, so that idle ones should be closed.
    pub(crate) fn connections_are_scarce(&self) -> bool {
        let scarce = self.limits.connections_max - self.limits.connections_max / 4;
        scarce <= self.connections.load(Ordering::Relaxed)
    }

    /// Counts a stream until [`Self::stream_closed`]; false, without counting it, at the bound.
    pub(crate) fn admit_stream(&self) -> bool {
        let has_room = self.streams.fetch_add(1, Ordering::Relaxed) < self.limits.streams_max;
        if !has_room {
            self.stream_closed();
        }
        has_room
    }

    /// Connections that are open.
    pub fn connections(&self) -> u32 {
        self.connections.load(Ordering::Relaxed)
    }

    /// Bytes of the bodies of all streams.
    pub fn bodies_bytes(&self) -> u64 {
        self.bodies_bytes.load(Ordering::Relaxed)
    }

    /// Streams that were admitted and are open.
    pub fn streams(&self) -> u32 {
        self.streams.load(Ordering::Relaxed)
    }

    pub(crate) fn stream_closed(&self) {
        self.streams.fetch_sub(1, Ordering::Relaxed);
    }

    /// Changes what one stream holds from `before` to `after` bytes; false if all streams together
    /// now hold too much.
    pub fn held(&self, before: usize, after: usize) -> bool {
        if after < before {
            self.bodies_bytes.fetch_sub((before - after) as u64, Ordering::Relaxed);
            return true;
        }
        let grown = (after - before) as u64;
        self.bodies_bytes.fetch_add(grown, Ordering::Relaxed) + grown
            <= self.limits.bodies_bytes_max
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

    fn bounds() -> Bounds {
        Bounds::new(ConnectionLimits {
            connections_max: 2,
            transit_bytes_max: 1,
            streams_max: 1,
            body_bytes_max: 1,
            bodies_bytes_max: 1,
        })
    }

    #[test]
    fn a_refused_connection_takes_no_permit() {
        let bounds = bounds();
        let (first, second) = (bounds.connect(), bounds.connect());
        assert!(first.is_some() && second.is_some());
        assert!(bounds.connect().is_none() && bounds.connect().is_none());
        drop(first);
        assert!(bounds.connect().is_some());
    }

    #[test]
    fn a_refused_stream_takes_no_room() {
        let bounds = bounds();
        assert_eq!([(); 3].map(|()| bounds.admit_stream()), [true, false, false]);
        assert_eq!(bounds.streams(), 1);
        bounds.stream_closed();
        assert!(bounds.admit_stream());
    }

    #[test]
    fn connections_are_scarce_when_three_quarters_are_taken() {
        let limits = ConnectionLimits { connections_max: 5, ..bounds().limits() };
        let bounds = Bounds::new(limits);
        let mut permits = Vec::new();
        let scarce = [(); 5].map(|()| {
            permits.push(bounds.connect());
            bounds.connections_are_scarce()
        });
        assert_eq!(scarce, [false, false, false, true, true]);
    }
}
