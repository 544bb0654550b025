//! Records the steps and tests that have passed, each with the commit at which it passed.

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
    /// The commit of each pass. The name of a step includes the seed if the result depends on it, and the name of a
    /// test is `STEP/TEST`.
    passed: BTreeMap<String, String>,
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

    /// Returns the commit at which the step or the test has passed.
    pub fn passed_at(&self, name: &str) -> Option<&str> {
        self.passed.get(name).map(String::as_str)
    }

    /// Returns the tests of the step that have passed, each with its commit.
    pub fn passed_tests(&self, step: &str) -> Vec<(&str, &str)> {
        self.passed
            .iter()
            .filter_map(|(name, commit)| Some((test_of(step, name)?, commit.as_str())))
            .collect()
    }

    pub fn record(&mut self, name: &str, commit: &str) -> Result<()> {
        self.change(|passed| drop(passed.insert(name.to_owned(), commit.to_owned())))
    }

    /// Forgets the passes of the step and of its tests.
    pub fn forget(&mut self, step: &str) -> Result<()> {
        self.change(|passed| passed.retain(|name, _| name != step && test_of(step, name).is_none()))
    }

    /// Forgets the passes of all other commits. Without a commit, it forgets all passes.
    pub fn keep_only(&mut self, commit: Option<&str>) -> Result<()> {
        self.change(|passed| passed.retain(|_, recorded| Some(recorded.as_str()) == commit))
    }

    pub fn save(&mut self) -> Result<()> {
        self.change(|_| {})
    }

    /// Reads the file again first, because another run may have recorded passes meanwhile.
    fn change(&mut self, change: impl FnOnce(&mut BTreeMap<String, String>)) -> Result<()> {
        let lock_path = self.file.with_extension("lock");
        let lock = File::create(&lock_path).with_context(|| format!("create {}", lock_path.display()))?;
        lock.lock().with_context(|| format!("lock {}", lock_path.display()))?;
        if !self.is_new
            && let Some(recorded) = Progress::read(self.file.clone())?
        {
            self.passed = recorded.passed;
        }
        self.is_new = false;
        change(&mut self.passed);
        self.write()
    }

    /// The rename keeps the file whole if the run is killed.
    fn write(&self) -> Result<()> {
        let unfinished = self.file.with_extension("new");
        fs::write(&unfinished, serde_json::to_vec_pretty(self)?)
            .and_then(|()| fs::rename(&unfinished, &self.file))
            .with_context(|| format!("write {}", self.file.display()))
    }
}

/// Returns the test that `name` stands for, if it is a test of `step`.
fn test_of<'a>(step: &str, name: &'a str) -> Option<&'a str> {
    name.strip_prefix(step)?.strip_prefix('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_passes(file: PathBuf) -> Progress {
        let mut progress = Progress::new(file, 77);
        for (name, commit) in [("data/a", "c1"), ("data/b", "c2"), ("data", "c2"), ("data-gaps", "c1")] {
            progress.record(name, commit).unwrap();
        }
        progress
    }

    fn recorded_names(progress: &Progress) -> Vec<String> {
        Progress::read(progress.file.clone()).unwrap().unwrap().passed.into_keys().collect()
    }

    #[test]
    fn a_pass_keeps_its_commit_until_a_new_check_starts() {
        let folder = tempfile::tempdir().unwrap();
        let file = || folder.path().join("progress.json");
        assert!(Progress::read(file()).unwrap().is_none());
        with_passes(file());

        let second = Progress::read(file()).unwrap().unwrap();
        assert_eq!(second.seed, 77);
        assert_eq!((second.passed_at("data-gaps"), second.passed_at("sync")), (Some("c1"), None));
        assert_eq!(second.passed_tests("data"), [("a", "c1"), ("b", "c2")]);

        Progress::new(file(), 78).save().unwrap();
        assert!(recorded_names(&second).is_empty());
        fs::write(file(), "{").unwrap();
        assert!(Progress::read(file()).is_err());
    }

    #[test]
    fn a_step_is_forgotten_with_its_tests() {
        let folder = tempfile::tempdir().unwrap();
        let mut progress = with_passes(folder.path().join("progress.json"));
        progress.forget("data").unwrap();
        assert_eq!(recorded_names(&progress), ["data-gaps"]);
    }

    #[test]
    fn a_short_tier_keeps_no_pass_of_other_sources() {
        let folder = tempfile::tempdir().unwrap();
        let mut progress = with_passes(folder.path().join("progress.json"));
        progress.keep_only(Some("c1")).unwrap();
        assert_eq!(recorded_names(&progress), ["data-gaps", "data/a"]);
        progress.keep_only(None).unwrap();
        assert!(recorded_names(&progress).is_empty());
    }

    #[test]
    fn two_runs_at_once_keep_the_passes_of_both() {
        let folder = tempfile::tempdir().unwrap();
        let file = || folder.path().join("progress.json");
        let mut first = Progress::new(file(), 77);
        first.record("crates", "c1").unwrap();
        let mut second = Progress::read(file()).unwrap().unwrap();
        first.record("crates", "c2").unwrap();
        second.save().unwrap();
        second.record("data", "c3").unwrap();

        let both = Progress::read(file()).unwrap().unwrap();
        assert_eq!((both.passed_at("crates"), both.passed_at("data")), (Some("c2"), Some("c3")));
    }
}
