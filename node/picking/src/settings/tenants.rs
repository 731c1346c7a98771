//! How much of the pool each tenant may use, on all replicas together.

use std::{collections::BTreeMap, num::NonZeroU64};

/// The limits of all tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantSettings {
    /// By fairness id.
    pub listed: BTreeMap<String, TenantLimits>,
    /// Of each other tenant.
    pub default: TenantLimits,
}

/// The limits of one tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantLimits {
    pub requests: MeterLimits,
    pub tokens: MeterLimits,
}

/// Limits on requests, or on tokens; `None` for no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MeterLimits {
    pub per_minute: Option<NonZeroU64>,
    pub at_once: Option<NonZeroU64>,
}

impl TenantSettings {
    /// The limits of the tenant with this fairness id; `None` if it has none.
    pub fn of(&self, tenant: &str) -> Option<TenantLimits> {
        let limits = self.listed.get(tenant).copied().unwrap_or(self.default);
        (limits != TenantLimits::default()).then_some(limits)
    }
}
