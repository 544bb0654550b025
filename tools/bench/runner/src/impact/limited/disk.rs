//! Limits a process's writes to one disk, with a control group of version 1 or 2.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::fs::{major, minor};

const ROOT_V1: &str = "/sys/fs/cgroup/blkio";
const ROOT_V2: &str = "/sys/fs/cgroup";
/// The name is fixed, so that the next run removes the empty group of a run that was killed.
const GROUP: &str = "lockstep-bench";

/// A control group, which is removed when this value is dropped. Its process must have ended by then.
pub struct DiskLimit {
    group: PathBuf,
    /// The disk as MAJOR:MINOR.
    device: String,
}

impl DiskLimit {
    /// Limits the disk that holds `directory`. Fails with the reason if this machine cannot do that.
    pub fn create(directory: &Path, bytes_per_second: u64) -> Result<Self> {
        let device = whole_disk(directory)?;
        let group = Path::new(if Path::new(ROOT_V1).exists() { ROOT_V1 } else { ROOT_V2 }).join(GROUP);
        fs::create_dir_all(&group).with_context(|| format!("create {}", group.display()))?;
        let limit = Self { group, device };
        limit.set(bytes_per_second)?;
        Ok(limit)
    }

    pub fn set(&self, bytes_per_second: u64) -> Result<()> {
        if self.group.starts_with(ROOT_V1) {
            self.write("blkio.throttle.write_bps_device", &format!("{} {bytes_per_second}", self.device))
        } else {
            self.write("io.max", &format!("{} wbps={bytes_per_second}", self.device))
        }
    }

    pub fn add_process(&self, pid: u32) -> Result<()> {
        self.write("cgroup.procs", &pid.to_string())
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        let path = self.group.join(file);
        fs::write(&path, text).with_context(|| format!("write {text:?} to {}", path.display()))
    }
}

impl Drop for DiskLimit {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.group) {
            eprintln!("{} stays behind: {error}", self.group.display());
        }
    }
}

/// A control group cannot limit a single partition.
fn whole_disk(directory: &Path) -> Result<String> {
    let device = fs::metadata(directory)?.dev();
    let entry = PathBuf::from(format!("/sys/dev/block/{}:{}", major(device), minor(device)));
    let file = entry.join(if entry.join("partition").exists() { "../dev" } else { "dev" });
    let text =
        fs::read_to_string(file).with_context(|| format!("find the disk of {}", directory.display()))?;
    Ok(text.trim().to_owned())
}
