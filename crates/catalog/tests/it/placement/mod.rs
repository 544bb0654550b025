//! Tests of the placement planner.

mod balancing;
mod fleet_model;
mod properties;
mod repair;
