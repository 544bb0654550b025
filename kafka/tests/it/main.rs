//! The client against what brokers may send. What counts allocations is a binary of its own.

mod error_codes;
mod gates;
mod mutes;
mod panics;
mod parsers;
mod real_kafka_security;
mod request_order;
mod security;
mod support;
