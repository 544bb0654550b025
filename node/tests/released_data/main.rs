//! Opens a data directory of each release, and compares its contents with what that release said about them.
//!
//! Each archive in `recorded/` has a snapshot and a log. All but the first release's also have a stored secret and a
//! relay. `record` makes the archive of a new release. Never record an existing one again.

mod node;
mod record;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use redb::{ReadableDatabase, ReadableTableMetadata, TableHandle};
use serde_json::{Map, Value};

use self::node::{Node, WRAPPING_KEY};

const RESPONSES: &str = "responses.json";
/// The recorded clusters had this address, at which no test listens.
const BROKERS_IP: &str = "127.0.0.77";

/// The fields that come from the catalog alone, by the last part of their path. The first row is that of a link.
const STORED_FIELDS: [(&str, &[&str]); 7] = [
    ("", &["link_name", "cluster_link_id", "source_cluster_id", "destination_cluster_id", "topic_names"]),
    ("clusters", &["name", "cluster_id", "configs"]),
    ("nodes", &["name", "node_id"]),
    ("events", &["number", "time_ms", "kind", "cluster", "link", "topic", "from", "to"]),
    ("relays", &["name", "created_ms", "clusters", "links"]),
    ("configs", &["name", "value"]),
    ("mirrors", &["mirror_topic_name", "source_topic_name", "num_partitions"]),
];

fn stored_rows(path: &str, response: &Value) -> BTreeSet<String> {
    let (_, fields) = STORED_FIELDS.iter().rfind(|(end, _)| path.ends_with(end)).expect("the row of a link");
    let rows = response["data"].as_array().map_or(std::slice::from_ref(response), Vec::as_slice);
    let set = rows.iter().filter(|row| row["source"] != "DEFAULT_CONFIG");
    let stored = |row: &Value| {
        let mut values = Map::from_iter(fields.iter().map(|field| ((*field).to_owned(), row[field].clone())));
        // The status of a running mirror depends on its clusters.
        if row["mirror_status"] == "STOPPED" || row["mirror_status"] == "PAUSED" {
            values.extend(["mirror_status", "state_time_ms"].map(|field| (field.into(), row[field].clone())));
        }
        if row["mirror_status"] == "STOPPED" {
            let partitions = row["mirror_lags"].as_array().into_iter().flatten();
            values.insert("stopped".into(), partitions.map(|lag| lag["mirror_end_offset"].clone()).collect());
        }
        Value::from(values).to_string()
    };
    set.map(stored).collect()
}

fn check_has_snapshot_and_log(folder: &Path) -> Result<()> {
    // Opening repairs the file of a killed node, and the node under test must do that itself.
    let copy = folder.join("copy.redb");
    fs::copy(folder.join("data/raft.redb"), &copy)?;
    let store = redb::Database::open(copy)?;
    let store = store.begin_read()?;
    for name in ["snapshot", "log"] {
        let table = store.list_tables()?.find(|table| table.name() == name).context(name)?;
        ensure!(!store.open_untyped_table(table)?.is_empty()?, "the recording has no {name}");
    }
    Ok(())
}

fn open(archive: &Path) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    ensure!(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(folder).status()?.success());
    check_has_snapshot_and_log(folder)?;
    let recorded: Map<String, Value> = serde_json::from_slice(&fs::read(folder.join(RESPONSES))?)?;
    let node = Node::start(Path::new(env!("CARGO_BIN_EXE_lockstep")), folder, &[])?;
    for (path, response) in &recorded {
        let (old, mut new) = (stored_rows(path, response), stored_rows(path, &node.get(path)?));
        if path.ends_with("events") {
            new.retain(|event| old.contains(event));
        }
        ensure!(old == new, "{path} had {old:#?}, and now has {new:#?}");
    }
    if folder.join(WRAPPING_KEY).exists() {
        // A rotation decrypts every stored secret.
        node.cli("secret-key rotate --yes")?;
        node.connect_relay(&format!("{BROKERS_IP}:1"))?;
    }
    Ok(())
}

#[test]
fn the_data_of_every_release_opens_whole() -> Result<()> {
    let archives = fs::read_dir("tests/released_data/recorded")?.map(|entry| Ok(entry?.path()));
    let archives = archives.collect::<Result<Vec<_>>>()?;
    ensure!(archives.len() >= 6, "{archives:?}");
    std::thread::scope(|scope| {
        let opened = archives.iter().map(|path| scope.spawn(move || open(path).context(format!("{path:?}"))));
        Vec::from_iter(opened).into_iter().try_for_each(|thread| thread.join().expect("no panic"))
    })
}
