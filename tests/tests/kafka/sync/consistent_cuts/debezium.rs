//! Follows the guide to change data capture with Debezium and PostgreSQL, through a failover, a failback and a second
//! failover. The settings, the statements and the script come from the guide.
//!
//! A second connector has only one slot. It must lose changes, which shows that the lag is large enough.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests::kafka::artifacts::debezium_plugin_path;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::connect::Connect;
use tests::load::create_topic;
use tests::lockstep::fleet::Fleet;
use tests::lockstep::node::Node;
use tests::support::postgres::{self, Postgres};
use tests::support::process::{Process, stdout};
use tests::support::scenario::Scenario;
use tests::verify::compare::Side;
use tests::verify::image::LogImage;
use tests::wait_until;

use super::operator::{LIMIT, Operator};

const GUIDE: &str = include_str!("../../../../../docs/change-data-capture.md");
/// The names of the connectors, which are also the prefixes of their topics.
const SHOP: &str = "shop";
const CONTROL: &str = "shop-control";
const HEARTBEATS: &str = "__debezium-heartbeat";
const LINK: &str = "east-west";
const BACK_LINK: &str = "east-west-back";
const SNAPSHOT_ROWS: i64 = 10;
/// The pause makes the transactions of two clients interleave in the WAL.
const TRANSACTION: &str = "BEGIN;
INSERT INTO orders DEFAULT VALUES;
\\sleep 50 ms
INSERT INTO orders DEFAULT VALUES;
COMMIT;
";
/// A slot that is this far ahead of the standby has passed dozens of rows, which take about 150 bytes each.
const LAG_BYTES: i64 = 16 * 1024;

/// How often a topic has each change, by Debezium's `op` and the row's id.
type Changes = BTreeMap<(String, i64), usize>;

#[test]
fn debezium_loses_no_change_in_a_failover() {
    Scenario::share("debezium", |scenario| {
        let parent = scenario.directory();
        let (mut east, mut west) = KafkaCluster::start_both(
            KafkaConfig::single("east", parent),
            KafkaConfig::single("west", parent),
        )?;
        let mut shop = Shop::create(scenario, &east, &west)?;
        let worker = shop.start_worker(&east)?;
        shop.create_connectors(&east)?;

        let load = shop.start_load()?;
        shop.protect(&west, LINK)?;
        shop.check_script_reads_busy_topic()?;
        shop.stall(&east, &west)?;
        let worker = shop.fail_over(worker, &mut east, &west, LINK)?;
        shop.check_changes(load, &west).context("after the failover")?;
        shop.check_control(&west)?;
        shop.database.query(&for_standby(&block("sql", 1)?, &west))?;

        east.restart(1)?;
        wait_until("the failback starts", LIMIT, || {
            shop.operator.run(&format!("link failback {LINK} --discard --yes"))
        })?;
        shop.operator.wait_done(LINK)?;
        let load = shop.start_load()?;
        shop.protect(&east, BACK_LINK)?;
        shop.stall(&west, &east)?;
        let _worker = shop.fail_over(worker, &mut west, &east, BACK_LINK)?;
        shop.check_changes(load, &east).context("after the second failover")
    });
}

struct Shop<'a> {
    scenario: &'a Scenario,
    database: Postgres,
    connect: Connect,
    operator: Operator,
    /// The rows with the ids up to this one were deleted.
    last_deleted: i64,
}

impl<'a> Shop<'a> {
    fn create(scenario: &'a Scenario, east: &KafkaCluster, west: &KafkaCluster) -> Result<Self> {
        let parent = scenario.directory();
        let database = Postgres::start(parent)?;
        database.query(&format!(
            "CREATE TABLE orders (id bigserial PRIMARY KEY);
             INSERT INTO orders SELECT FROM generate_series(1, {SNAPSHOT_ROWS});
             CREATE PUBLICATION dbz_publication FOR TABLE orders"
        ))?;
        let script = parent.join("advance-slot");
        fs::write(&script, block("bash", 0)?)?;
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;

        let connect = Connect::create("connect", &east.bootstrap(), &parent.join("connect"))?;
        for connector in [SHOP, CONTROL] {
            create_topic(&east.bootstrap(), &topic(connector), 2, &[])?;
            create_topic(&east.bootstrap(), &format!("{HEARTBEATS}.{connector}"), 1, &[])?;
        }
        let operator = Operator { fleet: Fleet::bootstrap(parent, 1, false)? };
        for (name, bootstrap) in [east, west].map(|cluster| (cluster.name(), cluster.bootstrap())) {
            operator.run(&format!("cluster create {name} --bootstrap-server {bootstrap}"))?;
            fs::write(parent.join(format!("{name}.conf")), format!("bootstrap.servers={bootstrap}\n"))?;
        }
        operator.run(&format!(
            "link create {LINK} --source east --destination west --topics connect-*,{SHOP}*,{HEARTBEATS}.*"
        ))?;
        Ok(Self { scenario, database, connect, operator, last_deleted: 0 })
    }

