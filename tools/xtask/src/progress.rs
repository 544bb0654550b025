//! Records the steps and tests that have passed, each with the checksum of its inputs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

/// The passes of one check, which may take several runs of xtask.
#[derive(Serialize, Deserialize)]
pub struct Progress {
    #[serde(skip)]
    file: PathBuf,
    /// True until a new check has replaced the file.
    #[serde(skip)]
    is_new: bool,
    pub seed: u64,
    /// The name of a step or a test includes the seed if the result depends on it.
    passed: BTreeMap<String, u32>,
}

impl Progress {
    /// Returns a check in which nothing has passed. Saving it replaces the previous one.
    pub fn new(file: PathBuf, seed: u64) -> Progress {
        Progress { file, is_new: true, seed, passed: BTreeMap::new() }
    }

    /// Returns the check that `file` records, if the file exists.
    pub fn read(file: PathBuf) -> Result<Option<Progress>> {
        let hint = || format!("cannot read {}. Delete it to start again", file.display());
        if !file.try_exists().with_context(hint)? {
            return Ok(None);
        }
        let recorded = serde_json::from_slice(&fs::read(&file).with_context(hint)?).with_context(hint)?;
        Ok(Some(Progress { file, ..recorded }))
    }

    pub fn has_passed(&self, name: &str, checksum: u32) -> bool {
        self.passed.get(name) == Some(&checksum)
    }

    pub fn record(&mut self, name: &str, checksum: u32) -> Result<()> {
        self.save_with(Some((name.to_owned(), checksum)))
    }

    pub fn save(&mut self) -> Result<()> {
        self.save_with(None)
    }

    /// Reads the file again first, because another run may have recorded passes meanwhile.
    fn save_with(&mut self, pass: Option<(String, u32)>) -> Result<()> {
        let lock_path = self.file.with_extension("lock");
        let lock = File::create(&lock_path).with_context(|| format!("create {}", lock_path.display()))?;
        lock.lock().with_context(|| format!("lock {}", lock_path.display()))?;
        if !self.is_new
            && let Some(recorded) = Progress::read(self.file.clone())?
        {
            self.passed = recorded.passed;
        }
        self.is_new = false;
        self.passed.extend(pass);
        self.write()
    }

    /// Returns the tests that are recorded under `prefix` with the checksum that they have now.
    pub fn passed_tests(&self, prefix: &str, checksum: impl Fn(&str) -> u32) -> Vec<String> {
        let still_valid = self.passed.iter().filter_map(|(name, recorded)| {
            name.strip_prefix(prefix).filter(|test| checksum(test) == *recorded)
        });
        still_valid.map(str::to_owned).collect()
    }

    /// The rename keeps the file whole if the run is killed.
    fn write(&self) -> Result<()> {
        let unfinished = self.file.with_extension("new");
        fs::write(&unfinished, serde_json::to_vec_pretty(self)?)
            .and_then(|()| fs::rename(&unfinished, &self.file))
            .with_context(|| format!("write {}", self.file.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_counts_only_while_its_inputs_are_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        let file = || folder.path().join("progress.json");
        assert!(Progress::read(file()).unwrap().is_none());
        let mut first = Progress::new(file(), 77);
        first.record("lints", 1).unwrap();
        first.record("kafka/a", 1).unwrap();
        first.record("kafka/b", 2).unwrap();

        let second = Progress::read(file()).unwrap().unwrap();
        assert_eq!(second.seed, 77);
        assert!(second.has_passed("lints", 1));
        assert!(!second.has_passed("lints", 2));
        assert!(!second.has_passed("kafka", 1));
        assert_eq!(second.passed_tests("kafka/", |_| 1), ["a"]);

        Progress::new(file(), 78).save().unwrap();
        assert!(!Progress::read(file()).unwrap().unwrap().has_passed("lints", 1));
        fs::write(file(), "{").unwrap();
        assert!(Progress::read(file()).is_err());
    }

    #[test]
    fn two_runs_at_once_keep_the_passes_of_both() {
        let folder = tempfile::tempdir().unwrap();
        let file = || folder.path().join("progress.json");
        let mut first = Progress::new(file(), 77);
        first.record("lints", 1).unwrap();
        let mut second = Progress::read(file()).unwrap().unwrap();
        first.record("lints", 2).unwrap();
        second.save().unwrap();
        second.record("data", 3).unwrap();

        let both = Progress::read(file()).unwrap().unwrap();
        assert!(both.has_passed("lints", 2));
        assert!(both.has_passed("data", 3));
    }
}
