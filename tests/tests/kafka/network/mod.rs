//! Slow and split networks, load balancers, racks, relays and the memory bound of a node.

mod firewalled_source;
mod follower_fetching;
mod idle_connections;
mod memory_bound;
mod relayed_link;
mod slow_link;
mod split_regions;
