//! Tests of the Raft group as the node uses it. They share one binary, so that openraft and redb code is
//! compiled only once.

mod address_book;
mod batches;
mod broken_disk;
mod commands;
mod directory;
mod elections;
mod forwarding;
mod load;
mod members;
mod older_format;
mod recovery;
mod replication;
mod restart;
mod stopping;
mod support;
mod upgrade;
