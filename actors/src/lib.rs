//! The part of a node that mirrors: it runs the links and partitions that the catalog assigns to the node.
//! `node` and `sim` start it through [`supervisor::engine`] and read its state from
//! [`data_path::status::registry`]. The partitions and their records belong to [`data_path`].
//!
//! # Supervision tree
//!
//! A parent restarts a child that panics, after a backoff. The reconciler is not restarted. The guardian records
//! its failure, which stops the node.
//!
//! ```text
//! Guardian
//! └─ Reconciler                      follows the applied catalog
//!    ├─ node tasks                   catalog watch, partition release, lag recorder
//!    ├─ governors                    one for each source and each destination cluster
//!    └─ LinkSupervisor               one for each link; owns LinkClusters, Pipeline and SyncLocks
//!       ├─ link tasks                metadata refresh, availability check, syncs, auto-create, link operations, cuts
//!       ├─ set loops                 set-up, catch-up, landing and final stops
//!       └─ PartitionMirror           one for each partition that this node owns
//! ```
//!
//! Fetchers and appenders are not actors. The link's pipeline starts them on demand, and they report their end to
//! the partitions that use them. The caller of the engine runs the fleet membership beside this tree.
//!
//! Decisions are pure values, such as the partition's state machine, the append queue and the link's plan. Actors
//! and tasks carry them out. Record batches never travel through an actor's mailbox.
//!
//! # Folders
//!
//! A folder imports only from the folders below it. The test in `tests/tests/layers/` reads this table and
//! enforces the order. Test modules are exempt.
//!
//! | Folder | Job |
//! |---|---|
//! | `supervisor/` | Starts and stops everything below, as the catalog changes. |
//! | `lifecycle/` | Creates, extends and stops mirror topics, and checks commands beforehand. |
//! | `cuts/` | Stages a link's records, and computes the consistent cuts on which a failover lands. |
//! | `schemas/` | Runs the schema sync, and keeps its phases in the catalog. |
//! | `sync/` | Copies topic configs, committed offsets, ACLs and log starts. |
//! | `fleet/` | Sends heartbeats, renews the lease, and coordinates placement. |

// The simulation runs this crate, so randomness and time must be injected.
#![warn(clippy::disallowed_methods)]

pub mod cuts;
pub mod fleet;
pub mod lifecycle;
pub mod schemas;
pub mod supervisor;
pub mod sync;
