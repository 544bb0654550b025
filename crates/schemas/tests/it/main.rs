//! Tests the copier against in-memory registries, on a paused clock.

mod conflicts;
mod contexts;
mod copying;
mod faults;
mod modes;
mod repairs;
mod seeded;
mod support;
mod waves;
