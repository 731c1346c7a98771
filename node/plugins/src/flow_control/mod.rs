//! Flow control: who waits when the pool is full.

use convoy_picking::registry::{Build, PluginType};

pub(super) const PLUGINS: &[PluginType] = &[
    ("global-strict-fairness-policy", Build::Plain(policies::global_strict)),
    ("round-robin-fairness-policy", Build::Plain(policies::round_robin)),
    ("program-aware-fairness", Build::Read(policies::program_aware)),
    ("fcfs-ordering-policy", Build::Plain(policies::first_come)),
    ("edf-ordering-policy", Build::Plain(policies::earliest_deadline)),
    ("slo-deadline-ordering-policy", Build::Plain(policies::client_deadline)),
    ("shortest-prompt-ordering-policy", Build::Plain(policies::shortest_prompt)),
    ("static-usage-limit-policy", Build::Read(policies::static_limit)),
    ("priority-holdback-policy", Build::Read(policies::holdback)),
    ("soft-reflective-ceiling-policy", Build::Plain(policies::reflective)),
    ("strict-band-selection-policy", Build::BuiltIn("the highest priority is always served first")),
    ("sheddable-eviction-filter", Build::BuiltIn("only requests of priorities below 0 are ended")),
    (
        "priority-then-time-eviction-order-policy",
        Build::BuiltIn("the lowest priority ends first, and the youngest of those"),
    ),
];

mod policies;
