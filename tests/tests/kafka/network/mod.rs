//! Slow networks, load balancers, racks and the memory bound of a node.

mod follower_fetching;
mod idle_connections;
mod memory_bound;
mod slow_link;
