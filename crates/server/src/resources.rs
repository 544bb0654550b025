//! Watches the disk space and the file descriptors of this node. A failover needs both.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use catalog::NodeId;
use data_path::status::fitness::Observer;
use data_path::status::registry::StatusRegistry;
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const INTERVAL: Duration = Duration::from_secs(5);
/// The Raft log can grow by this much between two purges.
const FREE_MIB_MIN: u64 = 64;
/// A failover opens new connections to the brokers.
const OPEN_FILES_PERCENT_MAX: u64 = 90;

/// Raises the soft limit on open files to the hard limit.
pub fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::warn!(%error, "cannot raise the limit on open files");
    }
}

/// Refuses a limit on memory that leaves no room for the node's threads. Under such a limit, jemalloc keeps failing
/// to start its background thread, and prints a line each time.
///
/// # Errors
/// Names the limit.
pub fn check_memory_limits() -> anyhow::Result<()> {
    for (resource, name, mib_min) in [(Resource::Data, "ulimit -d", 128), (Resource::As, "ulimit -v", 1_024)]
    {
        let mib = getrlimit(resource).current.unwrap_or(u64::MAX) >> 20;
        anyhow::ensure!(
            mib >= mib_min,
            "{name} allows this process {mib} MiB; raise it to at least {mib_min} MiB"
        );
    }
    Ok(())
}

/// Never returns.
pub async fn watch(node: NodeId, data_dir: PathBuf, registry: Arc<StatusRegistry>) {
    loop {
        let directory = data_dir.clone();
        // A disk that hangs must not take a thread of the runtime with it.
        let reading = tokio::task::spawn_blocking(move || [disk_shortage(&directory), file_shortage()]);
        let shortages = reading.await.into_iter().flatten().flatten();
        registry.fitness.set_defects(Observer::Resources, shortages.map(|why| (node, why)).collect());
        tokio::time::sleep(INTERVAL).await;
    }
}

fn disk_shortage(directory: &Path) -> Option<String> {
    match rustix::fs::statvfs(directory) {
        Ok(disk) => judge_disk(disk.f_blocks, disk.f_bavail.saturating_mul(disk.f_frsize)),
        Err(error) => Some(format!("cannot read the free space of its data directory: {error}")),
    }
}

fn judge_disk(blocks: u64, free_bytes: u64) -> Option<String> {
    // A file system without a fixed size reports no blocks.
    (blocks > 0 && free_bytes < FREE_MIB_MIN << 20).then(|| {
        format!("has less than {FREE_MIB_MIN} MiB free in its data directory; free space on that disk")
    })
}

fn file_shortage() -> Option<String> {
    let limit = getrlimit(Resource::Nofile).current?;
    // The count itself needs a descriptor.
    let is_exhausted = matches!(rustix::io::dup(std::io::stdin()), Err(Errno::MFILE));
    let open = metrics_process::collector::collect().open_fds;
    (is_exhausted || open.is_some_and(|open| open * 100 > limit.saturating_mul(OPEN_FILES_PERCENT_MAX))).then(|| {
        format!("uses more than {OPEN_FILES_PERCENT_MAX}% of its {limit} file descriptors; raise its hard limit on open files")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_short_below_the_reserve_unless_it_has_no_size() {
        let reserve = FREE_MIB_MIN << 20;
        let verdicts =
            [(1, reserve - 1), (1, reserve), (0, 0)].map(|(blocks, free)| judge_disk(blocks, free).is_some());
        assert_eq!(verdicts, [true, false, false]);
        assert!(disk_shortage(Path::new("/no/such/directory")).is_some());
    }
}
