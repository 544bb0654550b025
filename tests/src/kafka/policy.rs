//! Installs a broker plug-in that restricts topic configs (`tests/clients/java/TopicPolicy.java`).

use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::kafka::artifacts::Artifacts;
use crate::kafka::cluster::KafkaConfig;
use crate::workspace_root;

/// Compiles the policy and returns `config` with the policy set for the creation and the change of topics.
pub fn with_topic_policy(mut config: KafkaConfig) -> Result<KafkaConfig> {
    let classes = config.directory.join("policy");
    let output = Command::new("javac")
        .args(["-proc:none", "-cp", &Artifacts::ensure(&config.version)?.class_path(), "-d"])
        .arg(&classes)
        .arg(workspace_root().join("tests/clients/java/TopicPolicy.java"))
        .output()
        .context("run javac; install a JDK of 17 or later")?;
    ensure!(output.status.success(), "javac failed: {}", String::from_utf8_lossy(&output.stderr));
    config.plugins = Some(classes);
    Ok(config
        .property("create.topic.policy.class.name", "TopicPolicy")
        .property("alter.config.policy.class.name", "TopicPolicy"))
}
