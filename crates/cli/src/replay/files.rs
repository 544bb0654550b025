//! Reads export files. [`Export::scan`] validates every line and notes where each partition's records are, so that they
//! can be read again one at a time.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::SystemTime;

use api_model::ExportedRecord;
use api_model::names::check_topic;
use api_model::text::{Length, shorten};
use replay_rules::record::{Candidate, Unfit};

use crate::failure::Failure;

/// A longer line would not fit into a request. It holds a record of 18 MB.
const LINE_BYTES_MAX: u64 = 24 * 1024 * 1024;
const BUFFER_BYTES: usize = 64 * 1024;
/// A parser's message can quote a whole value.
const MESSAGE_CHARACTERS_MAX: usize = 200;
const UNCHANGED: &str = "pass the file as it was exported, with one JSON object on each line";

/// The records of all files, by topic and partition.
#[derive(Debug, Default)]
pub(super) struct Export {
    pub partitions: BTreeMap<(String, u32), Sections>,
    pub lines: u64,
    pub empty_files: Vec<PathBuf>,
}

/// The records of one partition.
#[derive(Debug, Default)]
pub(super) struct Sections {
    /// Where they begin in each file that has some.
    starts: Vec<Position>,
    /// The lowest and the highest timestamp of those that may be appended.
    pub times: Option<(i64, i64)>,
}

#[derive(Debug, PartialEq, Eq)]
struct ExportFile {
    path: PathBuf,
    bytes: u64,
    modified: Option<SystemTime>,
}

#[derive(Clone, Debug)]
pub(super) struct Position {
    file: Rc<ExportFile>,
    byte: u64,
    line: u64,
}

#[derive(Debug)]
pub(super) struct Line {
    pub position: Position,
    pub bytes: usize,
    pub exported: ExportedRecord,
    pub record: Candidate,
}

impl Position {
    pub fn failure(&self, why: impl std::fmt::Display) -> Failure {
        Failure::new(format!("{}, line {}: {why}", self.file.path.display(), self.line))
    }
}

impl Export {
    /// `progress` gets the path and the line number of each record.
    pub fn scan(paths: &[PathBuf], mut progress: impl FnMut(&Path, u64)) -> Result<Self, Failure> {
        let mut export = Self::default();
        for path in paths {
            let lines_before = export.lines;
            for file in files_at(path)? {
                export.scan_file(&file, &mut progress)?;
            }
            // A topic that had only transaction markers leaves an empty file, so a directory may have some.
            if export.lines == lines_before && !path.is_dir() {
                return Err(Failure::new(format!("{} has no records", path.display()))
                    .hint("copy or export the file again, or leave it out if its export counted 0 records"));
            }
        }
        Ok(export)
    }

    fn scan_file(&mut self, path: &Path, progress: &mut impl FnMut(&Path, u64)) -> Result<(), Failure> {
        let file = Rc::new(ExportFile::at(path)?);
        let mut reader = Reader::open(Position { file: file.clone(), byte: 0, line: 1 })?;
        let mut previous: Option<ExportedRecord> = None;
        while let Some(Line { position, exported, record, .. }) = reader.next()? {
            progress(path, position.line);
            let sections = self.partitions.entry((exported.topic.clone(), exported.partition)).or_default();
            let before = previous.filter(|previous| is_same_partition(previous, &exported));
            let is_in_order = match &before {
                Some(before) => before.offset < exported.offset,
                None => sections.starts.last().is_none_or(|start| !Rc::ptr_eq(&start.file, &file)),
            };
            if !is_in_order {
                let ExportedRecord { topic, partition, offset, .. } = exported;
                return Err(position
                    .failure(format!("offset {offset} of {topic}[{partition}] is repeated or out of order"))
                    .hint("pass the files as they were exported, without sorting or joining them"));
            }
            if before.is_none() {
                sections.starts.push(position);
            }
            if record.unfit.is_none() {
                let (min, max) = sections.times.unwrap_or((i64::MAX, i64::MIN));
                sections.times = Some((min.min(record.timestamp_ms), max.max(record.timestamp_ms)));
            }
            self.lines += 1;
            previous = Some(exported);
        }
        if previous.is_none() {
            self.empty_files.push(path.to_owned());
        }
        Ok(())
    }
}

impl Sections {
    /// Visits the records in the order of their offsets. A record that several files have is visited once.
    pub fn for_each(&self, mut visit: impl FnMut(Line) -> Result<(), Failure>) -> Result<(), Failure> {
        let mut heads = Vec::new();
        for start in &self.starts {
            let mut reader = Reader::open(start.clone())?;
            heads.extend(reader.next()?.map(|line| (line, reader)));
        }
        // Of the lines with one offset, one with a decided transaction comes first.
        let rank = |line: &Line| (line.record.offset, line.record.unfit == Some(Unfit::Undecided));
        while let Some(first) = (0..heads.len()).min_by_key(|index| rank(&heads[*index].0)) {
            let (line, mut reader) = heads.swap_remove(first);
            heads.extend(reader.next_after(&line)?.map(|next| (next, reader)));
            while let Some(same) =
                heads.iter().position(|(other, _)| other.record.offset == line.record.offset)
            {
                let (other, mut reader) = heads.swap_remove(same);
                if (other.record.timestamp_ms, &other.record.body)
                    != (line.record.timestamp_ms, &line.record.body)
                {
                    let path = line.position.file.path.display();
                    return Err(other
                        .position
                        .failure(format!("{path} has another record at offset {}", other.record.offset))
                        .hint("the files come from different logs. Replay them one at a time, the older one first"));
                }
                heads.extend(reader.next_after(&other)?.map(|next| (next, reader)));
            }
            visit(line)?;
        }
        Ok(())
    }
}

