//! How replicas are told where the others are, and how many.

use convoy_raft::peers::Address;
use convoy_simulation::{SimulatedNetwork, address};

use super::REPLICAS_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerListing {
    /// The addresses of those that there are, and their number.
    Addresses,
    /// The addresses of all that there may be, as a headless service would have them, and the number.
    AllAddresses,
    /// Names in which no replica recognises itself, and no number.
    HostNames,
}

impl PeerListing {
    /// The flags of a replica that is one of `count`.
    pub(super) fn flags(self, count: usize) -> Vec<String> {
        let (listed, written): (_, fn(u8) -> Address) = match self {
            Self::Addresses => (count, address),
            Self::AllAddresses => (REPLICAS_MAX, address),
            Self::HostNames => (count, host_name),
        };
        let peers: Vec<_> = numbers(listed).map(|number| written(number).to_string()).collect();
        let mut flags = vec![format!("--cluster-peers={}", peers.join(","))];
        flags.extend((self != Self::HostNames).then(|| format!("--cluster-size={count}")));
        flags.push("--cluster-insecure".to_owned());
        flags
    }
}

/// Gives every replica's address its host name.
pub(super) fn name_hosts(network: &SimulatedNetwork) {
    numbers(REPLICAS_MAX).for_each(|number| network.alias(host_name(number), address(number)));
}

fn numbers(count: usize) -> impl Iterator<Item = u8> {
    (0..=u8::MAX).take(count)
}

fn host_name(number: u8) -> Address {
    let name = format!("host-{number}.example:{}", address(number).port());
    name.parse().unwrap_or_else(|error| unreachable!("{name} is an address: {error}"))
}
