//! OW-2: once a recovered link is in the new fleet's catalog, no broker executes a write of the old fleet. The same
//! holds for a fleet that was set back to before a failover.
//!
//! Only a run with two fleets checks this. It reports each write when the broker executes it.

use std::collections::BTreeSet;

use broker::ApiKey;

#[derive(Default)]
pub struct OneFleetWrites {
    pub is_recovered: bool,
    /// The kinds of writes that the old fleet made while it could.
    seen: BTreeSet<i16>,
    pub violation: Option<String>,
}

impl OneFleetWrites {
    pub fn old_fleet_writes(&mut self, api: ApiKey) {
        if self.is_recovered {
            let why =
                format!("OW-2 is violated: a broker executed the old fleet's {api:?} after the recovery");
            self.violation.get_or_insert(why);
        } else {
            self.seen.insert(api as i16);
        }
    }

    pub fn has_seen(&self, api: ApiKey) -> bool {
        self.seen.contains(&(api as i16))
    }
}
