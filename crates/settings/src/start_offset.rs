//! Parses `mirror.start.offset.spec`, which says where a mirror starts.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::link_keys::START_OFFSET;

const EARLIEST: &str = "earliest";
const LATEST: &str = "latest";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StartOffsetSpec {
    #[default]
    Earliest,
    /// Starts at the last stable offset, so that an open transaction is mirrored whole.
    Latest,
    /// Starts at the first record with this timestamp or a later one. If there is none, starts at the last
    /// stable offset.
    At { time_ms: i64 },
}

impl StartOffsetSpec {
    /// Parses `earliest`, `latest` or an ISO 8601 time.
    ///
    /// # Errors
    /// Returns a message that lists the valid forms.
    pub fn parse(value: &str) -> Result<Self, String> {
        let value = value.trim();
        if value.eq_ignore_ascii_case(EARLIEST) {
            return Ok(Self::Earliest);
        }
        if value.eq_ignore_ascii_case(LATEST) {
            return Ok(Self::Latest);
        }
        parse_time_ms(value).map(|time_ms| Self::At { time_ms }).ok_or_else(|| {
            format!(
                "must be {EARLIEST}, {LATEST}, or a time such as 2026-01-31T09:30:00Z or \
                 2026-01-31T09:30:00+02:00"
            )
        })
    }

    /// Returns the spec in a link's or a mirror's configs, or the default. A mirror's configs store the value
    /// that applied when the mirror was created.
    pub fn from_configs(configs: &BTreeMap<String, String>) -> Self {
        START_OFFSET.configured(configs).and_then(|value| Self::parse(value).ok()).unwrap_or_default()
    }
}

impl fmt::Display for StartOffsetSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Earliest => f.write_str(EARLIEST),
            Self::Latest => f.write_str(LATEST),
            Self::At { time_ms } => {
                let since_1970 = Duration::from_millis(u64::try_from(*time_ms).unwrap_or_default());
                write!(f, "{}", humantime::format_rfc3339_millis(UNIX_EPOCH + since_1970))
            }
        }
    }
}

/// Parses an ISO 8601 date, with an optional time, into milliseconds since 1970. The zone defaults to UTC.
/// Returns `None` for a time before 1970.
pub fn parse_time_ms(value: &str) -> Option<i64> {
    let (day, time) = value.split_once(['T', 't', ' ']).unwrap_or((value, "00:00:00"));
    let zone = time.rfind(['+', '-']);
    let (time, ahead_ms) = match zone {
        Some(at) => (&time[..at], parse_zone_ms(&time[at..])?),
        None => (time.strip_suffix(['Z', 'z']).unwrap_or(time), 0),
    };
    // Seconds may be left out.
    let seconds = if time.len() == "09:30".len() { ":00" } else { "" };
    let time = humantime::parse_rfc3339(&format!("{day}T{time}{seconds}Z")).ok()?;
    let since_1970 = SystemTime::duration_since(&time, UNIX_EPOCH).ok()?;
    let time_ms = i64::try_from(since_1970.as_millis()).ok()? - ahead_ms;
    (time_ms >= 0).then_some(time_ms)
}

/// Parses a zone offset of the form `+02:00`, `+0200` or `+02` into milliseconds.
fn parse_zone_ms(zone: &str) -> Option<i64> {
    const MINUTE_MS: i64 = 60_000;
    let (sign, digits) = zone.split_at(1);
    let digits = digits.replacen(':', "", 1);
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) || ![2, 4].contains(&digits.len()) {
        return None;
    }
    let (hours, minutes) = digits.split_at(2);
    let (hours, minutes): (i64, i64) = (hours.parse().ok()?, format!("0{minutes}").parse().ok()?);
    let ahead_ms = (hours * 60 + minutes) * MINUTE_MS;
    (hours <= 18 && minutes < 60).then_some(if sign == "-" { -ahead_ms } else { ahead_ms })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spec_is_a_keyword_or_a_time_in_any_zone() {
        const NINE: i64 = 1_769_850_000_000;
        let at = |time_ms| Ok(StartOffsetSpec::At { time_ms });
        assert_eq!(StartOffsetSpec::parse(" Earliest"), Ok(StartOffsetSpec::Earliest));
        assert_eq!(StartOffsetSpec::parse("latest"), Ok(StartOffsetSpec::Latest));
        for same in [
            "2026-01-31T09:00:00Z",
            "2026-01-31T09:00:00",
            "2026-01-31 09:00",
            "2026-01-31T11:00:00.000+02:00",
            "2026-01-31T11:00+0200",
            "2026-01-31T01:00:00-08",
        ] {
            assert_eq!(StartOffsetSpec::parse(same), at(NINE), "{same}");
        }
        assert_eq!(StartOffsetSpec::parse("2026-01-31T09:00:00.250Z"), at(NINE + 250));
        assert_eq!(StartOffsetSpec::parse("2026-01-31"), at(NINE - 9 * 3_600_000));
        assert_eq!(StartOffsetSpec::At { time_ms: NINE }.to_string(), "2026-01-31T09:00:00.000Z");
    }

    #[test]
    fn the_error_for_an_invalid_spec_lists_the_valid_forms() {
        for wrong in [
            "",
            "newest",
            "17",
            "2026-13-01",
            "2026-01-31T09",
            "1969-12-31T00:00:00Z",
            "2026-01-31T09:00+1:2:3",
        ] {
            let message = StartOffsetSpec::parse(wrong).expect_err(wrong);
            assert!(message.contains("must be earliest, latest, or a time such as"), "{message}");
        }
    }
}
