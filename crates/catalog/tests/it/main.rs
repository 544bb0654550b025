//! Tests of `apply` and of the placement and voter planners.

mod acls;
mod apply;
mod audit;
mod auto_create;
mod capabilities;
mod cuts;
mod events;
mod fail_back;
mod fillers;
mod fills;
mod fleet;
mod kerberos;
mod lifecycle;
mod link_operations;
mod links;
mod ordering;
mod placement;
mod positions;
mod recorded;
mod relays;
mod risks;
mod schemas;
mod secret_keys;
mod support;
mod voters;
mod writers;
