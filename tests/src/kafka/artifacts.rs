//! Downloads Apache Kafka with Maven into `.kafka/<version>/` and caches it there. Several processes may call
//! this module at once. An incomplete download is repeated.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::workspace_root;

/// The Kafka versions that the tests cover. Any other published version can be started too.
pub const KAFKA_VERSIONS: [&str; 3] = ["3.9.1", "4.1.1", "4.4.0"];
/// The version that tests use when the version does not matter.
pub const KAFKA_DEFAULT: &str = "4.4.0";

/// The oldest supported source version. Its topics have no ids.
pub const KAFKA_OLDEST_SOURCE: &str = "2.4.1";
/// The oldest supported destination version. Brokers support DescribeProducers since 2.8 (KIP-664).
pub const KAFKA_OLDEST_DESTINATION: &str = "2.8.2";

/// The version is pinned, because Maven's default is from 2014.
const DEPENDENCY_PLUGIN: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1";
/// The version of MirrorMaker 2 that the benchmark compares with. The artifacts of 4.4.0 are incomplete.
pub const MIRROR_MAKER_DEFAULT: &str = "4.1.1";
/// The Maven modules that a broker needs.
const BROKER: [&str; 1] = ["kafka_2.13"];
const MIRROR_MAKER: [&str; 2] = ["connect-mirror", "connect-runtime"];
const CONNECT: [&str; 2] = ["connect-runtime", "connect-file"];
const TOOLS: [&str; 1] = ["kafka-tools"];
const STREAMS: [&str; 1] = ["kafka-streams"];
const FLINK: [&str; 3] = [
    "org.apache.flink:flink-clients",
    "org.apache.flink:flink-connector-base",
    "org.apache.flink:flink-connector-kafka@5.0.0-2.2",
];
const FLINK_VERSION: &str = "2.2.1";
/// AWS's client library for MSK, which brings the signer of the AWS SDK.
const AWS_IAM: [&str; 1] = ["software.amazon.msk:aws-msk-iam-auth"];
const AWS_IAM_VERSION: &str = "2.4.0";
/// An OAuth token server for tests.
const TOKEN_SERVER: [&str; 1] = ["no.nav.security:mock-oauth2-server"];
const TOKEN_SERVER_VERSION: &str = "6.0.2";
const APICURIO_VERSION: &str = "2.3.1.Final";
const DEBEZIUM_VERSION: &str = "3.8.0.Final";
const KEYCLOAK_VERSION: &str = "26.7.3";
/// Kafka depends only on slf4j-api. A broker needs a binding of the matching version to write logs.
const SLF4J_BINDING: &str = "1.7.36";
/// The file that marks a download as complete. It is written last.
const MARKER: &str = "complete";

/// The jars of one Kafka version's brokers, of its MirrorMaker 2, its command-line tools, or Kafka Streams.
#[derive(Clone, Debug)]
pub struct Artifacts {
    pub version: String,
    jars: PathBuf,
}

impl Artifacts {
    /// Returns the jars of `version`, downloading them when they are not there.
    pub fn ensure(version: &str) -> Result<Artifacts> {
        check_version(version)?;
        Self::ensure_modules(version, version, &BROKER)
    }

    /// Like [`ensure`](Self::ensure), for MirrorMaker 2.
    pub fn ensure_mirror_maker(version: &str) -> Result<Artifacts> {
        check_version(version)?;
        Self::ensure_modules(version, &format!("mirror-maker-{version}"), &MIRROR_MAKER)
    }

    /// Like [`ensure`](Self::ensure), for Kafka's command-line tools.
    pub fn ensure_tools(version: &str) -> Result<Artifacts> {
        check_version(version)?;
        Self::ensure_modules(version, &format!("tools-{version}"), &TOOLS)
    }

    /// Like [`ensure`](Self::ensure), for Kafka Streams.
    pub fn ensure_streams(version: &str) -> Result<Artifacts> {
        check_version(version)?;
        Self::ensure_modules(version, &format!("streams-{version}"), &STREAMS)
    }

