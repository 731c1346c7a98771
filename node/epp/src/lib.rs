//! The picker: every actor and every socket. ARCHITECTURE.md describes the modules in this order.

pub mod program;

pub mod replica;

pub mod command_line;

pub mod listening;

pub mod server;

pub mod bounds;

pub mod extproc;

pub mod tenants;

pub mod queue;

pub mod prefix;

pub mod pool;

pub mod scrape;

pub mod models;

pub mod gossip;

pub mod cluster;

pub mod links;

pub mod admin;

pub mod supervision;

pub mod health;

pub mod logging;

pub mod traces;

pub mod metrics;

pub mod watchdog;
