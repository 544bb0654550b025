//! Logs in to brokers with SASL, and fetches the tokens and cloud credentials that a login needs. A login
//! reaches the network, the clock and the node's token cache through [`dial::Dial`].

mod aws;
pub(crate) mod blocking;
pub mod dial;
mod google;
pub mod http;
mod kerberos;
pub(crate) mod login_context;
pub(crate) mod machine;
pub mod oauth;
pub(crate) mod sasl;
