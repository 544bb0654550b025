//! Certificates and keys: the fleet's certificate authority, each node's identity files, and the node names
//! and validity periods in certificates. The TLS layer and the join protocol use them.

pub mod authority;
pub mod identity;
pub(crate) mod names;
pub mod validity;
