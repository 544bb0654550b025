//! The catalog: all state that a fleet replicates through Raft, as one pure value.
//!
//! - [`model`]: the stored clusters, links, mirror topics and assignments. The root re-exports its modules.
//! - [`command`]: the commands that change the catalog.
//! - [`Feature`]: the behaviours that need an upgraded fleet, and their command levels.
//! - [`apply`](Catalog::apply): applies a command. It is deterministic and never panics.
//! - [`routes`]: says how the links connect the clusters.
//! - [`placement`]: plans which node runs each mirror partition.
//! - [`voters`]: plans the Raft membership, one change at a time.
//! - [`recovery`]: the record from which a new fleet rebuilds a link.
//! - `migrate`: works out, once, what older releases did not store.
//! - [`codec`]: the versioned binary encoding, and the only user of bincode.
//!
//! The catalog never awaits, reads a clock, generates a random number or iterates over a hash map. Times and
//! new ids arrive inside commands, so equal logs produce equal catalogs (CT-1).

// The simulation runs this crate, so randomness and time must be injected.
#![warn(clippy::disallowed_methods)]

pub mod apply;
pub mod codec;
pub mod command;
mod migrate;
pub mod model;
pub mod placement;
pub mod recovery;
pub mod routes;

pub use capabilities::{Capabilities, Capability};
pub use command::{Action, Command, CommandError, Feature, Outcome};
pub use fill::{Fill, FillIdentity};
pub use fillers::{Fillers, FirstCopy};
pub use fleet::{FleetId, Node, NodeState, PartitionKey};
pub use model::{
    Assignment, Catalog, Cluster, Divergence, EarlyDeletion, Failure, KeylessRecords, Link, LinkId,
    LostOffsets, MirrorError, MirrorKey, MirrorStatus, MirrorTopic, MissedDeletions, NodeId, Prefix,
    ProducerIdentity, TopicId, WatermarkSample,
};
pub use model::{
    abandoned, access, acls, adoption, audit, capabilities, cuts, defaults, delay, deleted_topics, events,
    failback, fill, fillers, fleet, following, guests, hiding, history_skip, homes, latest, link_operation,
    manager, milestones, ordering, own_readers, ownership, persistent, positions, preparation, read_only,
    relays, replaced_configs, rescue, restored_offsets, revocations, risks, schema_scope, schemas,
    secret_keys, share_groups, single_replica, stop, stop_offsets, topic_checks, transactions, unfinished,
    upgrade, whereabouts, write_blocks, writers,
};
pub use persistent::{PersistentMap, PersistentSet};
pub use placement::voters;
