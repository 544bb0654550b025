//! General test support: scenarios, the machine lock, ports, child processes and the documented logins.

pub mod login_examples;
pub mod machine;
#[cfg(feature = "differential")]
pub mod masking_proxy;
pub mod ports;
pub mod process;
pub mod scenario;
pub mod shaped_proxy;
