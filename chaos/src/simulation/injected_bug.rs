//! Injected bugs: each breaks one promise, so that a test can see that its breach is found.

/// A bug in what surrounds the replicas, or in how they are started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// A2: some requests are refused though there are endpoints.
    Refusals,
    /// A3: some answers get lost.
    LostAnswers,
    /// C1: an entry is changed on its way to one replica's disk.
    CorruptEntry,
    /// C2: disks say that they have synced, and have not.
    LyingDisks,
    /// C3: replicas may hold more than they are told.
    LargerIndex,
    /// C4: one replica goes on listing a model server that has left.
    StaleList,
    /// C5: what followers tell the leader gets lost, and hints too.
    LostSightings,
    /// C6: replicas wait for hours before they form again.
    NeverForms,
    /// C7: a restart of all replicas costs each its disk, and so does a change of their number.
    LostDisks,
    /// C8: a leader that is cut off starts anew, without peers.
    LoneLeader,
    /// F1: a replica does not know what is urgent.
    UnknownObjective,
    /// F2: a tenant counts as many.
    ManyNames,
    /// F3: replicas believe that model servers have more room.
    LargerRoom,
    /// F4: a replica that is cut off starts anew, as the only one.
    ForgottenPeers,
    /// F5: replicas believe that model servers have less room.
    SmallerRoom,
    /// G1: a model server that is gone still reports its load.
    StaleLoads,
    /// G2: a model server never answers again.
    SilentServer,
    /// J3: a block counts as eight.
    LargerMatches,
    /// P1: some requests go elsewhere.
    Strangers,
    /// S2: a prompt is sent to another replica.
    Leak,
    /// S3: the actors of a replica end.
    DeadActors,
}

impl InjectedBug {
    /// Every bug, with the promise that it breaks.
    pub const ALL: [(&str, Self); 21] = [
        ("A2", Self::Refusals),
        ("A3", Self::LostAnswers),
        ("C1", Self::CorruptEntry),
        ("C2", Self::LyingDisks),
        ("C3", Self::LargerIndex),
        ("C4", Self::StaleList),
        ("C5", Self::LostSightings),
        ("C6", Self::NeverForms),
        ("C7", Self::LostDisks),
        ("C8", Self::LoneLeader),
        ("F1", Self::UnknownObjective),
        ("F2", Self::ManyNames),
        ("F3", Self::LargerRoom),
        ("F4", Self::ForgottenPeers),
        ("F5", Self::SmallerRoom),
        ("G1", Self::StaleLoads),
        ("G2", Self::SilentServer),
        ("J3", Self::LargerMatches),
        ("P1", Self::Strangers),
        ("S2", Self::Leak),
        ("S3", Self::DeadActors),
    ];

    /// The bug that breaks the promise `id`.
    pub fn of(id: &str) -> Option<Self> {
        Self::ALL.iter().find(|(known, _)| known.eq_ignore_ascii_case(id)).map(|(_, bug)| *bug)
    }

    /// Whether only histories with flow control can show it.
    pub(super) fn needs_flow_control(self) -> bool {
        matches!(
            self,
            Self::UnknownObjective
                | Self::ManyNames
                | Self::LargerRoom
                | Self::ForgottenPeers
                | Self::SmallerRoom
        )
    }
}
