//! The operator's tool: inspects running pickers, and generates load to measure them.

pub mod program;

pub mod operator;

pub mod check;

pub mod migrate;

pub mod bench;

pub mod usage;
