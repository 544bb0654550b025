//! Exports the records that are about to be deleted. Every file is on disk before a function returns, no
//! file is overwritten, and only the user can read the files.

use std::fs::{DirBuilder, File};
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use api_model::{DivergentPartition, TopicDeletion};
use serde::Deserialize;
use serde_json::value::RawValue;
use tempfile::NamedTempFile;

use crate::client::{Client, ExportSide, LinkName, parse_text};
use crate::failure::Failure;
use crate::terminal::progress::{ProgressBar, Share};

/// The maximum number of different exports of one topic in a directory.
const VERSIONS_MAX: u32 = 999;
/// The part of a topic's name that fits into a file name together with a number.
const NUMBERED_NAME_MAX: usize = 245;

const BUFFER_BYTES: usize = 256 * 1024;

/// An [`api_model::DivergentRecords`] whose records stay the node's text, because a line only adds the topic to that.
#[derive(Deserialize)]
struct Page<'a> {
    #[serde(borrow)]
    records: Vec<&'a RawValue>,
    next_offset: i64,
}

#[derive(Deserialize)]
struct Position {
    offset: i64,
}

impl<'a> Page<'a> {
    /// Returns the fields and the closing brace of each record below the offset `end`.
    fn fields_below(&self, end: i64) -> Result<Vec<&'a str>, Failure> {
        let mut found = Vec::with_capacity(self.records.len());
        for record in self.records.iter().map(|record| record.get()) {
            if self.next_offset <= end || parse_text::<Position>(record)?.offset < end {
                let fields = record.strip_prefix('{').filter(|fields| !fields.contains('\n'));
                found.push(fields.ok_or_else(|| {
                    Failure::new("the node sent a record that is not a JSON object on one line")
                })?);
            }
        }
        Ok(found)
    }
}

pub struct RecordExport<'a> {
    pub client: &'a Client,
    pub link: &'a LinkName,
    pub side: ExportSide<'a>,
}

impl RecordExport<'_> {
    /// Writes all topics to one new file, which gets its name once it is complete. Returns the number of records.
    pub fn write_file(
        &self,
        topics: &[(String, Vec<DivergentPartition>)],
        path: &Path,
    ) -> Result<u64, Failure> {
        let failed = write_failure(path);
        // An existing file must refuse the export before its work.
        if path.symlink_metadata().is_ok() {
            return Err(failed(rustix::io::Errno::EXIST.into()));
        }
        let absolute = std::path::absolute(path).map_err(failed)?;
        let directory = absolute.parent().unwrap_or(&absolute);
        let file = NamedTempFile::with_suffix_in(".partial", directory).map_err(failed)?;
        let mut records = 0;
        for (topic, partitions) in topics {
            records += self.write_topic(topic, partitions, file.as_file(), path)?;
        }
        file.as_file().sync_all().map_err(failed)?;
        file.persist_noclobber(path).map_err(|refused| failed(refused.error))?;
        sync(directory).map_err(failed)?;
        Ok(records)
    }

    /// Writes a file for each topic, and returns the number of records. A file gets its name once it is complete.
    pub fn write_directory(&self, topics: &[TopicDeletion], directory: &Path) -> Result<u64, Failure> {
        let failed = write_failure(directory);
        let absolute = std::path::absolute(directory).map_err(failed)?;
        let created = absolute.ancestors().take_while(|path| !path.exists()).count();
        DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(failed)?;
        let (mut records, mut bar) = (0, ProgressBar::start());
        for (TopicDeletion { mirror_topic_name: topic, partitions, .. }, done) in topics.iter().zip(0..) {
            let share = Share { done, total: topics.len() as i64 };
            bar.show_or_log(Some(share), &format!("{done} of {} topics exported", share.total));
            let file = NamedTempFile::with_suffix_in(".partial", directory).map_err(failed)?;
            records += self.write_topic(topic, partitions, file.as_file(), directory)?;
            publish(file, directory, topic).map_err(failed)?;
        }
        // A new name survives a crash only after its directory has been synced.
        absolute.ancestors().take(created + 1).try_for_each(sync).map_err(failed)?;
        Ok(records)
    }

    fn write_topic(
        &self,
        topic: &str,
        partitions: &[DivergentPartition],
        file: &File,
        path: &Path,
    ) -> Result<u64, Failure> {
        let failed = write_failure(path);
        let (mut file, mut records) = (BufWriter::with_capacity(BUFFER_BYTES, file), 0);
        let start = format!(r#"{{"topic":{},"#, serde_json::Value::from(topic));
        let ranges = partitions
            .iter()
            .flat_map(|divergent| divergent.ranges().map(|range| (divergent.partition, range)));
        for (partition, range) in ranges {
            let mut next = range.start;
            while next < range.end {
                let text = self.client.divergent_records(self.link, self.side, topic, partition, next)?;
                let found: Page<'_> = parse_text(&text)?;
                if found.next_offset <= next {
                    return Err(Failure::new(format!(
                        "cannot export {topic}[{partition}]: the partition now ends at offset {next}; run the \
                         command again"
                    )));
                }
                for fields in found.fields_below(range.end)? {
                    let line = [start.as_str(), fields, "\n"];
                    line.iter().try_for_each(|part| file.write_all(part.as_bytes())).map_err(failed)?;
                    records += 1;
                }
                next = found.next_offset;
            }
        }
        file.flush().map_err(failed)?;
        Ok(records)
    }
}

