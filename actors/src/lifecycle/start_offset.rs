//! Resolves where a mirror starts (`mirror.start.offset.spec`): at the source's log start, at its log end, or
//! at a timestamp.
//!
//! The start is resolved once, during the mirror's set-up. Each partition's first offset is stored in the
//! catalog as its prefix. The partition's owner fills the log up to that offset, even if the link's config
//! changes later. Partitions that the source gains later have no prefix and start at offset 0.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use catalog::{Action, MirrorKey, MirrorTopic, Prefix};
use kafka::api::fetch::{self, FetchPosition, TopicPartition};
use kafka::api::offsets;
use kafka::api::offsets::LogEnds;
use kafka::record::batch;
use kafka::{Client, Connection, Error, PartitionMetadata};

use crate::clusters::temporary_cleanup_policy;
use crate::clusters::{partition_leaders, topic_id};
use crate::config::link_keys::START_OFFSET;
use crate::config::topic::{can_trim, is_compacted};
use crate::support::catalog_port::CatalogPort;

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

    /// Returns the first offset of a partition to mirror. The result is never below `log_start`.
    ///
    /// # Errors
    /// Returns the errors of [`offsets::offset_at`].
    pub async fn resolve(
        self,
        connection: &Connection,
        (topic, partition): (&str, i32),
        leader_epoch: i32,
        log_start: i64,
    ) -> Result<i64, Error> {
        let found = match self {
            Self::Earliest => Some(log_start),
            Self::Latest => None,
            Self::At { time_ms } => {
                offsets::offset_at(connection, topic, partition, leader_epoch, time_ms).await?
            }
        };
        let offset = match found {
            Some(offset) => offset,
            None => offsets::last_stable_offset(connection, topic, partition, leader_epoch).await?,
        };
        Ok(offset.max(log_start))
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
fn parse_time_ms(value: &str) -> Option<i64> {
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

/// The reason why a mirror's start offsets cannot be resolved yet.
pub type UnresolvedReason = String;

/// The cleanup policy with which the mirror's topic is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CleanupPolicyMode {
    FromSource,
    /// The topic temporarily has `compact,delete`, so that its prefix can be trimmed although its source is
    /// only compacted.
    TemporaryDelete,
}

/// Stores the start offset of each partition of a new mirror in the catalog, unless it is stored already. No
/// partition of the mirror runs before this succeeds.
///
/// # Errors
/// Returns the reason for a failed attempt. The caller retries.
pub async fn record_start_offsets(
    source: &Client,
    catalog: &dyn CatalogPort,
    key: &MirrorKey,
    mirror: &MirrorTopic,
) -> Result<CleanupPolicyMode, UnresolvedReason> {
    let start = StartOffsetSpec::from_configs(&mirror.configs);
    let is_empty = mirror.existing_topic().is_none();
    let may_start_with_gap = is_empty && is_compacted(&mirror.configs);
    if start == StartOffsetSpec::Earliest && !may_start_with_gap {
        return Ok(CleanupPolicyMode::FromSource);
    }
    let Some(start_offsets) = resolve_start_offsets(source, catalog, key, mirror).await? else {
        return Ok(CleanupPolicyMode::FromSource);
    };
    let firsts = start_offsets.values().map(|(_, first)| *first);
    // Without topic ids, the config sync does not touch a failed mirror's topic, so the topic might never get
    // its own policy back.
    let uses_temporary_policy = is_empty
        && !can_trim(&mirror.configs)
        && !mirror.source_topic_id.is_none()
        && temporary_cleanup_policy::should_use(&catalog.applied().catalog, &key.link, firsts);
    let is_cut = uses_temporary_policy || can_trim(&mirror.configs);
    // An earlier attempt may have chosen the temporary policy before a user raised the marker limit.
    let has_unsettled_prefix =
        start_offsets.values().any(|(known, _)| known.prefix.is_some_and(|prefix| !prefix.settled));
    if start == StartOffsetSpec::Earliest && !is_cut && !has_unsettled_prefix {
        return Ok(CleanupPolicyMode::FromSource);
    }
    // All prefixes are recorded before any is settled, so that a node that resumes from here makes the same
    // decision.
    for (index, (known, log_start)) in start_offsets.iter().filter(|(_, (known, _))| known.prefix.is_none()) {
        tracing::info!(topic = %key.topic, partition = index, log_start, "the mirror starts at {start}");
        let (mirror, partition) = (key.clone(), *index as u32);
        let (assignment_epoch, log_start) = (known.assignment_epoch, *log_start);
        submit(catalog, Action::SetPrefix { mirror, partition, assignment_epoch, log_start }).await?;
    }
    for (index, (known, log_start)) in start_offsets {
        // The prefix is settled at once if it is empty or the cleanup policy forbids a trim.
        if !known.prefix.is_some_and(|prefix| prefix.settled) && (log_start == 0 || !is_cut) {
            let (mirror, partition) = (key.clone(), index as u32);
            submit(catalog, Action::SettlePrefix { mirror, partition, log_start }).await?;
        }
    }
    Ok(if uses_temporary_policy { CleanupPolicyMode::TemporaryDelete } else { CleanupPolicyMode::FromSource })
}

/// Returns the first offset to mirror for each partition that does not simply start at the source's log
/// start.
///
/// Returns `None` if the source topic was recreated. The mirror's partitions then fail as soon as they run.
async fn resolve_start_offsets(
    source: &Client,
    catalog: &dyn CatalogPort,
    key: &MirrorKey,
    mirror: &MirrorTopic,
) -> Result<Option<BTreeMap<i32, (CatalogPartition, i64)>>, UnresolvedReason> {
    let topic = &*mirror.source_topic;
    let metadata = source.metadata(Some(&[topic])).await.map_err(|error| format!("source: {error}"))?;
    let found = match metadata.topics.get(topic) {
        Some(Ok(found)) if mirror.source_topic_id.may_match(found.topic_id.as_bytes()) => found,
        Some(Ok(_)) => return Ok(None),
        Some(Err(code)) => return Err(format!("topic '{topic}' at the source: {code}")),
        None => return Err(format!("the source returned no metadata for topic '{topic}'")),
    };
    let source_partitions = || found.partitions.range(..partitions(mirror));
    let mut all = BTreeMap::new();
    for (index, _) in source_partitions() {
        all.insert(*index, catalog_partition(catalog, key, *index)?);
    }
    let unknown = source_partitions().filter(|(index, _)| all[index].prefix.is_none());
    let logs = read_source_logs(source, (topic, found.topic_id), unknown, &mirror.configs).await;
    let logs = logs.map_err(|error| format!("source: {error}"))?;
    if topic_id::has_changed(source, topic, mirror.source_topic_id)
        .await
        .map_err(|error| format!("source: {error}"))?
    {
        return Ok(None);
    }
    let (is_earliest, is_cut) = (
        StartOffsetSpec::from_configs(&mirror.configs) == StartOffsetSpec::Earliest,
        can_trim(&mirror.configs),
    );
    let first = |(index, known): (i32, CatalogPartition)| {
        let first = match known.prefix {
            Some(prefix) => prefix.log_start,
            None => {
                let log = logs.get(&index)?;
                // The source's log start may move until the mirror runs.
                let plain = if is_cut { log.start_offset } else { 0 };
                Some(log.first_offset).filter(|first| !is_earliest || *first > plain)?
            }
        };
        Some((index, (known, first)))
    };
    Ok(Some(all.into_iter().filter_map(first).collect()))
}

/// The offset range of a source partition, and the offset at which its mirror starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceLog {
    pub start_offset: i64,
    pub end_offset: i64,
    /// The first offset to mirror. Lower offsets are filled.
    pub first_offset: i64,
}

