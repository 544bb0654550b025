//! Finds the records that a topic's brokers would refuse, so that a replay is refused before it writes.

use api_model::ReplayLimits;
use kafka::record::batch::HEADER_BYTES;

use crate::record::{Candidate, NO_TIMESTAMP};

/// An upper bound for a record's length, attributes, timestamp delta and offset delta.
pub const RECORD_OVERHEAD_BYTES: usize = 21;
/// Kafka's default for `max.message.bytes`.
const BATCH_BYTES_DEFAULT: i64 = 1_048_588;

/// Derives the limits from a topic's configs.
///
/// # Errors
/// Returns the reason and the fix if the topic can take no replay.
pub fn of<'a>(config: impl Fn(&str) -> Option<&'a str>, now_ms: i64) -> Result<ReplayLimits, String> {
    if config("message.timestamp.type") == Some("LogAppendTime") {
        return Err(
            "its brokers replace timestamps, so a repeated replay could not recognise its records; set \
             message.timestamp.type=CreateTime on the topic for the time of the replay"
                .into(),
        );
    }
    let lowest = |keys: &[&str]| {
        keys.iter().filter_map(|key| config(key)?.parse::<i64>().ok()).filter(|value| *value >= 0).min()
    };
    let ago =
        |keys: &[&str]| lowest(keys).map_or(NO_TIMESTAMP, |ms| now_ms.saturating_sub(ms).max(NO_TIMESTAMP));
    let has_policy =
        |name| config("cleanup.policy").unwrap_or("delete").split(',').any(|one| one.trim() == name);
    // Kafka 3 has this key beside the two that replace it.
    const DIFFERENCE: &str = "message.timestamp.difference.max.ms";
    let ahead_ms = lowest(&["message.timestamp.after.max.ms", DIFFERENCE]);
    Ok(ReplayLimits {
        compacted: has_policy("compact"),
        batch_bytes_max: lowest(&["max.message.bytes", "segment.bytes"]).unwrap_or(BATCH_BYTES_DEFAULT)
            as u64,
        timestamp_min_ms: ago(&["message.timestamp.before.max.ms", DIFFERENCE]),
        timestamp_max_ms: ahead_ms.map_or(i64::MAX, |ms| now_ms.saturating_add(ms)),
        retained_since_ms: if has_policy("delete") { ago(&["retention.ms"]) } else { NO_TIMESTAMP },
        tombstones_since_ms: if has_policy("compact") { ago(&["delete.retention.ms"]) } else { NO_TIMESTAMP },
    })
}

/// # Errors
/// Returns the reason and the fix if the brokers would refuse the record.
pub fn check(limits: &ReplayLimits, record: &Candidate) -> Result<(), String> {
    let bytes = HEADER_BYTES + RECORD_OVERHEAD_BYTES + record.body.len();
    if bytes as u64 > limits.batch_bytes_max {
        return Err(format!(
            "the record needs {bytes} bytes without compression, and the topic accepts {}; raise its \
             max.message.bytes, and its segment.bytes if that is lower",
            limits.batch_bytes_max
        ));
    }
    let (what, side) = match record.timestamp_ms {
        NO_TIMESTAMP => return Ok(()),
        ms if ms < limits.timestamp_min_ms => ("old", "before"),
        ms if ms > limits.timestamp_max_ms => ("far ahead", "after"),
        _ => return Ok(()),
    };
    Err(format!(
        "the record's timestamp is too {what} for the topic; raise its message.timestamp.{side}.max.ms, and its \
         message.timestamp.difference.max.ms if that is set"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(configs: &[(&str, &str)]) -> Result<ReplayLimits, String> {
        of(|key| configs.iter().find(|(name, _)| *name == key).map(|(_, value)| *value), 1_000)
    }

    #[test]
    fn a_record_that_brokers_would_refuse_names_the_config() {
        let limits = limits(&[
            ("max.message.bytes", "100"),
            ("message.timestamp.before.max.ms", "9223372036854775807"),
            ("message.timestamp.difference.max.ms", "500"),
            ("message.timestamp.after.max.ms", "10"),
        ]);
        let refusal = |timestamp_ms, bytes| {
            let record = Candidate { offset: 0, timestamp_ms, body: vec![0; bytes], unfit: None };
            check(limits.as_ref().expect("limits"), &record).err().unwrap_or_default()
        };
        assert_eq!([refusal(500, 18), refusal(1_010, 18), refusal(NO_TIMESTAMP, 18)], ["", "", ""]);
        assert!(refusal(500, 19).contains("max.message.bytes"));
        assert!(refusal(499, 1).contains("before.max.ms"));
        assert!(refusal(1_011, 1).contains("after.max.ms"));
    }

    #[test]
    fn each_cleanup_policy_has_its_own_horizon() {
        let horizons = |policy, retention| {
            let configs =
                [("cleanup.policy", policy), ("retention.ms", retention), ("delete.retention.ms", "200")];
            let found = limits(&configs).expect("limits");
            (found.compacted, found.retained_since_ms, found.tombstones_since_ms)
        };
        assert_eq!(horizons("delete", "100"), (false, 900, -1));
        assert_eq!(horizons("compact", "100"), (true, -1, 800));
        assert_eq!(horizons("delete, compact", "-1"), (true, -1, 800));
    }
}
