//! Integration tests of the client against mock brokers and one real broker. Tests that count allocations are
//! in separate binaries.

mod api_versions;
mod error_codes;
mod gates;
mod mutes;
mod oauth;
mod panics;
mod parsers;
mod real_kafka_authorizer;
mod real_kafka_security;
mod relays;
mod request_order;
mod sasl_peers;
mod security;
mod sessions;
mod slow_networks;
mod support;
