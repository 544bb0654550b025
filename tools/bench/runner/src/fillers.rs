//! Waits until the destination's cleaner has removed the fillers of a first copy.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use serde_json::Value;

use super::mirror::{MirrorTask, RunningMirror};

/// The limit of a copy whose cleaning is measured. It is generous, because the copy must reach its last record.
pub const COPY_LIMIT: Duration = Duration::from_secs(60);
/// A mirror's status can lag behind its appends by a few heartbeats.
const REPORT_LIMIT: Duration = Duration::from_secs(10);
/// Eight times the cleaner's default backoff.
const CLEAN_LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(200);

/// Waits until the mirror has reported fillers and then reports none.
pub fn await_cleaning(mirror: &RunningMirror, task: &MirrorTask) -> Result<()> {
    let RunningMirror::Lockstep(node) = mirror else { bail!("only Lockstep writes fillers") };
    for (wanted, limit, failure) in
        [(true, REPORT_LIMIT, "the mirror has not reported fillers"), (false, CLEAN_LIMIT, "fillers remain")]
    {
        let deadline = Instant::now() + limit;
        while has_fillers(&node.mirror_json("destination", "link", &task.mirror_topic())?) != wanted {
            ensure!(Instant::now() < deadline, "{failure} after {limit:?}");
            std::thread::sleep(POLL);
        }
    }
    Ok(())
}

fn has_fillers(mirror: &Value) -> bool {
    mirror["uncleaned_fillers"].as_array().is_some_and(|ranges| !ranges.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_empty_or_absent_list_means_no_fillers() {
        let range = json!({ "partition": 0, "from_offset": 1, "to_offset": 9 });
        assert!(has_fillers(&json!({ "uncleaned_fillers": [range] })));
        assert!(!has_fillers(&json!({ "uncleaned_fillers": [] })));
        assert!(!has_fillers(&json!({})));
    }
}
