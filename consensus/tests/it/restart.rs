//! Tests that a restart restores every acknowledged command exactly once and in order (CT-1, CT-6).

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use consensus::{Consensus, OpenError};
use tempfile::TempDir;

use crate::support::disk::Disk;
use crate::support::{action, catalog, commands_held, fixed_clock, model, options, submit_range};

const CHILD_DIR: &str = "LOCKSTEP_TEST_CHILD_DIR";
const KILLS: u64 = 12;

/// Runs as the child process that `acknowledged_commands_survive_kill_9` kills. On its own it tests nothing.
#[tokio::test]
async fn child_that_submits_until_it_is_killed() {
    let Some(dir) = std::env::var_os(CHILD_DIR).map(PathBuf::from) else { return };
    let consensus = Consensus::bootstrap(options(&dir)).await.expect("bootstrap");
    let mut n = commands_held(&catalog(&consensus));
    loop {
        consensus.submit(action(n)).await.expect("submit");
        n += 1;
        // `eprintln!` makes several writes, and a kill between them would leave half a number.
        std::io::stderr().write_all(format!("acknowledged {n}\n").as_bytes()).expect("the pipe");
    }
}

fn child(dir: &TempDir) -> Child {
    Command::new(std::env::current_exe().expect("this binary"))
        .args(["--exact", "restart::child_that_submits_until_it_is_killed", "--nocapture"])
        .env(CHILD_DIR, dir.path())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("a child process")
}

#[tokio::test]
async fn acknowledged_commands_survive_kill_9() {
    let dir = TempDir::new().expect("a directory");
    let mut acknowledged = 0;
    for round in 0..KILLS {
        let mut child = child(&dir);
        let mut lines = BufReader::new(child.stderr.take().expect("piped")).lines();
        // Each round is killed at a different point, some before the first snapshot and some long after it.
        let enough = acknowledged + 1 + (round * 37) % 150;
        for line in lines.by_ref() {
            let line = line.expect("text");
            acknowledged = parse(&line, acknowledged);
            if acknowledged >= enough {
                break;
            }
        }
        if round == 0 {
            let refused = Consensus::open(options(dir.path())).await.err();
            let pid = Some(child.id());
            assert!(matches!(refused, Some(OpenError::Locked { pid: p, .. }) if p == pid), "{refused:?}");
        }
        std::thread::sleep(Duration::from_micros(round * 173));
        child.kill().expect("SIGKILL");
        child.wait().expect("reaped");
        for line in lines {
            acknowledged = parse(&line.expect("text"), acknowledged);
        }
        let consensus = Consensus::open(options(dir.path())).await.expect("open after the kill");
        let held = commands_held(&catalog(&consensus));
        assert!(held >= acknowledged, "round {round}: {acknowledged} acknowledged, {held} held");
        assert!(held <= acknowledged + 1, "one command is under way at a time");
        acknowledged = held;
        consensus.shutdown().await;
    }
}

fn parse(line: &str, before: u64) -> u64 {
    let n = line.strip_prefix("acknowledged ").unwrap_or_else(|| panic!("the child says: {line}"));
    let n = n.parse().expect("a number");
    assert_eq!(n, before + 1);
    n
}

/// Opens the store, and retries while this process holds its lock. A child that another test forks shares this
/// process's open files, including the lock, until it calls `exec`.
async fn reopened(path: &Path) -> Consensus {
    for _ in 0..500 {
        match Consensus::open(options(path)).await {
            Err(OpenError::Locked { pid, .. }) if pid == Some(std::process::id()) => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            opened => return opened.expect("open"),
        }
    }
    panic!("still locked by this process after its shutdown");
}

