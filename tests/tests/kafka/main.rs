//! Tests of the built binary against real Kafka. `cargo xtask test` runs several test modules at a time, each
//! in its own process. The tests start brokers, and those that call `Scenario::run` need the machine
//! exclusively.

mod auth;
mod compatibility;
mod data;
mod deployments;
mod docs;
mod fleet;
mod lifecycle;
mod network;
mod operations;
mod schemas;
mod smoke;
mod sync;