fn is_same_partition(one: &ExportedRecord, other: &ExportedRecord) -> bool {
    one.partition == other.partition && one.topic == other.topic
}

/// Returns the path of a file, or the export files in a directory.
fn files_at(path: &Path) -> Result<Vec<PathBuf>, Failure> {
    let has_extension = |path: &Path, wanted: &str| path.extension().is_some_and(|found| found == wanted);
    if has_extension(path, "partial") {
        return Err(Failure::new(format!("{} is left from an interrupted export", path.display()))
            .hint("pass its directory. The repeated export has written a complete file there"));
    }
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut files: Vec<PathBuf> = entries.map_err(read_failure(path))?;
    files.retain(|file| has_extension(file, "jsonl"));
    files.sort();
    if files.is_empty() {
        return Err(Failure::new(format!("{} has no file whose name ends with .jsonl", path.display()))
            .hint("pass the directory of the export, or name its files"));
    }
    Ok(files)
}

fn read_failure(path: &Path) -> impl Fn(io::Error) -> Failure + Copy {
    move |error| {
        Failure::new(format!("cannot read {}: {error}", path.display()))
            .hint("check the path, and run the command as the user who made the export")
    }
}

impl ExportFile {
    fn at(path: &Path) -> Result<Self, Failure> {
        let found = fs::metadata(path).map_err(read_failure(path))?;
        if !found.is_file() {
            return Err(Failure::new(format!("{} is not a regular file", path.display()))
                .hint("a replay reads its files several times, so save the records to a file first"));
        }
        Ok(Self { path: path.to_owned(), bytes: found.len(), modified: found.modified().ok() })
    }
}

struct Reader {
    input: BufReader<File>,
    next: Position,
    text: Vec<u8>,
}

impl Reader {
    fn open(start: Position) -> Result<Self, Failure> {
        let path = &start.file.path;
        if ExportFile::at(path)? != *start.file {
            return Err(Failure::new(format!("{} has changed since it was checked", path.display()))
                .hint("run the command again when the file is complete"));
        }
        let mut file = File::open(path).map_err(read_failure(path))?;
        file.seek(SeekFrom::Start(start.byte)).map_err(read_failure(path))?;
        Ok(Self { input: BufReader::with_capacity(BUFFER_BYTES, file), next: start, text: Vec::new() })
    }

    /// Returns the next record if it belongs to the same partition.
    fn next_after(&mut self, line: &Line) -> Result<Option<Line>, Failure> {
        Ok(self.next()?.filter(|next| is_same_partition(&next.exported, &line.exported)))
    }

    fn next(&mut self) -> Result<Option<Line>, Failure> {
        loop {
            let position = self.next.clone();
            self.text.clear();
            let read = self.input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut self.text);
            let bytes = read.map_err(read_failure(&position.file.path))?;
            if bytes == 0 {
                return Ok(None);
            }
            self.next.byte += bytes as u64;
            self.next.line += 1;
            let text = self.text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&self.text).trim_ascii();
            if !text.is_empty() {
                let (exported, record) =
                    parse(text, &self.text).map_err(|(why, fix)| position.failure(why).hint(fix))?;
                return Ok(Some(Line { position, bytes, exported, record }));
            }
        }
    }
}

/// Parses the trimmed `text` of a `line`, or returns the fault and its fix.
fn parse(text: &[u8], line: &[u8]) -> Result<(ExportedRecord, Candidate), (String, &'static str)> {
    let is_complete = line.ends_with(b"\n");
    if !text.starts_with(b"{") || text.get(1) == Some(&0) {
        return Err(match line {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'{', 0, ..] | [0, b'{', ..] => {
                ("the file is in UTF-16".into(), "save it as UTF-8")
            }
            [0x1f, 0x8b, ..] => ("the file is compressed".into(), "unpack it with gunzip"),
            _ => ("this is not an exported record".into(), UNCHANGED),
        });
    }
    if !is_complete && line.len() as u64 == LINE_BYTES_MAX {
        let fix = "remove this line, and write its record with a producer of your own";
        return Err((format!("the line is longer than {LINE_BYTES_MAX} bytes"), fix));
    }
    let exported: ExportedRecord = serde_json::from_slice(text).map_err(|error| {
        if error.is_eof() && !is_complete {
            let fix = "copy or export the file again. If you cannot, remove this line to replay the others";
            return ("the file ends in the middle of a record".into(), fix);
        }
        let again = serde_path_to_error::deserialize::<_, ExportedRecord>(
            &mut serde_json::Deserializer::from_slice(text),
        );
        let why = again.err().map_or_else(|| error.to_string(), |with_field| with_field.to_string());
        // The parser has seen only this line, so its line number is always 1.
        let why = why.replace(" at line 1 column ", " in column ");
        let why = shorten(&why, Length::Chars(MESSAGE_CHARACTERS_MAX), "…");
        (format!("this is not an exported record: {why}"), UNCHANGED)
    })?;
    check_topic("topic", &exported.topic).map_err(|error| (error.message, UNCHANGED))?;
    let record = Candidate::decode(&exported).map_err(|why| (why, UNCHANGED))?;
    Ok((exported, record))
}
