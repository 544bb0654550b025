//! Everything that runs on a node: who mirrors what, where it stands, what stopped it.
//!
//! - [`supervisor::engine`]: starts and stops it all. [`fleet`]: this node among others: reports, leases, the
//!   coordinator. [`supervisor::reconciler`]: the applied catalog to link supervisors.
//! - [`supervisor::link`]: one link's supervisor; [`supervisor::plan`]: what it should start and stop, [`in_doubt`]: what it must
//!   wait out, [`supervisor::link::availability`]: whether its clusters answer, as values.
//! - [`partition`]: one mirror partition's life. [`pipeline::fetcher`], [`pipeline::filler`], [`pipeline::appender`], [`pipeline::append_queue`]: its
//!   bytes.
//! - [`throttle::pacer`]: when an appender may send. [`throttle::governor`]: what a destination has to spare.
//! - `leaders`: asks about a topic's partitions, `many` at once.
//! - [`lifecycle::create`]: makes a new mirror ready; [`lifecycle::start_offset`]: where it begins; [`lifecycle::add_partitions`]: follows added partitions;
//!   [`lifecycle::stop`]: ends it as a mirror. [`lifecycle::preflight`]: what would happen, before it is asked for.
//! - [`sync`]: what else follows the source. [`config`]: the config keys and their defaults.
//! - [`clusters::topic_configs`]: configs that a destination refuses or ignores.
//! - [`supervisor::link::idle_check`]: idle mirrors that others write to. [`supervisor::link::paused_lag`]: how far behind those are that rest.
//! - [`support::supervision`]: restarts tasks that panic.
//! - [`partition::error_policy`]: what to do next about every error. [`status::registry`]: what anyone may see.
//!
//! Decisions are pure values (`machine`, `lane`, `plan`, `verdict`); actors and tasks perform
//! them. Bytes never travel through mailboxes. Nothing here sees openraft.

// Simulation runs this crate: chance and time come through its seams.
#![warn(clippy::disallowed_methods)]

pub mod clusters;
pub mod config;
pub mod fleet;
pub mod lifecycle;
pub mod partition;
pub mod pipeline;
pub mod status;
pub mod supervisor;
pub mod support;
pub mod sync;
pub mod throttle;
