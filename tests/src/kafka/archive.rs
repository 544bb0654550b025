//! Creates a Java class data sharing archive (JEP 350), which halves the CPU time that a broker needs to
//! start. A JVM ignores an archive that a different JVM wrote.

use std::fs;

use anyhow::{Context, Result};

use crate::kafka::artifacts::{Artifacts, kafka_home};
use crate::kafka::cluster::{HEAP_SINGLE_BROKER, JVM_LOW_OVERHEAD, KafkaCluster, KafkaConfig};

/// Makes a broker of this version archive the classes that it loads, unless the archive exists. This takes a
/// few seconds.
pub fn archive_classes(version: &str) -> Result<()> {
    let archive = Artifacts::ensure(version)?.class_archive();
    if archive.exists() {
        return Ok(());
    }
    let mut config = KafkaConfig::single("archived", &kafka_home());
    config.version = version.to_owned();
    let directory = config.directory.clone();
    if directory.exists() {
        fs::remove_dir_all(&directory).context("remove what an earlier process left")?;
    }
    // The archive has a temporary name until it is complete.
    let new = archive.with_extension("new");
    let at_exit = format!("-XX:ArchiveClassesAtExit={}", new.display());
    let jvm = [HEAP_SINGLE_BROKER, &at_exit].into_iter().chain(JVM_LOW_OVERHEAD).map(str::to_owned).collect();
    KafkaCluster::start_tuned(config, &[], jvm)?.stop()?;
    fs::remove_dir_all(&directory).with_context(|| format!("remove {}", directory.display()))?;
    fs::rename(&new, &archive).with_context(|| format!("Java left no {}", new.display()))
}
