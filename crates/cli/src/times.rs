//! Formats the API's timestamps for people. Histories, such as the events, keep exact times.

use std::time::{Duration, SystemTime};

use api_model::text::counted;

/// Beyond this distance, a date says more than a number of days.
const RELATIVE_MAX: Duration = Duration::from_secs(30 * 86_400);
/// A time this close ahead counts as past, because the node's clock differs from this machine's.
const SKEW: Duration = Duration::from_secs(1);
const UNITS: [(u64, &str); 3] = [(86_400, "day"), (3_600, "hour"), (60, "minute")];

/// Returns `3 minutes ago`, `in 40 seconds`, or `at TIME` for a distant time.
pub fn when(timestamp: &str) -> String {
    relative(timestamp, SystemTime::now()).unwrap_or_else(|| format!("at {timestamp}"))
}

/// Returns `3 minutes ago (TIME)`, for a time that the operator may need to look up elsewhere.
pub fn with_age(timestamp: &str) -> String {
    relative(timestamp, SystemTime::now())
        .map_or_else(|| timestamp.to_owned(), |age| format!("{age} ({timestamp})"))
}

fn relative(timestamp: &str, now: SystemTime) -> Option<String> {
    match now.duration_since(humantime::parse_rfc3339(timestamp).ok()?) {
        Err(ahead) if ahead.duration() > SKEW => Some(format!("in {}", span(ahead.duration())?)),
        age => Some(format!("{} ago", span(age.unwrap_or_default())?)),
    }
}

fn span(time: Duration) -> Option<String> {
    let seconds = time.as_secs();
    let (size, unit) = UNITS.into_iter().find(|(size, _)| seconds >= 2 * size).unwrap_or((1, "second"));
    (time <= RELATIVE_MAX).then(|| counted(seconds / size, unit))
}

/// Parses a date with an optional time and zone, or a duration for that long ago, into milliseconds since 1970.
pub fn parse_ms(text: &str) -> Result<i64, String> {
    let ago = |duration| {
        let since_1970 =
            SystemTime::now().checked_sub(duration)?.duration_since(SystemTime::UNIX_EPOCH).ok()?;
        i64::try_from(since_1970.as_millis()).ok()
    };
    settings::start_offset::parse_time_ms(text.trim())
        .or_else(|| humantime::parse_duration(text).ok().and_then(ago))
        .ok_or_else(|| {
            "use a time such as 2027-01-04T09:10Z or 2027-01-04T10:10+01:00, or a duration such as 15min"
                .into()
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_near_time_is_relative() {
        let now = humantime::parse_rfc3339("2026-03-10T12:00:00Z").unwrap();
        for (timestamp, expected) in [
            ("2026-03-10T11:56:30.000Z", Some("3 minutes ago")),
            ("2026-03-10T11:58:01Z", Some("119 seconds ago")),
            ("2026-03-10T12:00:00.500Z", Some("0 seconds ago")),
            ("2026-03-10T14:00:00Z", Some("in 2 hours")),
            ("2026-03-07T12:00:00Z", Some("3 days ago")),
            ("2026-01-01T00:00:00Z", None),
            ("then", None),
        ] {
            assert_eq!(relative(timestamp, now).as_deref(), expected);
        }
    }
}