    /// Like [`ensure`](Self::ensure), for Kafka Connect and its file connectors, in the version of MirrorMaker 2.
    pub fn ensure_connect() -> Result<Artifacts> {
        Self::ensure_modules(MIRROR_MAKER_DEFAULT, &format!("connect-{MIRROR_MAKER_DEFAULT}"), &CONNECT)
    }

    /// Like [`ensure`](Self::ensure), for Apache Flink and its Kafka connector.
    pub fn ensure_flink() -> Result<Artifacts> {
        Self::ensure_modules(FLINK_VERSION, &format!("flink-{FLINK_VERSION}"), &FLINK)
    }

    /// Like [`ensure`](Self::ensure), for AWS's IAM library.
    pub fn ensure_aws_iam() -> Result<Artifacts> {
        Self::ensure_modules(AWS_IAM_VERSION, &format!("aws-iam-{AWS_IAM_VERSION}"), &AWS_IAM)
    }

    /// Like [`ensure`](Self::ensure), for the OAuth token server.
    pub fn ensure_token_server() -> Result<Artifacts> {
        let folder = format!("token-server-{TOKEN_SERVER_VERSION}");
        Self::ensure_modules(TOKEN_SERVER_VERSION, &folder, &TOKEN_SERVER)
    }

    fn ensure_modules(version: &str, folder: &str, modules: &[&str]) -> Result<Artifacts> {
        let directory = download_once(folder, |directory| download(version, modules, directory))?;
        Ok(Artifacts { version: version.to_owned(), jars: directory.join("jars") })
    }

    /// Returns the argument of `java -cp`.
    pub fn class_path(&self) -> String {
        format!("{}/*", self.jars.display())
    }

    /// Returns the path of the class data sharing archive that `archive_classes` creates.
    pub fn class_archive(&self) -> PathBuf {
        self.jars.with_file_name("classes.jsa")
    }
}

/// Returns the jar that starts Apicurio Registry, downloading it when it is not there.
pub fn apicurio_jar() -> Result<PathBuf> {
    let artifact = format!("io.apicurio:apicurio-registry-app:{APICURIO_VERSION}:tar.gz:all");
    let contents = unpack_once("apicurio", APICURIO_VERSION, &artifact)?;
    Ok(contents.join(format!("apicurio-registry-app-{APICURIO_VERSION}-runner.jar")))
}

/// Returns a `plugin.path` with Debezium's connector for PostgreSQL, downloading it when it is not there.
pub fn debezium_plugin_path() -> Result<PathBuf> {
    let artifact = format!("io.debezium:debezium-connector-postgres:{DEBEZIUM_VERSION}:tar.gz:plugin");
    unpack_once("debezium", DEBEZIUM_VERSION, &artifact)
}

/// Returns the folder of Keycloak's distribution, downloading it when it is not there.
pub fn keycloak_home() -> Result<PathBuf> {
    let artifact = format!("org.keycloak:keycloak-quarkus-dist:{KEYCLOAK_VERSION}:tar.gz");
    let contents = unpack_once("keycloak", KEYCLOAK_VERSION, &artifact)?;
    Ok(contents.join(format!("keycloak-{KEYCLOAK_VERSION}")))
}

/// Returns the folder with the contents of an archive from Maven.
fn unpack_once(name: &str, version: &str, artifact: &str) -> Result<PathBuf> {
    let directory = download_once(&format!("{name}-{version}"), |directory| {
        fs::write(directory.join("pom.xml"), pom_text(version, &[]))?;
        maven(artifact, directory, "unpack", &format!("-Dartifact={artifact}"))
    })?;
    Ok(directory.join("jars"))
}

/// Returns the directory of the Kafka jars and of manually started clusters. Git ignores it.
pub fn kafka_home() -> PathBuf {
    workspace_root().join(".kafka")
}

