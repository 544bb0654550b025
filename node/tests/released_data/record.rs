//! Lets a released binary fill a data directory, beside in-memory clusters.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use broker::{Settings, TcpCluster, TopicConfigs, system_clock};
use serde_json::{Map, Value};
use test_client::batch::{self, BatchIdentity, Record};

use crate::node::{Node, RELAY_TOKEN, WRAPPING_KEY, wait_for};
use crate::{BROKERS_IP, RESPONSES};

/// A node writes a snapshot after 5,000 entries. The other entries give it the time to do so.
const SNAPSHOT_ENTRIES: u32 = 5_200;
const GROUPS: &str = r#"consumer.offset.group.filters={"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;

/// Writes the archive that `LOCKSTEP_RECORD_FILE` names, with the binary in `LOCKSTEP_OLDER_BIN`.
#[test]
#[ignore = "records a new release"]
fn record_a_release() -> Result<()> {
    let variable = |name: &str| std::env::var_os(name).map(PathBuf::from).context(format!("set {name}"));
    let (binary, archive) = (variable("LOCKSTEP_OLDER_BIN")?, variable("LOCKSTEP_RECORD_FILE")?);
    let folder = tempfile::tempdir()?;
    fill(&binary, folder.path())?;
    fs::remove_file(folder.path().join("node.log"))?;
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "--numeric-owner", "-czf"]).arg(archive).arg("-C").arg(folder.path());
    ensure!(tar.arg(".").status()?.success(), "tar has failed");
    Ok(())
}

fn cluster(runtime: &tokio::runtime::Runtime, name: &str, topics: &[&str]) -> Result<TcpCluster> {
    let settings = |brokers| Settings::new(&format!("id-{name}"), brokers, rand::random());
    let served = runtime.block_on(TcpCluster::listen(BROKERS_IP.parse()?, &[0], settings, system_clock()))?;
    for (topic, partitions) in topics.iter().zip(1..) {
        served.cluster.with(|state| {
            state.create_topic(topic, partitions, 1, TopicConfigs::default());
            let now_ms = state.now_ms();
            for partition in 0..partitions {
                let records = batch::write(
                    &vec![Record::new(now_ms, "v"); 3 + partition as usize],
                    BatchIdentity::NONE,
                );
                let log = &mut state.partition_mut(topic, partition).expect("a partition").log;
                log.append(&records, &TopicConfigs::default().rules(), 0, now_ms).expect("appended");
            }
        });
    }
    Ok(served)
}

/// The link `east-west` and the secrets are in the snapshot. The other links and all stops are only in the log.
fn fill(binary: &Path, folder: &Path) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let east = cluster(&runtime, "east", &["active", "paused", "stopped", "moved"])?;
    let west = cluster(&runtime, "west", &[])?;
    let north = cluster(&runtime, "north", &["relayed"])?;
    let knows = |line: &str| {
        Command::new(binary).args(line.split(' ')).arg("--help").output().map(|run| run.status.success())
    };
    // The first release has neither relays nor encrypted secrets.
    let has_relays = knows("relay")?;
    if has_relays {
        fs::write(folder.join(WRAPPING_KEY), "a-wrapping-key-of-more-than-32-characters\n")?;
    }
    let node = Node::start(binary, folder, &["--bootstrap", "--node-name=recorded"])?;
    node.cli(&format!("cluster create east --bootstrap-server={}", east.bootstrap))?;
    node.cli(&format!("cluster create west --bootstrap-server={}", west.bootstrap))?;
    node.cli("link create east-west --source=east --destination=west --config=metadata.max.age.ms=1000")?;
    node.cli(&format!("link update east-west --config={GROUPS} --config=consumer.offset.sync.enable=true"))?;
    for topic in ["active", "paused", "stopped"] {
        mirror(&node, "east-west", topic)?;
    }
    let mut _relay = None;
    if has_relays {
        let login = "security.protocol=SASL_PLAINTEXT,sasl.mechanism=PLAIN,sasl.username=user,sasl.password=not-a-real-password";
        node.cli(&format!("cluster create locked --bootstrap-server={BROKERS_IP}:1 --cluster-id=id-locked --no-validate --config={login}"))?;
        fs::write(folder.join(RELAY_TOKEN), node.cli("relay create site")?)?;
        _relay = Some(node.connect_relay(&north.bootstrap)?);
    }
    cause_snapshot(&node)?;

    node.cli("mirror pause paused --link=east-west")?;
    node.cli("mirror failover stopped --link=east-west --yes --wait")?;
    let relay = if has_relays { " --config=connection.relay=site" } else { "" };
    node.cli(&format!("cluster create north --bootstrap-server={}{relay}", north.bootstrap))?;
    node.cli("link create north-west --source=north --destination=west")?;
    mirror(&node, "north-west", "relayed")?;
    if knows("link promote")? {
        node.cli("link create move --source=east --destination=west --config=metadata.max.age.ms=2000")?;
        mirror(&node, "move", "moved")?;
        node.cli("link promote move --reverse --yes --wait")?;
    }
    fs::write(folder.join(RESPONSES), format!("{:#}\n", responses(&node, has_relays)?))?;
    Ok(())
}

fn mirror(node: &Node, link: &str, topic: &str) -> Result<()> {
    node.cli(&format!("mirror create {topic} --link={link}"))?;
    wait_for(|| {
        let row = node.get(&format!("/kafka/v3/clusters/west/links/{link}/mirrors/{topic}"))?;
        let partition = &row["mirror_lags"][0];
        let has_records = partition["last_source_fetch_offset"].as_i64() > Some(0) && partition["lag"] == 0;
        ensure!(row["mirror_status"] == "ACTIVE" && has_records, "{row:#}");
        Ok(())
    })
}

/// Fills the Raft log with commands that change nothing.
fn cause_snapshot(node: &Node) -> Result<()> {
    let nodes = node.get("/lockstep/v1/nodes")?;
    let id = nodes["data"][0]["node_id"].as_str().context("a node id")?;
    (0..SNAPSHOT_ENTRIES).try_for_each(|_| node.post(&format!("/lockstep/v1/nodes/{id}:undrain")).map(drop))
}

/// Returns what the node says about its stored state, by path.
fn responses(node: &Node, has_relays: bool) -> Result<Value> {
    let mut paths = Vec::from(["clusters", "nodes", "events"].map(|list| format!("/lockstep/v1/{list}")));
    paths.extend(has_relays.then(|| "/lockstep/v1/relays".to_owned()));
    for cluster in ["east", "west"] {
        let links = format!("/kafka/v3/clusters/{cluster}/links");
        for link in node.get(&links)?["data"].as_array().context("a list of links")? {
            let link = format!("{links}/{}", link["link_name"].as_str().context("a name")?);
            paths.extend([format!("{link}/configs"), format!("{link}/mirrors"), link]);
        }
    }
    let responses = paths.into_iter().map(|path| Ok((path.clone(), node.get(&path).context(path)?)));
    Ok(responses.collect::<Result<Map<_, _>>>()?.into())
}