    fn start_worker(&self, cluster: &KafkaCluster) -> Result<Process> {
        let mut settings = block("properties", 0)?;
        settings += &format!("plugin.path={}\n", debezium_plugin_path()?.display());
        for part in ["key", "value"] {
            settings += &format!("{part}.converter=org.apache.kafka.connect.json.JsonConverter\n");
            settings += &format!("{part}.converter.schemas.enable=false\n");
        }
        self.connect.spawn(cluster, &settings, &[("CLUSTER", cluster.name())])
    }

    /// Returns once both connectors have taken their snapshots.
    fn create_connectors(&self, cluster: &KafkaCluster) -> Result<()> {
        for name in [SHOP, CONTROL] {
            let mut config = json!({
                "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
                "plugin.name": "pgoutput",
                "database.hostname": "127.0.0.1",
                "database.port": self.database.port().to_string(),
                "database.user": postgres::NAME,
                "database.dbname": postgres::NAME,
                "topic.prefix": name,
                "heartbeat.interval.ms": "1000",
                // The offsets topic then gets records more often than a fetch waits by default.
                "poll.interval.ms": "50",
                "tombstones.on.delete": "false",
            });
            for line in block("properties", 1)?.lines() {
                let (key, value) = line.split_once('=').context("a setting has no value")?;
                config[key] = value.into();
            }
            if name == CONTROL {
                config["slot.name"] = "control".into();
            }
            self.connect.create_connector(name, &config, LIMIT)?;
        }
        let snapshot = self.expected_changes()?;
        [SHOP, CONTROL].into_iter().try_for_each(|name| {
            wait_until(&format!("'{name}' has its snapshot"), LIMIT, || {
                ensure!(read_changes(cluster, name)? == snapshot, "{:#}", self.connect.task_status(name)?);
                Ok(())
            })
        })
    }

    fn start_load(&self) -> Result<Process> {
        let file = self.scenario.directory().join("load.sql");
        fs::write(&file, TRANSACTION)?;
        let mut command = self.database.client("pgbench")?;
        command.args(["--no-vacuum", "--client=2", "--rate=25", "--time=3600", "--file"]).arg(&file);
        Process::spawn("pgbench", command, &file.with_extension("log"))
    }

    /// Creates the standby's slot, and checks that the script moves it.
    fn protect(&self, standby: &KafkaCluster, link: &str) -> Result<()> {
        self.database.query(&for_standby(&block("sql", 0)?, standby))?;
        let copied = self.slot_position(&slot(standby))?;
        wait_until("the script advances the slot", LIMIT, || {
            self.advance_slot(standby)?;
            ensure!(self.slot_position(&slot(standby))? > copied, "the slot has not moved");
            Ok(())
        })?;
        let path = format!("/kafka/v3/clusters/{}/links/{link}", standby.name());
        wait_until("the link's cut is consistent", LIMIT, || {
            let cut = self.operator.fleet.any()?.get_json(&path)?["protection"]["cut"].take();
            ensure!(cut["consistent"] == true, "{cut:#}");
            Ok(())
        })?;
        self.scenario.note(&format!("the slot follows {}", standby.name()));
        Ok(())
    }

    fn advance_slot(&self, standby: &KafkaCluster) -> Result<()> {
        self.shell(&for_standby(&block("sh", 0)?, standby))
    }

    /// East's offsets topic is never quiet. The script must still get to the slot, which the connector holds.
    fn check_script_reads_busy_topic(&self) -> Result<()> {
        let error =
            self.shell(&block("sh", 0)?.replace("west", "east")).err().context("an active slot has moved")?;
        ensure!(error.to_string().contains("is active"), error.context("read a busy offsets topic"));
        Ok(())
    }

    fn shell(&self, command: &str) -> Result<()> {
        stdout(self.database.client("sh")?.current_dir(self.scenario.directory()).args(["-c", command]))
            .map(drop)
    }