/// Reads the offset range of each source partition and resolves where a mirror with `configs` would start.
///
/// # Errors
/// Returns the errors of [`offsets::log_ends`], [`StartOffsetSpec::resolve`] and [`first_batch_offset`].
pub async fn read_source_logs<'a>(
    source: &Client,
    (topic, topic_id): (&str, uuid::Uuid),
    partitions: impl IntoIterator<Item = (&'a i32, &'a PartitionMetadata)>,
    configs: &BTreeMap<String, String>,
) -> Result<BTreeMap<i32, SourceLog>, Error> {
    let start = StartOffsetSpec::from_configs(configs);
    let skips_leading_gap = start == StartOffsetSpec::Earliest && is_compacted(configs);
    partition_leaders::query_each(source, topic, partitions, |connection, index, leader_epoch| async move {
        let ends = offsets::log_ends(&connection, topic, index, leader_epoch).await?;
        let first_offset = match skips_leading_gap {
            true => first_batch_offset(&connection, (topic, index), topic_id, ends).await?,
            false => start.resolve(&connection, (topic, index), leader_epoch, ends.start_offset).await?,
        };
        Ok(SourceLog { start_offset: ends.start_offset, end_offset: ends.high_watermark, first_offset })
    })
    .await
}

/// Returns the offset of the first batch of a compacted log.
///
/// Such a log usually starts with a gap where its oldest records were. Treating that gap as a prefix, which
/// is filled and then trimmed, is much faster than filling it as a gap.
///
/// # Errors
/// Returns any [`Error`] of the fetch.
pub async fn first_batch_offset(
    connection: &Connection,
    (topic, index): (&str, i32),
    topic_id: uuid::Uuid,
    ends: LogEnds,
) -> Result<i64, Error> {
    if ends.start_offset >= ends.high_watermark {
        return Ok(ends.start_offset);
    }
    let partition = TopicPartition { topic: topic.into(), partition: index };
    let position = FetchPosition { topic_id, offset: ends.start_offset, leader_epoch: -1, bytes_max: None };
    // Brokers return the first batch whole, even if it exceeds the byte limit (KIP-74).
    let fetched = fetch::fetch_once(connection, &partition, position, 1).await?;
    if let Some(code) = fetched.error {
        return Err(Error::Broker { what: format!("Fetch of {topic}[{index}]"), code });
    }
    let first = batch::at_or_after(&fetched.records, ends.start_offset);
    // A batch that is not visible yet does not count as a gap.
    Ok(first.map_or(ends.start_offset, |batch| batch.header.base_offset.max(ends.start_offset)))
}

async fn submit(catalog: &dyn CatalogPort, action: Action) -> Result<(), UnresolvedReason> {
    catalog.submit_with_retry(action).await.map(drop).map_err(|refusal| refusal.to_string())
}

/// The current state of a partition in the catalog.
struct CatalogPartition {
    prefix: Option<Prefix>,
    assignment_epoch: u64,
}

fn catalog_partition(
    catalog: &dyn CatalogPort,
    key: &MirrorKey,
    index: i32,
) -> Result<CatalogPartition, UnresolvedReason> {
    let applied = catalog.applied();
    let partition = applied.catalog.mirror(key).and_then(|mirror| mirror.partitions.get(index as usize));
    let partition = partition.ok_or("the mirror was deleted")?;
    let assignment = partition.assignment.as_ref();
    let assignment = assignment.ok_or_else(|| format!("partition {index} has no owner yet"))?;
    Ok(CatalogPartition { prefix: partition.prefix, assignment_epoch: assignment.epoch })
}

fn partitions(mirror: &MirrorTopic) -> i32 {
    i32::try_from(mirror.partitions.len()).unwrap_or(i32::MAX)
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
