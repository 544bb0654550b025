//! General test support: scenarios, the machine lock, ports and child processes.

pub mod machine;
pub mod ports;
pub mod process;
pub mod scenario;
