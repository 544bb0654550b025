//! The flag `--ends`, which saves the end of every stopped partition for applications that keep their own offsets.

use std::path::{Path, PathBuf};
use std::{fs, io};

use api_model::{LinkOperationRow, OperationState};
use clap::Args;
use serde_json::json;

use crate::failure::Failure;
use crate::output::counted;

#[derive(Debug, Default, Args)]
pub struct EndsFile {
    /// With --wait, write the end offset of every stopped partition to this file, as JSON. A dry run writes nothing
    #[arg(long, value_name = "FILE", requires = "wait")]
    ends: Option<PathBuf>,
}

impl EndsFile {
    /// Refuses a wrong path before anything stops.
    pub fn check(&self) -> Result<(), Failure> {
        let Some(file) = &self.ends else { return Ok(()) };
        probe(file).map_err(|error| {
            Failure::usage(format!(
                "nothing was changed, because {} cannot be written: {error}",
                file.display()
            ))
        })
    }

    /// Writes the file if the stop has a result, and returns a message about it.
    pub fn save(&self, link: &str, row: &LinkOperationRow) -> Result<Option<String>, Failure> {
        let Some(file) = &self.ends else { return Ok(None) };
        let name = file.display();
        let ends = match &row.ends {
            Some(ends) => ends,
            None if row.operation.state == OperationState::Done => {
                let message =
                    format!("the link has stopped, but {name} was not written, because the node is too old");
                return Err(Failure::new(message).hint("each mirror has its ends in mirror_end_offset"));
            }
            None => return Ok(Some(format!("{name} was not written, because the stop has no result."))),
        };
        let cut = row.protection.as_ref().and_then(|protection| protection.cut.as_ref());
        let content = json!({
            "link": link,
            "operation": row.operation,
            "consistent": cut.map(|cut| cut.consistent),
            "ends": ends,
        });
        fs::write(file, format!("{content:#}\n")).map_err(|error| {
            Failure::new(format!("the link has stopped, but {name} cannot be written: {error}"))
                .hint("repeat the command with another file")
        })?;
        Ok(Some(format!(
            "Wrote the ends of {} of {} to {name}.",
            ends.len(),
            counted(row.topics_total, "topic")
        )))
    }
}

fn probe(file: &Path) -> io::Result<()> {
    if file.exists() {
        return fs::OpenOptions::new().append(true).open(file).map(drop);
    }
    fs::File::create_new(file)?;
    fs::remove_file(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_file_is_written_without_a_result_or_by_an_older_node() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("ends.json");
        let file = EndsFile { ends: Some(path.clone()) };
        assert!(file.check().is_ok());
        let mut row = LinkOperationRow::default();
        row.operation.state = OperationState::Running;
        assert!(matches!(file.save("l", &row), Ok(Some(message)) if message.contains("was not written")));
        row.operation.state = OperationState::Done;
        assert!(file.save("l", &row).is_err());
        assert!(!path.exists());
    }
}
