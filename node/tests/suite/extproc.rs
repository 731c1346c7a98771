//! Tests of `epp` over real sockets: it must behave as gateways expect of llm-d-router.

mod gateway;
mod inside;
mod messages;
mod picker;
mod pools;
mod raw;

mod failing;
mod formats;
mod headers;
mod requests;
mod responses;
mod watching;

mod modes;
mod order;

mod refusals;
mod subsets;

mod bounds;
mod copies;
mod index;
mod memory;
mod turns;

mod drain;
mod tenants;
mod waiting;

mod admin;
mod certificate;
mod dashboard;
mod metrics_page;
mod metrics_reference;
mod secured;
