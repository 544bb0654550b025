//! Tests of the placement planner.

mod affinity;
mod balancing;
mod fleet_model;
mod properties;
mod repair;