    fn slot_position(&self, slot: &str) -> Result<i64> {
        let sql = format!(
            "SELECT confirmed_flush_lsn - '0/0' FROM pg_replication_slots WHERE slot_name = '{slot}'"
        );
        self.database.query(&sql)?.parse().with_context(|| format!("the slot '{slot}' has no position"))
    }

    /// Returns the `lsn_commit` of the shop's last record in the cluster's offsets topic.
    fn stored_position(&self, cluster: &KafkaCluster) -> Result<i64> {
        let records = read_json(cluster, self.connect.offsets())?;
        let (key, value) =
            records.iter().rfind(|(key, _)| key[0] == SHOP).context("no position is stored")?;
        value["lsn_commit"].as_i64().with_context(|| format!("{key} has no commit: {value}"))
    }

    /// Freezes the node until the source has confirmed changes that the standby lacks. One of them is a deletion, which
    /// no snapshot could bring back.
    fn stall(&mut self, source: &KafkaCluster, standby: &KafkaCluster) -> Result<()> {
        self.node()?.pause()?;
        let wait_confirmed = |shop: &Self| {
            let end: i64 = shop.database.query("SELECT pg_current_wal_lsn() - '0/0'")?.parse()?;
            let mut slots = vec![slot(source)];
            slots.extend((standby.name() == "west").then(|| "control".to_owned()));
            slots.iter().try_for_each(|slot| {
                wait_until(&format!("'{slot}' has passed the standby"), LIMIT, || {
                    ensure!(shop.slot_position(slot)? > end + LAG_BYTES, "it has not");
                    Ok(())
                })
            })
        };
        // The node may still receive what it has requested before it was frozen.
        wait_confirmed(self)?;
        self.last_deleted += 1;
        self.database.query(&format!("DELETE FROM orders WHERE id = {}", self.last_deleted))?;
        wait_confirmed(self)?;
        self.advance_slot(standby).context("run the script during the lag")
    }

    fn node(&mut self) -> Result<&mut Node> {
        let name = self.operator.fleet.names().pop().context("the fleet has no node")?;
        self.operator.fleet.node(&name)
    }

    /// Kills the source and its worker, and returns the standby's worker.
    fn fail_over(
        &mut self,
        mut worker: Process,
        source: &mut KafkaCluster,
        standby: &KafkaCluster,
        link: &str,
    ) -> Result<Process> {
        source.kill(1)?;
        worker.kill()?;
        self.node()?.resume()?;
        let plan = self.node()?.cli(&["link", "failover", link, "--dry-run", "-o", "json"])?;
        ensure!(plan.contains(&format!("source connectors '{SHOP}'")), "{plan}");
        let ends = self.scenario.directory().join(format!("{link}.json"));
        self.operator.run(&format!("link failover {link} --yes --wait=2m --ends {}", ends.display()))?;
        let ends: Value = serde_json::from_slice(&fs::read(ends)?)?;
        ensure!(ends["consistent"] == true, "{ends:#}");
        let lost_bytes = self.slot_position(&slot(source))? - self.stored_position(standby)?;
        ensure!(lost_bytes > LAG_BYTES, "the source's slot is only {lost_bytes} bytes ahead");
        self.scenario.note(&format!("{} lacks {lost_bytes} bytes of confirmed WAL", standby.name()));
        self.advance_slot(standby).context("run the script after the failover")?;
        wait_until("the script refuses a slot that is ahead", LIMIT, || {
            let command = for_standby(&block("sh", 0)?, standby).replace(&slot(standby), &slot(source));
            let error = self.shell(&command).err().context("it has succeeded")?;
            ensure!(error.to_string().contains("cannot advance replication slot"), error);
            Ok(())
        })?;
        self.start_worker(standby)
    }

    /// Returns the changes that have led to the table's rows.
    fn expected_changes(&self) -> Result<Changes> {
        let mut changes = Changes::new();
        let rows = self.database.query("SELECT id FROM orders")?;
        for id in rows.lines().map(str::parse).chain((1..=self.last_deleted).map(Ok)) {
            let id = id?;
            changes.insert((if id <= SNAPSHOT_ROWS { "r" } else { "c" }.to_owned(), id), 1);
        }
        changes.extend((1..=self.last_deleted).map(|id| (("d".to_owned(), id), 1)));
        Ok(changes)
    }

