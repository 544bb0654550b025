//! Tests that Lockstep, the embedded broker and the harness work with different Kafka versions and clients.

pub(crate) mod compactions;
pub(crate) mod confluent_clients;
pub(crate) mod differential;
pub(crate) mod dropped_fetches;
pub(crate) mod embedded_broker;
pub(crate) mod harness;
pub(crate) mod kfake;
pub(crate) mod limited_sources;
pub(crate) mod masked_destinations;
pub(crate) mod masked_sources;
pub(crate) mod matrix;
pub(crate) mod old_brokers;
mod old_formats;
pub(crate) mod openapi_conformance;
mod roles;
