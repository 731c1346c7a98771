//! `destination-endpoint-served-verifier`: adds a response header with the endpoint that served, as
//! Envoy reports it, for conformance tests.

use convoy_picking::registry::{Plugin, PluginRole};

pub(crate) fn build() -> Plugin {
    PluginRole::ServedVerifier.into()
}