fn write_failure(path: &Path) -> impl Fn(io::Error) -> Failure + Copy {
    move |error| Failure::new(format!("cannot write {}: {error}", path.display()))
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Names the file `TOPIC.jsonl`, or `TOPIC~2.jsonl` and so on if that file has other content.
fn publish(mut file: NamedTempFile, directory: &Path, topic: &str) -> io::Result<PathBuf> {
    if topic.contains('/') {
        return Err(io::Error::other(format!("'{topic}' is not a topic name")));
    }
    file.as_file().sync_all()?;
    for version in 1..=VERSIONS_MAX {
        let path = directory.join(match version {
            1 => format!("{topic}.jsonl"),
            _ => format!("{topic:.NUMBERED_NAME_MAX$}~{version}.jsonl"),
        });
        file = match file.persist_noclobber(&path) {
            Ok(_) => return Ok(path),
            Err(refused) if refused.error.kind() == ErrorKind::AlreadyExists => refused.file,
            Err(refused) => return Err(refused.error),
        };
        if has_same_content(file.path(), &path)? {
            return sync(&path).map(|()| path);
        }
    }
    Err(io::Error::other(format!("it has {VERSIONS_MAX} exports of '{topic}'; choose another directory")))
}

fn has_same_content(new: &Path, existing: &Path) -> io::Result<bool> {
    let found = existing.symlink_metadata()?;
    if !found.is_file() || found.len() != new.metadata()?.len() {
        return Ok(false);
    }
    let bytes = |path| File::open(path).map(|file| BufReader::new(file).bytes());
    for (one, other) in bytes(new)?.zip(bytes(existing)?) {
        if one? != other? {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_export_neither_overwrites_nor_doubles_a_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let export = |topic: &str, content: &str| {
            let mut file = NamedTempFile::new_in(&directory)?;
            file.write_all(content.as_bytes())?;
            publish(file, directory.path(), topic)
        };
        for topic in ["t", &"t".repeat(249)] {
            let contents = ["one", "two", "one", "one more"];
            let paths = contents.map(|content| export(topic, content).expect("exported"));
            assert_eq!(paths[0], directory.path().join(format!("{topic}.jsonl")));
            assert_eq!(paths.map(|path| std::fs::read_to_string(path).expect("a file")), contents);
        }
        export("./t", "").expect_err("a path");
        assert_eq!(directory.path().read_dir().expect("a directory").count(), 6);
    }

    #[test]
    fn an_export_that_fails_leaves_no_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let client = &Client::new(&[crate::client::tests::node("409 Conflict", "{}")]);
        let link = &LinkName { name: "east-west".into(), destination: "west".into() };
        let partition = DivergentPartition {
            partition: 0,
            log_start_offset: 0,
            mirrored_start_offset: 0,
            mirrored_end_offset: 0,
            log_end_offset: 1,
        };
        let export = RecordExport { client, link, side: ExportSide::Destination };
        export
            .write_file(&[("t".into(), vec![partition])], &directory.path().join("t.jsonl"))
            .expect_err("refused");
        assert_eq!(directory.path().read_dir().expect("a directory").count(), 0);
    }

    /// Users' scripts read these lines.
    #[test]
    fn a_line_is_the_record_with_its_topic_and_the_export_ends_with_its_range() {
        let directory = tempfile::tempdir().expect("a directory");
        let page = r#"{"records":[{"partition":0,"offset":0,"value":"dg=="},{"partition":0,"offset":1}],"next_offset":2}"#;
        let client = &Client::new(&[crate::client::tests::node("200 OK", page)]);
        let link = &LinkName { name: "east-west".into(), destination: "west".into() };
        let partition = DivergentPartition {
            partition: 0,
            log_start_offset: 0,
            mirrored_start_offset: 0,
            mirrored_end_offset: 0,
            log_end_offset: 1,
        };
        let (export, path) =
            (RecordExport { client, link, side: ExportSide::Destination }, directory.path().join("t"));
        assert_eq!(export.write_file(&[("t".into(), vec![partition])], &path).ok(), Some(1));
        let line = concat!(r#"{"topic":"t","partition":0,"offset":0,"value":"dg=="}"#, "\n");
        assert_eq!(std::fs::read_to_string(path).expect("a file"), line);
    }
}
