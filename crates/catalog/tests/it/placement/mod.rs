//! Tests of the placement planner.

mod affinity;
mod balancing;
mod distance;
mod fleet_model;
mod node_limits;
mod properties;
mod repair;
