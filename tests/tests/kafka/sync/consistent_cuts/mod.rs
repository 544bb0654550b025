//! Tests that with `failover.consistency=transactional` a failover lands on a consistent cut.

mod application;
mod cut_permissions;
mod debezium;
mod disasters;
mod first_transaction;
mod flink;
mod interleaved;
mod left_out;
mod operator;
mod shared_input;
