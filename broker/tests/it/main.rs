//! The embedded cluster, over the wire.

mod acls;
mod admin;
mod cut_off;
mod frames;
mod markers;
mod product_client;
mod sessions;
mod support;
mod transactions;
mod traps;