/// Checks that a version has only digits and dots, because it becomes part of a path and of an XML file.
fn check_version(version: &str) -> Result<()> {
    let parts: Vec<&str> = version.split('.').collect();
    let numeric = |part: &&str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if parts.len() != 3 || !parts.iter().all(numeric) {
        bail!("{version:?} is not a Kafka version; expected three numbers such as {KAFKA_DEFAULT}");
    }
    Ok(())
}

/// Returns the directory `folder`, which `download` fills unless it is complete.
fn download_once(folder: &str, download: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let directory = kafka_home().join(folder);
    let marker = directory.join(MARKER);
    if marker.exists() {
        return Ok(directory);
    }
    fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
    // All versions share one lock, because Maven 3 cannot share its local repository between processes.
    let lock_path = kafka_home().join("download.lock");
    let lock = File::create(&lock_path).with_context(|| format!("create {}", lock_path.display()))?;
    lock.lock().with_context(|| format!("lock {}", lock_path.display()))?;
    if !marker.exists() {
        download(&directory)?;
        fs::write(&marker, "").with_context(|| format!("write {}", marker.display()))?;
    }
    Ok(directory)
}

fn download(version: &str, modules: &[&str], directory: &Path) -> Result<()> {
    let jars = directory.join("jars");
    if jars.exists() {
        fs::remove_dir_all(&jars).with_context(|| format!("remove half-finished {}", jars.display()))?;
    }
    let pom = directory.join("pom.xml");
    fs::write(&pom, pom_text(version, modules)).with_context(|| format!("write {}", pom.display()))?;
    let what = format!("{} {version}", modules.join(" and "));
    maven(&what, directory, "copy-dependencies", "-DincludeScope=runtime")?;
    for module in modules {
        let [_, artifact, version] = coordinates(module, version);
        let jar = jars.join(format!("{artifact}-{version}.jar"));
        if !jar.exists() {
            bail!("Maven succeeded without {}", jar.display());
        }
    }
    Ok(())
}

/// Runs a goal of the dependency plugin on the project in `directory`, with the output in its folder `jars`.
fn maven(what: &str, directory: &Path, goal: &str, property: &str) -> Result<()> {
    eprintln!("fetching {what} with Maven");
    let output = Command::new("mvn")
        .args(["-q", "-B", "-f"])
        .arg(directory.join("pom.xml"))
        .arg(format!("{DEPENDENCY_PLUGIN}:{goal}"))
        .arg(property)
        .arg(format!("-DoutputDirectory={}", directory.join("jars").display()))
        .output()
        .context("run mvn; install Maven 3.8 or later (Debian package maven)")?;
    if !output.status.success() {
        bail!(
            "Maven could not fetch {what} ({}):\n{}{}",
            output.status,
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(())
}

/// Returns the parts of `[GROUP:]ARTIFACT[@VERSION]`. A module without a group is one of Apache Kafka's.
fn coordinates<'a>(module: &'a str, default_version: &'a str) -> [&'a str; 3] {
    let (module, version) = module.split_once('@').unwrap_or((module, default_version));
    let (group, artifact) = module.split_once(':').unwrap_or(("org.apache.kafka", module));
    [group, artifact, version]
}

fn pom_text(version: &str, modules: &[&str]) -> String {
    let dependency = |module: &&str| {
        let [group, module, version] = coordinates(module, version);
        format!(
            r#"
    <dependency>
      <groupId>{group}</groupId>
      <artifactId>{module}</artifactId>
      <version>{version}</version>
    </dependency>"#
        )
    };
    let dependencies: String = modules.iter().map(dependency).collect();
    format!(
        r#"<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>lockstep</groupId>
  <artifactId>kafka-for-tests</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>{dependencies}
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-simple</artifactId>
      <version>{SLF4J_BINDING}</version>
    </dependency>
  </dependencies>
</project>
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_numeric_versions() {
        for good in KAFKA_VERSIONS {
            check_version(good).unwrap();
        }
        for bad in ["", "4", "4.4", "4.4.0.1", "4.4.x", "../4.4.0", "4..0"] {
            assert!(check_version(bad).is_err(), "{bad:?} was taken");
        }
    }
}
