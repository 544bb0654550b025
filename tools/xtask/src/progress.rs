//! Records the steps and tests that have passed, so that `cargo xtask test --continue` can skip them.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct State {
    seed: u64,
    /// The checksum of the sources with which each step or test passed.
    passed: BTreeMap<String, u32>,
    #[serde(skip)]
    minutes: Vec<String>,
}

/// The progress of one run of the suite. Several threads share it.
pub struct Progress {
    file: PathBuf,
    sources: u32,
    state: Mutex<State>,
}

impl Progress {
    /// Starts a run, and forgets the previous one. `sources` is the checksum of the sources.
    pub fn start(file: PathBuf, sources: u32, seed: u64) -> Result<Progress> {
        let state = Mutex::new(State { seed, passed: BTreeMap::new(), minutes: Vec::new() });
        let progress = Progress { file, sources, state };
        progress.save(&progress.state())?;
        Ok(progress)
    }

    /// Continues the run that `file` records.
    pub fn resume(file: PathBuf, sources: u32) -> Result<Progress> {
        let hint = || format!("{} records no run. Start one without --continue", file.display());
        let state = serde_json::from_slice(&fs::read(&file).with_context(hint)?).with_context(hint)?;
        Ok(Progress { file, sources, state: Mutex::new(state) })
    }

    pub fn seed(&self) -> u64 {
        self.state().seed
    }

    /// Runs a step, unless it has already passed.
    pub fn step(&self, name: &str, step: impl FnOnce() -> Result<()>) -> Result<()> {
        if self.state().passed.contains_key(name) {
            eprintln!("> {name}: passed earlier");
            return Ok(());
        }
        self.measure(name, step)?;
        self.record(name)
    }

    /// Runs work that is never skipped, such as a build.
    pub fn measure<T>(&self, name: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let started = Instant::now();
        let outcome = work().with_context(|| format!("the step '{name}' failed"));
        self.state().minutes.push(format!("{:5.1}  {name}", started.elapsed().as_secs_f32() / 60.0));
        outcome
    }

    pub fn record(&self, name: &str) -> Result<()> {
        let mut state = self.state();
        state.passed.insert(name.to_owned(), self.sources);
        self.save(&state)
    }

    /// Returns the rest of each recorded name that starts with `prefix`.
    pub fn passed(&self, prefix: &str) -> Vec<String> {
        self.state().passed.keys().filter_map(|name| name.strip_prefix(prefix)).map(str::to_owned).collect()
    }

    /// Returns the number of steps and tests that passed with other sources than the present ones.
    pub fn outdated(&self) -> usize {
        self.state().passed.values().filter(|sources| **sources != self.sources).count()
    }

    /// Returns one line for each step that this process has run.
    pub fn minutes(&self) -> String {
        self.state().minutes.join("\n")
    }

    /// The rename keeps the file whole if the run is killed.
    fn save(&self, state: &State) -> Result<()> {
        let unfinished = self.file.with_extension("new");
        fs::write(&unfinished, serde_json::to_vec_pretty(state)?)
            .and_then(|()| fs::rename(&unfinished, &self.file))
            .with_context(|| format!("write {}", self.file.display()))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn a_continued_run_repeats_only_what_has_not_passed() {
        let folder = tempfile::tempdir().unwrap();
        let file = || folder.path().join("progress.json");
        assert!(Progress::resume(file(), 1).is_err());
        let first = Progress::start(file(), 1, 77).unwrap();
        first.step("lints", || Ok(())).unwrap();
        first.step("kafka", || first.record("kafka/a").and_then(|()| bail!("b failed"))).unwrap_err();

        let second = Progress::resume(file(), 1).unwrap();
        assert_eq!((second.seed(), second.outdated()), (77, 0));
        assert_eq!(second.passed("kafka/"), ["a"]);
        second.step("lints", || bail!("ran again")).unwrap();
        second.step("kafka", || bail!("ran again")).unwrap_err();
        assert_eq!(Progress::resume(file(), 2).unwrap().outdated(), 2);

        Progress::start(file(), 1, 78).unwrap();
        assert!(Progress::resume(file(), 1).unwrap().passed("").is_empty());
    }
}
