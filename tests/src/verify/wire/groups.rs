//! Commits and fetches group offsets over an open connection to the coordinator. This is fast enough for
//! thousands of requests a second.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

use super::connection::{Api, Connection};
use super::cursor::{Cursor, put_string};

const OFFSET_COMMIT: Api = Api { name: "OffsetCommit", key: 8, version: 2 };
const OFFSET_FETCH: Api = Api { name: "OffsetFetch", key: 9, version: 1 };

const NO_GENERATION: i32 = -1;
const DEFAULT_RETENTION: i64 = -1;

/// Commits the same offset in partitions `0..partitions` for a group without members.
pub fn commit(
    connection: &mut Connection,
    group: &str,
    topic: &str,
    partitions: i32,
    offset: i64,
) -> Result<()> {
    let rows: Vec<_> = (0..partitions).map(|partition| (partition, offset, None)).collect();
    commit_with_metadata(connection, group, topic, &rows)
}

/// Commits `(partition, offset, metadata)` rows for a group without members.
pub fn commit_with_metadata(
    connection: &mut Connection,
    group: &str,
    topic: &str,
    rows: &[(i32, i64, Option<&str>)],
) -> Result<()> {
    let mut body = Vec::new();
    put_string(&mut body, Some(group));
    body.extend(NO_GENERATION.to_be_bytes());
    put_string(&mut body, Some("")); // member_id
    body.extend(DEFAULT_RETENTION.to_be_bytes());
    body.extend(1_i32.to_be_bytes());
    put_string(&mut body, Some(topic));
    body.extend(i32::try_from(rows.len())?.to_be_bytes());
    for (partition, offset, metadata) in rows {
        body.extend(partition.to_be_bytes());
        body.extend(offset.to_be_bytes());
        put_string(&mut body, *metadata);
    }
    let response = connection.call(OFFSET_COMMIT, &body)?;
    let answered = Cursor::new(&response).list(|topic| {
        topic.string()?;
        topic.list(|partition| Ok((partition.i32()?, partition.i16()?)))
    })?;
    for (partition, code) in answered.into_iter().flatten() {
        ensure!(code == 0, "OffsetCommit of {group} in {topic}[{partition}]: error {code}");
    }
    Ok(())
}

/// Returns a group's committed offsets in partitions `0..partitions`, with −1 where there is none.
pub fn committed_offsets(
    connection: &mut Connection,
    group: &str,
    topic: &str,
    partitions: i32,
) -> Result<BTreeMap<i32, i64>> {
    let found = committed_offsets_with_metadata(connection, group, topic, partitions)?;
    Ok(found.into_iter().map(|(partition, (offset, _))| (partition, offset)).collect())
}

/// Like `committed_offsets`, with the metadata of each commit.
pub fn committed_offsets_with_metadata(
    connection: &mut Connection,
    group: &str,
    topic: &str,
    partitions: i32,
) -> Result<BTreeMap<i32, (i64, String)>> {
    let mut body = Vec::new();
    put_string(&mut body, Some(group));
    body.extend(1_i32.to_be_bytes());
    put_string(&mut body, Some(topic));
    body.extend(partitions.to_be_bytes());
    (0..partitions).for_each(|partition| body.extend(partition.to_be_bytes()));
    let response = connection.call(OFFSET_FETCH, &body)?;
    let found = Cursor::new(&response).list(|topic| {
        topic.string()?;
        topic.list(|partition| {
            let (index, offset) = (partition.i32()?, partition.i64()?);
            let metadata = partition.string()?.unwrap_or_default();
            ensure!(partition.i16()? == 0, "OffsetFetch of {group}");
            Ok((index, (offset, metadata)))
        })
    })?;
    Ok(found.into_iter().flatten().collect())
}
