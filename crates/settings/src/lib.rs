//! The settings that the engine, the API and the command line all read.
//!
//! Each config key is declared once, with its type, range, default and help text. The engine reads values through
//! these declarations, requests are validated against them, and `docs/reference/configuration.md` is generated
//! from them.
//!
//! - [`key`] defines a declaration. [`link_keys`] and [`cluster_keys`] are the tables.
//! - [`other_keys`] lists the keys of other programs, which are aliases or have no effect.
//! - [`filters`], [`acl_filters`], [`principals`], [`start_offset`] and [`topic`] parse values.
//! - [`selection`] translates names and globs into link configs, and excludes the [`tool_topics`].
//! - [`validate`] checks the configs of a request or a file, and [`secrets`] hides their secrets.
//! - [`mod@file`] and [`pem`] read the files that flags name.

// The documentation of a public module may link to its private parts.
#![allow(rustdoc::private_intra_doc_links)]
// The simulation runs this crate, so randomness and time must be injected.
#![warn(clippy::disallowed_methods)]

pub mod acl_filters;
pub mod cluster_keys;
pub mod file;
pub mod filter_summary;
pub mod filters;
pub mod idle_syncs;
pub mod key;
pub mod link_keys;
pub mod name_regex;
pub mod other_keys;
pub mod pem;
pub mod principals;
pub mod secrets;
pub mod selection;
pub mod start_offset;
pub mod tool_topics;
pub mod topic;
pub mod validate;
