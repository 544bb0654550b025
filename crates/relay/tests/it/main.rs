//! Runs real relays and hubs over an in-memory network, with TLS and a paused clock.

mod availability;
mod site;
mod trust;
