//! The rules by which ACLs follow a topic (ADR 10 and ADR 32). The crate does no I/O: `actors` reads the clusters, asks
//! it for the changes, and makes them.
//!
//! Each module imports only from those below it. A test checks this.
//!
//! - `upgrade` lists the users who keep the access that an older version has given them.
//! - `way_back` describes what a reverse link carries and what it leaves.
//! - `own_grants` names the destination's own grants on mirrors while the source cannot be read.
//! - `inventory` keeps the list of what a destination has of its own.
//! - `after_move` predicts how a stop changes each user's access, and whom the destination would refuse.
//! - `differences` describes the recorded result of that comparison, without the users whom an operator accepts.
//! - `stop` decides which ACLs a stop writes.
//! - `patterns` decides when a prefixed or wildcard write grant arrives or is withdrawn.
//! - `write_block` decides the steps of a write block.
//! - `denied_writes` finds the mirrors that a DENY leaves unwritable after their stop.
//! - `empty_topic` finds the new readers that an empty topic would admit as a mirror.
//! - `visibility` chooses the probes that show whether a list of topics or groups is complete.
//! - `deletion` divides a deletion into requests.
//! - `scope` decides which ACLs to request from the brokers.
//! - `link` plans one round of a whole link.
//! - `meaning` adapts a plan to what each ACL means at the destination.
//! - `revocations` decides whether a list that has lost many ACLs is wrong, and remembers them.
//! - `plan` decides what to create, delete and record.
//! - `readers` decides whom a mirror denies, because its source refuses them.
//! - `read_only` decides whom a read-only mirror denies.
//! - `moved_users` finds the users of the stopped topics, whom no revocation may lock out.
//! - `exported` finds the ACLs that left a former source with its clients.
//! - `own_groups` finds the destination's own groups that a copied grant opens.
//! - `own_topics` finds the destination's own topics, and the ACLs that must stay off them.
//! - `homes` finds the ACLs that must not travel on.
//! - `shortcuts` keeps a copy of a copy from bringing a revoked grant back.
//! - `strangers` finds the ACLs that cover a mirror for which they were not meant.
//! - `power` describes the ACLs that reach beyond a link's prefix.
//! - `findings` describes the differences in access that remain.
//! - `upstream` gives a copy of a copy the ACLs of its origin.
//! - `other_links` finds the ACLs that the fleet's other links have written.
//! - `mirrors` relates ACLs to the destination's mirror topics.
//! - `record` reads the ACL record in the catalog.
//! - `recovery_topics` keeps writers out of the recovery records.
//! - `staging` keeps readers out of the staging topics.
//! - `placeholder` closes a resource that has no other ACL.
//! - `deny_overlap` finds the ALLOW ACLs that must wait for a DENY.
//! - `settings` reads the config keys.
//! - `prefix` translates resource names between the clusters.
//! - `grants` says which topics an ACL applies to.
//! - `fixture` parses the ACL notation of the tests.

// The simulation runs this crate, so randomness and time must be injected.
#![warn(clippy::disallowed_methods)]

pub mod after_move;
pub mod deletion;
pub mod denied_writes;
pub mod deny_overlap;
pub mod differences;
pub mod empty_topic;
mod exported;
pub mod findings;
#[doc(hidden)]
pub mod fixture;
pub mod grants;
pub mod homes;
pub mod inventory;
pub mod link;
pub mod meaning;
pub mod mirrors;
pub mod moved_users;
pub mod other_links;
pub mod own_grants;
pub mod own_groups;
pub mod own_topics;
pub mod patterns;
pub mod placeholder;
pub mod plan;
mod power;
pub mod prefix;
pub mod read_only;
pub mod readers;
pub mod record;
pub mod recovery_topics;
pub mod revocations;
pub mod scope;
pub mod settings;
mod shortcuts;
pub mod staging;
pub mod stop;
mod strangers;
pub mod upgrade;
pub mod upstream;
pub mod visibility;
pub mod way_back;
pub mod write_block;
