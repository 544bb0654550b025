//! Tests of the transport between nodes. The test that counts allocations is a separate binary.

mod calls;
mod join;
mod panics;
mod stale_names;
mod support;
mod trust;
