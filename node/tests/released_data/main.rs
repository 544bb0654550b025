//! Opens a data directory of each release, and compares its contents with what that release said about them.
//!
//! Each archive in `recorded/` has a snapshot and a log. All but the first release's also have a stored secret and a
//! relay. `record` makes the archive of a new release. Never record an existing one again.

mod node;
mod record;

const RESPONSES: &str = "responses.json";
/// The recorded clusters had this address, at which no test listens.
const BROKERS_IP: &str = "127.0.0.77";
