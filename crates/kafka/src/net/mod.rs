//! Opens and runs connections to brokers: TCP, TLS, SASL, request pipelining, response buffers and the bounds
//! check of responses. The client and the request modules send everything through these connections.

pub(crate) mod aws;
pub(crate) mod blocking;
pub mod bounds_check;
pub mod connection;
pub mod dial;
pub mod frame;
mod frame_pool;
pub(crate) mod google;
pub mod http;
pub(crate) mod login_context;
pub(crate) mod machine;
pub mod oauth;
pub mod race;
pub(crate) mod sasl;
pub(crate) mod tls;
