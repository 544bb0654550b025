//! The client's side of Kerberos, through the GSS-API (RFC 2744) of the system's MIT library.
//!
//! The library is loaded at first use, so neither the build nor a node without Kerberos needs it. It reads
//! `krb5.conf`, resolves names and dials the KDC itself. This crate changes no setting of the process, so each
//! [`Credential`] can have its own principal.

mod context;
mod credential;
mod error;
mod library;

pub use context::Context;
pub use credential::{Credential, Source};
pub use error::{Error, ErrorKind};