#[tokio::test]
async fn reopening_after_many_snapshots_and_purges_gives_an_equal_catalog() {
    let dir = TempDir::new().expect("a directory");
    let mut consensus = Consensus::bootstrap(options(dir.path())).await.expect("bootstrap");
    for round in 0..8 {
        submit_range(&consensus, round * 60..(round + 1) * 60).await;
        let before = consensus.read().await.expect("read");
        consensus.shutdown().await;
        consensus = reopened(dir.path()).await;
        let after = consensus.read().await.expect("read");
        assert_eq!(after.catalog, before.catalog);
        assert!(after.index >= before.index);
    }
    assert_eq!(commands_held(&catalog(&consensus)), 480);
}

#[tokio::test]
async fn the_log_stays_bounded() {
    let dir = TempDir::new().expect("a directory");
    let consensus = Consensus::bootstrap(options(dir.path())).await.expect("bootstrap");
    submit_range(&consensus, 0..1_000).await;
    consensus.shutdown().await;
    let db = redb::ReadOnlyDatabase::open(dir.path().join("raft.redb")).expect("the store");
    let txn = redb::ReadableDatabase::begin_read(&db).expect("a transaction");
    let log = txn.open_table(redb::TableDefinition::<u64, &[u8]>::new("log")).expect("the log");
    let entries = redb::ReadableTableMetadata::len(&log).expect("its length");
    // The log has the retained entries, those since the last snapshot, and those added while it was written.
    assert!((5..60).contains(&entries), "{entries} entries of 1,000");
}

/// A single thread keeps the disk's crash images in step with the count of acknowledged commands.
#[tokio::test(flavor = "current_thread")]
async fn acknowledged_commands_survive_a_power_cut_at_any_write() {
    for seed in 0..3 {
        let disk = Disk::default();
        let dir = PathBuf::from(format!("seed {seed}"));
        let options = || options(&dir);
        let consensus = Consensus::bootstrap_on(disk.clone(), options()).await.expect("bootstrap");
        disk.start_crash_images(seed);
        for n in 0..150 {
            consensus.submit(action(n)).await.expect("submit");
            disk.set_label(n + 1);
        }
        consensus.shutdown().await;
        let pictures = disk.crash_images();
        assert!(pictures.len() > 20, "{} pictures", pictures.len());
        for (i, (picture, acknowledged)) in pictures.into_iter().enumerate() {
            let place = format!("seed {seed}, picture {i}, {acknowledged} acknowledged");
            let after =
                Consensus::open_on(picture, options()).await.unwrap_or_else(|e| panic!("{place}: {e:?}"));
            let held = commands_held(&catalog(&after));
            assert!(held >= acknowledged && held <= acknowledged + 1, "{place}: {held} held");
            assert_eq!(catalog(&after), model(held), "{place}");
            after.shutdown().await;
        }
    }
}

#[tokio::test]
async fn the_log_is_purged_by_its_bytes_long_before_it_has_many_entries() {
    let dir = TempDir::new().expect("a directory");
    // A window has about 15 commands.
    let options = consensus::Options {
        log_window_bytes: 2_000,
        clock: fixed_clock(),
        ..consensus::Options::new(dir.path(), "node-a")
    };
    let consensus = Consensus::bootstrap(options.clone()).await.expect("bootstrap");
    for first in (0..120).step_by(20) {
        submit_range(&consensus, first..first + 20).await;
        tokio::time::sleep(Duration::from_millis(400)).await;
    }
    consensus.shutdown().await;
    let entries = {
        let db = redb::ReadOnlyDatabase::open(dir.path().join("raft.redb")).expect("the store");
        let txn = redb::ReadableDatabase::begin_read(&db).expect("a transaction");
        let log = txn.open_table(redb::TableDefinition::<u64, &[u8]>::new("log")).expect("the log");
        redb::ReadableTableMetadata::len(&log).expect("its length")
    };
    assert!((10..70).contains(&entries), "{entries} entries");
    let reopened = Consensus::bootstrap(options).await.expect("reopened");
    assert_eq!(commands_held(&catalog(&reopened)), 120);
}
