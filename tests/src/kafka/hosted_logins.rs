//! Installs broker plug-ins that check the logins of hosted services (`tests/clients/java/HostedLogins.java`).

use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::kafka::artifacts::Artifacts;
use crate::kafka::cluster::KafkaConfig;
use crate::workspace_root;

/// Compiles the plug-ins and returns `config` with PLAIN, OAUTHBEARER and AWS_MSK_IAM enabled on `listener`.
/// The caller sets up the users of PLAIN.
pub fn with_hosted_logins(mut config: KafkaConfig, listener: &str) -> Result<KafkaConfig> {
    let classes = config.directory.join("hosted-logins");
    let aws = Artifacts::ensure_aws_iam()?.class_path();
    let class_path = format!("{}:{aws}", Artifacts::ensure(&config.version)?.class_path());
    let output = Command::new("javac")
        .args(["-proc:none", "-cp", &class_path, "-d"])
        .arg(&classes)
        .arg(workspace_root().join("tests/clients/java/HostedLogins.java"))
        .output()
        .context("run javac; install a JDK of 17 or later")?;
    ensure!(output.status.success(), "javac failed: {}", String::from_utf8_lossy(&output.stderr));
    config.plugins = Some(format!("{}:{aws}", classes.display()).into());
    let key = |name: &str| format!("listener.name.{}.{name}", listener.to_lowercase());
    let bearer_module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;";
    Ok(config
        .property(&key("sasl.enabled.mechanisms"), "PLAIN,OAUTHBEARER,AWS_MSK_IAM")
        .property(&key("aws_msk_iam.sasl.jaas.config"), "HostedLogins$IamModule required;")
        .property(&key("oauthbearer.sasl.jaas.config"), bearer_module)
        .property(&key("oauthbearer.sasl.server.callback.handler.class"), "HostedLogins$Bearer"))
}
