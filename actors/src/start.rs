//! Where a mirror begins (`mirror.start.offset.spec`): at the source's log start, at its end, or at a time.
//!
//! It is settled once, while the mirror is set up: each partition's first offset goes into the catalog as its prefix,
//! and whoever owns the partition fills up to there, whatever the link's key is by then. Partitions that the source
//! gets later have none, and begin at zero.

pub mod borrowed;
pub mod upstream;

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use catalog::{Action, MirrorKey, MirrorTopic, Prefix};
use kafka::fetch::{self, Position, TopicPartition};
use kafka::offsets::LogEnds;
use kafka::{Client, Connection, Error, PartitionMetadata, batch, offsets};

use crate::catalog_port::CatalogPort;
use crate::{leaders, namesake};

/// Of a link, and among a mirror topic's configs what it was when the mirror was made.
pub const KEY: &str = "mirror.start.offset.spec";

const EARLIEST: &str = "earliest";
const LATEST: &str = "latest";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    #[default]
    Earliest,
    /// At the last stable offset: a transaction that is open comes whole.
    Latest,
    /// At the first record that isn't older; where there is none, at the last stable offset.
    At { time_ms: i64 },
}

impl Start {
    /// # Errors
    /// What a value must be.
    pub fn parse(value: &str) -> Result<Self, String> {
        let value = value.trim();
        if value.eq_ignore_ascii_case(EARLIEST) {
            return Ok(Self::Earliest);
        }
        if value.eq_ignore_ascii_case(LATEST) {
            return Ok(Self::Latest);
        }
        time_ms(value).map(|time_ms| Self::At { time_ms }).ok_or_else(|| {
            format!("must be {EARLIEST}, {LATEST}, or a time such as 2026-01-31T09:30:00Z or 2026-01-31T09:30:00+02:00")
        })
    }

    /// Of a mirror, as it was made. Values were checked then.
    pub fn of(configs: &BTreeMap<String, String>) -> Self {
        configs.get(KEY).and_then(|value| Self::parse(value).ok()).unwrap_or_default()
    }

