//! Downloads, starts and administers real Kafka clusters for the tests and for `xtask`.

#[cfg(feature = "witness")]
pub mod acls;
#[cfg(feature = "witness")]
pub mod admin;
#[cfg(feature = "node")]
pub mod apicurio;
pub mod archive;
pub mod artifacts;
#[cfg(feature = "witness")]
pub mod client;
pub mod cluster;
pub mod flink;
#[cfg(feature = "witness")]
pub mod groups;
pub mod hosted_logins;
pub mod kfake;
pub mod ledger_process;
#[cfg(feature = "node")]
pub mod oauth;
pub mod plugins;
#[cfg(feature = "secured")]
pub mod secured;
#[cfg(feature = "witness")]
pub mod tools;
pub mod zookeeper;
