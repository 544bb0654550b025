//! Tests of the in-memory cluster through the Kafka protocol.

mod acls;
mod admin;
mod coordinator_logs;
mod cut_off;
mod frames;
mod markers;
mod product_client;
mod product_versions;
mod profiles;
mod sessions;
mod support;
mod transactions;
mod traps;