    /// The first offset to be mirrored of a partition; never one that the source has lost.
    ///
    /// # Errors
    /// Those of [`offsets::offset_at`].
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

impl fmt::Display for Start {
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

/// ISO 8601, from 1970 on: a day alone, or with a time, whose zone is UTC unless it says otherwise.
fn time_ms(value: &str) -> Option<i64> {
    let (day, time) = value.split_once(['T', 't', ' ']).unwrap_or((value, "00:00:00"));
    let zone = time.rfind(['+', '-']);
    let (time, ahead_ms) = match zone {
        Some(at) => (&time[..at], zone_ms(&time[at..])?),
        None => (time.strip_suffix(['Z', 'z']).unwrap_or(time), 0),
    };
    // Seconds may be left out.
    let seconds = if time.len() == "09:30".len() { ":00" } else { "" };
    let time = humantime::parse_rfc3339(&format!("{day}T{time}{seconds}Z")).ok()?;
    let since_1970 = SystemTime::duration_since(&time, UNIX_EPOCH).ok()?;
    let time_ms = i64::try_from(since_1970.as_millis()).ok()? - ahead_ms;
    (time_ms >= 0).then_some(time_ms)
}

/// `+02:00`, `+0200` or `+02`.
fn zone_ms(zone: &str) -> Option<i64> {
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

/// Why a mirror's beginning isn't settled yet, in words.
pub type NotYet = String;

/// How the mirror's topic is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    AsItIs,
    /// Able to be cut, though its source is only compacted ([`borrowed`]).
    Borrowing,
}

/// Puts into the catalog where each partition of a new mirror begins, unless it is there already. Nothing of the
/// mirror runs before that.
///
/// # Errors
/// [`NotYet`]: to be tried again.
pub async fn settle(
    source: &Client,
    catalog: &dyn CatalogPort,
    key: &MirrorKey,
    mirror: &MirrorTopic,
) -> Result<Way, NotYet> {
    let start = Start::of(&mirror.configs);
    let is_empty = mirror.kept().is_none();
    let may_begin_with_a_hole = is_empty && is_compacted(&mirror.configs);
    if start == Start::Earliest && !may_begin_with_a_hole {
        return Ok(Way::AsItIs);
    }
    let Some(begins) = begins(source, catalog, key, mirror).await? else { return Ok(Way::AsItIs) };
    let firsts = begins.values().map(|(_, first)| *first);
    // Without ids the policy of a topic that has failed is left alone: it might never get its own back.
    let borrows = is_empty
        && !is_cut(&mirror.configs)
        && !mirror.source_topic_id.is_none()
        && borrowed::is_worth_it(&catalog.applied().catalog, &key.link, firsts);
    let is_cut = borrows || is_cut(&mirror.configs);
    // Or a person has raised the limit since.
    let was_to_borrow = begins.values().any(|(known, _)| known.prefix.is_some_and(|prefix| !prefix.settled));
    if start == Start::Earliest && !is_cut && !was_to_borrow {
        return Ok(Way::AsItIs);
    }
    // All of them before the first is settled: whoever goes on from here comes to the same.
    for (index, (known, log_start)) in begins.iter().filter(|(_, (known, _))| known.prefix.is_none()) {
        tracing::info!(topic = %key.topic, partition = index, log_start, "the mirror begins at {start}");
        let (mirror, partition) = (key.clone(), *index as u32);
        let (assignment_epoch, log_start) = (known.assignment_epoch, *log_start);
        submit(catalog, Action::SetPrefix { mirror, partition, assignment_epoch, log_start }).await?;
    }
    for (index, (known, log_start)) in begins {
        // There is nothing to cut, or nobody may.
        if !known.prefix.is_some_and(|prefix| prefix.settled) && (log_start == 0 || !is_cut) {
            let (mirror, partition) = (key.clone(), index as u32);
            submit(catalog, Action::SettlePrefix { mirror, partition, log_start }).await?;
        }
    }
    Ok(if borrows { Way::Borrowing } else { Way::AsItIs })
}

/// The first offset to be mirrored of each partition that doesn't simply begin where the source's log does. None when the
/// source has another topic of that name: its partitions fail for it as soon as they run.
async fn begins(
    source: &Client,
    catalog: &dyn CatalogPort,
    key: &MirrorKey,
    mirror: &MirrorTopic,
) -> Result<Option<BTreeMap<i32, (Known, i64)>>, NotYet> {
    let topic = &*mirror.source_topic;
    let metadata = source.metadata(Some(&[topic])).await.map_err(|error| format!("source: {error}"))?;
    let found = match metadata.topics.get(topic) {
        Some(Ok(found)) if mirror.source_topic_id.may_be(found.topic_id.as_bytes()) => found,
        Some(Ok(_)) => return Ok(None),
        Some(Err(code)) => return Err(format!("topic '{topic}' at the source: {code}")),
        None => return Err(format!("the source doesn't tell of topic '{topic}'")),
    };
    let theirs = || found.partitions.range(..partitions(mirror));
    let mut all = BTreeMap::new();
    for (index, _) in theirs() {
        all.insert(*index, known(catalog, key, *index)?);
    }
    let unknown = theirs().filter(|(index, _)| all[index].prefix.is_none());
    let logs = look(source, (topic, found.topic_id), unknown, &mirror.configs).await;
    let logs = logs.map_err(|error| format!("source: {error}"))?;
    if namesake::took_over(source, topic, mirror.source_topic_id)
        .await
        .map_err(|error| format!("source: {error}"))?
    {
        return Ok(None);
    }
    let (is_earliest, is_cut) = (Start::of(&mirror.configs) == Start::Earliest, is_cut(&mirror.configs));
    let first = |(index, known): (i32, Known)| {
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

/// A partition at the source, and what of it is to be mirrored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceLog {
    pub start_offset: i64,
    pub end_offset: i64,
    /// Offsets below it are filled.
    pub first_offset: i64,
}

/// These partitions of a source topic, as a mirror with such configs would begin in them.
///
/// # Errors
/// Those of [`offsets::log_ends`], [`Start::resolve`] and [`first_batch`].
pub async fn look<'a>(
    source: &Client,
    (topic, topic_id): (&str, uuid::Uuid),
    partitions: impl IntoIterator<Item = (&'a i32, &'a PartitionMetadata)>,
    configs: &BTreeMap<String, String>,
) -> Result<BTreeMap<i32, SourceLog>, Error> {
    let start = Start::of(configs);
    let skips_holes = start == Start::Earliest && is_compacted(configs);
    leaders::ask(source, topic, partitions, |connection, index, leader_epoch| async move {
        let ends = offsets::log_ends(&connection, topic, index, leader_epoch).await?;
        let first_offset = match skips_holes {
            true => first_batch(&connection, (topic, index), topic_id, ends).await?,
            false => start.resolve(&connection, (topic, index), leader_epoch, ends.start_offset).await?,
        };
        Ok(SourceLog { start_offset: ends.start_offset, end_offset: ends.high_watermark, first_offset })
    })
    .await
}

/// Where the first batch stands of a log that was compacted: it mostly begins with a hole, where its first records were.
/// What is to be cut off below that is filled much sooner than a gap.
///
/// # Errors
/// Any [`Error`] of a fetch.
pub async fn first_batch(
    connection: &Connection,
    (topic, index): (&str, i32),
    topic_id: uuid::Uuid,
    ends: LogEnds,
) -> Result<i64, Error> {
    if ends.start_offset >= ends.high_watermark {
        return Ok(ends.start_offset);
    }
    let partition = TopicPartition { topic: topic.into(), partition: index };
    let position = Position { topic_id, offset: ends.start_offset, leader_epoch: -1, bytes_max: None };
    // Brokers return the first batch whole, however little is asked for (KIP-74).
    let share = fetch::fetch_once(connection, &partition, position, 1).await?;
    if let Some(code) = share.error {
        return Err(Error::Broker { what: format!("Fetch of {topic}[{index}]"), code });
    }
    let first = batch::at_or_after(&share.records, ends.start_offset);
    // What isn't to be seen yet is no hole.
    Ok(first.map_or(ends.start_offset, |batch| batch.header.base_offset.max(ends.start_offset)))
}

async fn submit(catalog: &dyn CatalogPort, action: Action) -> Result<(), NotYet> {
    catalog.submit_until_taken(action).await.map(drop).map_err(|refusal| refusal.to_string())
}

/// What the catalog has of a partition by now.
struct Known {
    prefix: Option<Prefix>,
    assignment_epoch: u64,
}

fn known(catalog: &dyn CatalogPort, key: &MirrorKey, index: i32) -> Result<Known, NotYet> {
    let applied = catalog.applied();
    let partition = applied.catalog.mirror(key).and_then(|mirror| mirror.partitions.get(index as usize));
    let partition = partition.ok_or("the mirror is gone")?;
    let assignment = partition.assignment.as_ref();
    let assignment = assignment.ok_or_else(|| format!("partition {index} has no owner yet"))?;
    Ok(Known { prefix: partition.prefix, assignment_epoch: assignment.epoch })
}

/// Whether the log of a topic with these configs may be cut where it begins. One that is only compacted may not:
/// markers stand there.
pub fn is_cut(configs: &BTreeMap<String, String>) -> bool {
    configs.get("cleanup.policy").is_none_or(|policy| policy.contains("delete"))
}

pub fn is_compacted(configs: &BTreeMap<String, String>) -> bool {
    configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
}

fn partitions(mirror: &MirrorTopic) -> i32 {
    i32::try_from(mirror.partitions.len()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_a_word_or_a_time_of_any_zone() {
        const NINE: i64 = 1_769_850_000_000;
        let at = |time_ms| Ok(Start::At { time_ms });
        assert_eq!(Start::parse(" Earliest"), Ok(Start::Earliest));
        assert_eq!(Start::parse("latest"), Ok(Start::Latest));
        for same in [
            "2026-01-31T09:00:00Z",
            "2026-01-31T09:00:00",
            "2026-01-31 09:00",
            "2026-01-31T11:00:00.000+02:00",
            "2026-01-31T11:00+0200",
            "2026-01-31T01:00:00-08",
        ] {
            assert_eq!(Start::parse(same), at(NINE), "{same}");
        }
        assert_eq!(Start::parse("2026-01-31T09:00:00.250Z"), at(NINE + 250));
        assert_eq!(Start::parse("2026-01-31"), at(NINE - 9 * 3_600_000));
        assert_eq!(Start::At { time_ms: NINE }.to_string(), "2026-01-31T09:00:00.000Z");
    }

    #[test]
    fn what_is_no_start_is_told_what_would_be_one() {
        for wrong in [
            "",
            "newest",
            "17",
            "2026-13-01",
            "2026-01-31T09",
            "1969-12-31T00:00:00Z",
            "2026-01-31T09:00+1:2:3",
        ] {
            let told = Start::parse(wrong).expect_err(wrong);
            assert!(told.contains("must be earliest, latest, or a time such as"), "{told}");
        }
    }
}
