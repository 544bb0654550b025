//! Installs the broker plug-ins of `tests/clients/java/`, which restrict topic configs or allow tiered topics.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::kafka::artifacts::Artifacts;
use crate::kafka::cluster::KafkaConfig;
use crate::workspace_root;

/// Returns `config` with a policy for the creation and the change of topics.
pub fn with_topic_policy(config: KafkaConfig) -> Result<KafkaConfig> {
    Ok(with_class(config, "TopicPolicy")?
        .property("create.topic.policy.class.name", "TopicPolicy")
        .property("alter.config.policy.class.name", "TopicPolicy"))
}

/// Returns the `config` of a single broker with tiered storage.
pub fn with_tiered_storage(config: KafkaConfig) -> Result<KafkaConfig> {
    Ok(with_class(config, "NoRemoteStorage")?
        .property("remote.log.storage.system.enable", "true")
        .property("remote.log.storage.manager.class.name", "NoRemoteStorage")
        .property("remote.log.metadata.manager.listener.name", "PLAINTEXT")
        .property("rlmm.config.remote.log.metadata.topic.num.partitions", "1")
        .property("rlmm.config.remote.log.metadata.topic.replication.factor", "1")
        .property("rlmm.config.remote.log.metadata.topic.min.isr", "1"))
}

/// Compiles a class, and puts it on the brokers' class path.
fn with_class(mut config: KafkaConfig, class: &str) -> Result<KafkaConfig> {
    let classes = config.directory.join("plugins");
    let output = Command::new("javac")
        .args(["-proc:none", "-cp", &Artifacts::ensure(&config.version)?.class_path(), "-d"])
        .arg(&classes)
        .arg(workspace_root().join(format!("tests/clients/java/{class}.java")))
        .output()
        .context("run javac; install a JDK of 17 or later")?;
    ensure!(output.status.success(), "javac failed: {}", String::from_utf8_lossy(&output.stderr));
    config.plugins = Some(classes);
    Ok(config)
}
