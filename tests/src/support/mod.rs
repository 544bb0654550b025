//! General test support: scenarios, the machine lock, ports, child processes, proxies, network namespaces and
//! the documented logins.

#[cfg(feature = "node")]
pub mod browser;
pub mod connect_proxy;
pub mod login_examples;
pub mod machine;
#[cfg(feature = "differential")]
pub mod masking_proxy;
pub mod namespace;
pub mod places;
pub mod ports;
pub mod postgres;
pub mod process;
#[cfg(feature = "witness")]
pub mod prometheus;
pub mod python;
pub mod sandbox;
pub mod scenario;
pub mod shaped_proxy;
