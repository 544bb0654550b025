//! Tests that with `failover.consistency=ordered` no group skips work after a failover.

mod fixture;
mod held;
mod streams;