    /// Stops the load, and checks that the cluster gets every change once. A second snapshot would add changes.
    fn check_changes(&self, mut load: Process, cluster: &KafkaCluster) -> Result<()> {
        load.check_running()?;
        load.kill()?;
        wait_until("the load's sessions have ended", LIMIT, || {
            let sessions =
                self.database.query("SELECT pid FROM pg_stat_activity WHERE application_name = 'pgbench'")?;
            ensure!(sessions.is_empty(), "{sessions}");
            Ok(())
        })?;
        let found = self.read_all_changes(cluster, SHOP)?.map_err(anyhow::Error::msg)?;
        let expected = self.expected_changes()?;
        let missing = Vec::from_iter(expected.keys().filter(|change| !found.contains_key(change)));
        let extra =
            Vec::from_iter(found.iter().filter(|(change, count)| expected.get(change) != Some(count)));
        ensure!(
            missing.is_empty() && extra.is_empty(),
            "missing: {missing:?}, repeated or unknown: {extra:?}"
        );
        self.scenario.note(&format!("{} has each of {} changes once", cluster.name(), found.len()));
        Ok(())
    }

    /// Debezium refuses to start only if the slot's `restart_lsn` has also passed its position. Otherwise it skips.
    fn check_control(&self, cluster: &KafkaCluster) -> Result<()> {
        match self.read_all_changes(cluster, CONTROL)? {
            Ok(found) => {
                let lost =
                    self.expected_changes()?.keys().filter(|change| !found.contains_key(change)).count();
                ensure!(lost > 0, "the connector with one slot has lost nothing");
                self.scenario.note(&format!("the connector with one slot has skipped {lost} changes"));
            }
            Err(trace) => {
                ensure!(trace.contains("no longer available"), "{trace}");
                self.scenario.note("the connector with one slot has failed");
            }
        }
        Ok(())
    }

    /// Waits until the connector has reached a new row. Returns its changes, or the trace with which it has failed.
    fn read_all_changes(&self, cluster: &KafkaCluster, connector: &str) -> Result<Result<Changes, String>> {
        let last: i64 = self.database.query("INSERT INTO orders DEFAULT VALUES RETURNING id")?.parse()?;
        wait_until(&format!("'{connector}' has the last row"), LIMIT, || {
            let changes = read_changes(cluster, connector)?;
            if changes.keys().any(|(_, id)| *id == last) {
                return Ok(Ok(changes));
            }
            let status = self.connect.task_status(connector)?;
            ensure!(status["state"] == "FAILED", "{status:#}");
            Ok(Err(status["trace"].to_string()))
        })
    }
}

fn topic(connector: &str) -> String {
    format!("{connector}.public.orders")
}

fn slot(cluster: &KafkaCluster) -> String {
    format!("{SHOP}_{}", cluster.name())
}

fn read_changes(cluster: &KafkaCluster, connector: &str) -> Result<Changes> {
    let mut changes = Changes::new();
    for (key, value) in read_json(cluster, topic(connector))? {
        let operation = value["op"].as_str().context("a change has no operation")?;
        *changes
            .entry((operation.to_owned(), key["id"].as_i64().context("a change has no id")?))
            .or_default() += 1;
    }
    Ok(changes)
}

/// Returns the key and the value of each committed record.
fn read_json(cluster: &KafkaCluster, topic: String) -> Result<Vec<(Value, Value)>> {
    let side = Side { name: "cluster", bootstrap: cluster.bootstrap(), topic };
    let parse = |bytes: Option<Vec<u8>>| serde_json::from_slice::<Value>(&bytes.unwrap_or_default());
    let records = LogImage::read_all(&side)?.into_iter().flat_map(|log| log.records.into_values());
    records.map(|record| Ok((parse(record.key)?, parse(record.value)?))).collect()
}

/// Returns one of the guide's code blocks in this language, without the indentation of its list.
fn block(language: &str, index: usize) -> Result<String> {
    let fence = format!("```{language}\n");
    let text = GUIDE
        .split(&fence)
        .nth(index + 1)
        .with_context(|| format!("the guide lacks a block of {language}"))?;
    let lines = text.lines().map(|line| line.strip_prefix("   ").unwrap_or(line));
    Ok(lines.take_while(|line| *line != "```").flat_map(|line| [line, "\n"]).collect())
}

/// Exchanges east and west in a command of the guide if the standby is east.
fn for_standby(command: &str, standby: &KafkaCluster) -> String {
    if standby.name() == "west" {
        return command.to_owned();
    }
    Vec::from_iter(command.split("east").map(|part| part.replace("west", "east"))).join("west")
}
