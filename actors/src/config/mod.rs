//! Declares the config keys of links, registered clusters and mirror topics.
//!
//! Each key is declared once, with its type, range, default and help text. The engine reads values through
//! these declarations. The API validates against them, and `docs/reference/configuration.md` is generated
//! from them.
//!
//! - [`key`] defines the declaration of a key, and reads a key's value from a set of configs.
//! - [`link_keys`] and [`cluster_keys`] are the tables.
//! - [`other_keys`] lists the keys of other programs, which are aliases or have no effect.
//! - [`link`] collects the settings that a link's data plane starts with.
//! - [`topic`] lists the topic configs that Lockstep syncs or holds, and compares their values.
//! - [`fill_rates`] estimates how long each value of `gap.fill` takes.
//! - `client` builds the Kafka client configs of a link.
//! - `timeouts` has the fixed durations that make a change of owner safe.

pub mod client;
pub mod cluster_keys;
pub mod fill_rates;
pub mod key;
pub mod link;
pub mod link_keys;
pub mod other_keys;
pub(crate) mod timeouts;
pub mod topic;
