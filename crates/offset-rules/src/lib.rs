//! The rules by which committed group offsets follow a topic (ADR 9 and ADR 32). The crate does no I/O: `actors` reads the
//! clusters, asks it for the commits, and sends them. A *position* is a committed offset together with its metadata.
//!
//! Each module imports only from those below it. A test checks this.
//!
//! - `history` samples the positions of groups for a rescue, and finds the groups that jump.
//! - `share_records` keeps what the sync has learnt about share groups until the catalog has it.
//! - `late_start` finds the groups that need records from before a mirror's start.
//! - `arrivals` decides which group configs are copied, and spares those that never were copies.
//! - `repeats` counts the records that share groups receive again after a stop.
//! - `share` turns the progress of share groups into positions.
//! - `stray` finds other clients' commits in partitions in which the source's group has none.
//! - `config_route` keeps group configs from circling.
//! - `coverage` finds the offsets of selected groups that no link syncs.
//! - `kept_commits` finds the commits that a revert syncs back.
//! - `revert` undoes the commits that groups have made since a stop.
//! - `own_readers` keeps the offsets of the destination's own groups from returning to them.
//! - `reset` makes a group follow the source again.
//! - `late` brings a group forward after a promotion.
//! - `owed` decides whether a stop may still commit a stored offset.
//! - `restored` decides which offsets a restore keeps.
//! - `expiry` removes the copies of offsets that the source has lacked for a month.
//! - `removal` removes the copies of offsets that the source has deleted.
//! - `back` copies clients' commits on a mirror to its source topic.
//! - `follow` plans the commits of one group in a round or a stop.
//! - `ledger` tracks who committed a position.
//! - `moved` reports positions that were moved forward over another client's commit.
//! - `kept` words the remarks about positions that are not overwritten.
//! - `settings` reads the config keys.
//! - `plan` compares a position with its target.

// The simulation runs this crate, so randomness and time must be injected.
#![warn(clippy::disallowed_methods)]

pub mod arrivals;
pub mod back;
pub mod config_route;
pub mod coverage;
pub mod expiry;
pub mod follow;
pub mod history;
pub mod kept;
pub mod kept_commits;
pub mod late;
pub mod late_start;
pub mod ledger;
pub mod moved;
pub mod owed;
pub mod own_readers;
pub mod plan;
pub mod removal;
pub mod repeats;
pub mod reset;
pub mod restored;
pub mod revert;
pub mod settings;
pub mod share;
pub mod share_records;
pub mod stray;
