//! Bugs that can be injected on purpose. Each violates one invariant, which lets a test prove that
//! the checker detects it. Ids such as A2 refer to `crate::invariants::ALL`.

use std::{fmt, str::FromStr};

/// A bug in the replicas' environment or flags. The replicas' own code has no hooks for these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// A2: some requests are rejected although there are endpoints.
    SpuriousRejections,
    /// A3: some replies are lost.
    LostReplies,
    /// C1: a Raft entry is corrupted on its way to one replica's disk.
    CorruptEntry,
    /// C2: disks acknowledge fsync without persisting the data.
    LyingDisks,
    /// C3: the index limit is higher than the checker assumes.
    LargerIndex,
    /// C4: one replica keeps listing a model server that has left the pool.
    StaleList,
    /// C5: followers' proposals and all hints are lost.
    LostSightings,
    /// C6: quorum recovery starts only after hours.
    NoQuorumRecovery,
    /// C7: a rolling restart or scaling wipes every disk.
    LostDisks,
    /// C8: a partitioned leader restarts without peers.
    LoneLeader,
    /// F1: one replica does not know the urgent objective.
    UnknownObjective,
    /// F2: one tenant uses many fairness ids.
    ManyFairnessIds,
    /// F3: the configured capacity is higher than the checker assumes.
    LargerCapacity,
    /// F4: a partitioned replica restarts as a cluster of one.
    ForgottenPeers,
    /// F5: the configured capacity is lower than the checker assumes.
    SmallerCapacity,
    /// G1: a model server that should be unreachable still reports its load.
    StaleLoads,
    /// G2: a model server stays unreachable after the faults.
    UnreachableServer,
    /// J1: the configuration scores only cached prefixes.
    IgnoredLoads,
    /// J2: the gateway does not show the replicas the responses that fail.
    HiddenFailures,
    /// J3: a matched block counts eight times.
    LargerMatches,
    /// J4: a health check marks a server as not ready when any request fails there.
    EjectionByStatus,
    /// P1: some picks name an endpoint outside the pool.
    PicksOutsidePool,
    /// S2: a prompt is sent to another replica.
    Leak,
    /// S3: a replica's actors are killed.
    DeadActors,
}

impl InjectedBug {
    /// Every bug, with the id of the invariant that it violates.
    pub const ALL: [(&str, Self); 24] = [
        ("A2", Self::SpuriousRejections),
        ("A3", Self::LostReplies),
        ("C1", Self::CorruptEntry),
        ("C2", Self::LyingDisks),
        ("C3", Self::LargerIndex),
        ("C4", Self::StaleList),
        ("C5", Self::LostSightings),
        ("C6", Self::NoQuorumRecovery),
        ("C7", Self::LostDisks),
        ("C8", Self::LoneLeader),
        ("F1", Self::UnknownObjective),
        ("F2", Self::ManyFairnessIds),
        ("F3", Self::LargerCapacity),
        ("F4", Self::ForgottenPeers),
        ("F5", Self::SmallerCapacity),
        ("G1", Self::StaleLoads),
        ("G2", Self::UnreachableServer),
        ("J1", Self::IgnoredLoads),
        ("J2", Self::HiddenFailures),
        ("J3", Self::LargerMatches),
        ("J4", Self::EjectionByStatus),
        ("P1", Self::PicksOutsidePool),
        ("S2", Self::Leak),
        ("S3", Self::DeadActors),
    ];

    /// Whether the bug can only show in a run that tests routing.
    pub(crate) fn is_in_routing(self) -> bool {
        matches!(self, Self::IgnoredLoads | Self::HiddenFailures | Self::EjectionByStatus)
    }

    /// Whether the bug can only show in a run with flow control.
    pub(super) fn needs_flow_control(self) -> bool {
        matches!(
            self,
            Self::UnknownObjective
                | Self::ManyFairnessIds
                | Self::LargerCapacity
                | Self::ForgottenPeers
                | Self::SmallerCapacity
        )
    }
}

/// Parses the id of the violated invariant, in either case.
impl FromStr for InjectedBug {
    type Err = String;

    fn from_str(id: &str) -> Result<Self, String> {
        let row = Self::ALL.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(id));
        row.map(|(_, bug)| bug)
            .ok_or_else(|| format!("use one of {}", Self::ALL.map(|(id, _)| id).join(", ")))
    }
}

/// Prints the id of the violated invariant.
impl fmt::Display for InjectedBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::ALL.iter().find(|(_, bug)| bug == self).map_or("", |(id, _)| id))
    }
}
