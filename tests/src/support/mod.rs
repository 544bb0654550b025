//! General test support: scenarios, the machine lock, ports, child processes, proxies, network namespaces and
//! the documented logins.

pub mod connect_proxy;
pub mod login_examples;
pub mod machine;
#[cfg(feature = "differential")]
pub mod masking_proxy;
pub mod namespace;
pub mod ports;
pub mod process;
pub mod scenario;
pub mod shaped_proxy;
