//! The catalog: all state that a fleet replicates through Raft, as one pure value.
//!
//! - [`model`]: the stored clusters, links, mirror topics and assignments.
//! - [`fleet`]: members, certificate authorities, join tokens and handovers.
//! - [`command`]: the commands that change the catalog.
//! - [`Feature`]: the behaviours that need an upgraded fleet, and their command levels.
//! - [`apply`](Catalog::apply): applies a command. It is deterministic and never panics.
//! - [`placement`]: plans which node runs each mirror partition.
//! - [`events`]: the history of changes, with their causes and initiators.
//! - [`audit`]: the changes that callers of the API requested, and the attempts that the API refused.
//! - [`stop`]: promotion and failover.
//! - [`unfinished`]: the ACLs, configs and offsets that a stop still owes its topic.
//! - [`fail_back`], [`adoption`]: how a topic that already holds records becomes a mirror.
//! - [`writers`]: the nodes that may write to a mirror topic, and whether its stop needs a fence.
//! - [`fillers`]: the filler records that the destination's log cleaner has yet to remove.
//! - [`replaced_configs`]: the topic configs to restore once those fillers are gone.
//! - [`restored_offsets`]: the committed offsets that a restore has yet to put back.
//! - [`risks`]: what tasks have observed that weakens a link's protection.
//! - [`topic_checks`]: the last known partitions, replicas and config floors of a mirror topic.
//! - [`positions`]: the committed group offsets that count as Lockstep's own commits.
//! - [`ordering`]: the mirrors for which group offsets wait.
//! - [`cuts`]: the consistent cut on which a failover lands.
//! - [`schemas`]: the phases and findings of the schema sync.
//! - [`link_operation`] and [`write_blocks`]: operations on a whole link, and the ACLs of a cut-over.
//! - [`capabilities`]: what each Kafka cluster can do.
//! - [`relays`]: the relays through which nodes reach a source behind a firewall.
//! - [`secret_keys`]: the id of the key that encrypts stored secrets.
//! - [`voters`]: plans the Raft membership, one change at a time.
//! - [`persistent`]: the collections for everything that grows with the number of topics.
//! - [`codec`]: the versioned binary encoding, and the only user of bincode.
//!
//! The catalog never awaits, reads a clock, generates a random number or iterates over a hash map. Times and
//! new ids arrive inside commands, so equal logs produce equal catalogs (CT-1).

// The simulation runs this crate, so randomness and time must be injected.
#![warn(clippy::disallowed_methods)]

pub mod acls;
pub mod adoption;
pub mod apply;
pub mod audit;
pub mod capabilities;
pub mod codec;
pub mod command;
pub mod cuts;
pub mod events;
pub mod fail_back;
mod feature;
pub mod fill;
pub mod fillers;
pub mod fleet;
mod invariants;
pub mod link_operation;
pub mod manager;
pub mod model;
pub mod ordering;
pub mod persistent;
pub mod placement;
pub mod positions;
pub mod relays;
pub mod replaced_configs;
pub mod restored_offsets;
pub mod risks;
pub mod schemas;
pub mod secret_keys;
pub mod stop;
pub mod topic_checks;
pub mod unfinished;
pub mod voters;
pub mod write_blocks;
pub mod writers;

pub use capabilities::{Capabilities, Capability};
pub use command::{Action, Command, CommandError, Outcome};
pub use feature::Feature;
pub use fill::{Fill, FillIdentity};
pub use fillers::{Fillers, FirstCopy};
pub use fleet::{FleetId, Node, NodeState, PartitionKey};
pub use model::{
    Assignment, Catalog, Cluster, Divergence, EarlyDeletion, Failure, KeylessRecords, Link, LinkId,
    LostOffsets, MirrorError, MirrorKey, MirrorStatus, MirrorTopic, MissedDeletions, NodeId, Prefix,
    ProducerIdentity, TopicId, WatermarkSample,
};
pub use persistent::{PersistentMap, PersistentSet};
