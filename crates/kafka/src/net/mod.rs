//! Runs connections to brokers: TCP, TLS, request pipelining, response buffers and the bounds check of
//! responses. The client and the request modules send everything through these connections.

pub mod bounds_check;
pub mod connection;
pub mod frame;
mod frame_pool;
pub(crate) mod produce_schema;
pub mod race;
pub mod tcp;
pub(crate) mod tls;
