//! Tests GSSAPI against MIT's KDC and real brokers, which end every session after a few seconds.

mod realm;

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use realm::{KerberosKafka, MODULE, REALM, Realm};
use tests::load::create_topic;
use tests::load::transactions::{TransactionalLoad, TransactionsConfig, wait_ended};
use tests::lockstep::mirror::{mirrored, wait_caught_up};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::login_examples::write_login_example;
use tests::support::process::Signal;
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, Side};
use tests::verify::wire::RawReader;

const LINK: &str = "east-west";
const TOPIC: &str = "ledger";
const OTHER_LINK: &str = "other";
const OTHER_TOPIC: &str = "orders";
const WAIT_LIMIT: Duration = Duration::from_secs(120);

#[test]
fn client_files_log_in_and_each_mistake_names_its_fix() {
    Scenario::share("kerberos-files", |scenario| {
        let directory = scenario.directory();
        let mut realm = Realm::start(directory)?;
        for user in ["mirror", "outdated", "deleted", "late"] {
            realm.add(user, "1d")?;
        }
        realm.add("brief", "2s")?;
        realm.kinit("brief", "expired-cache")?;
        realm.kinit("mirror", "cache")?;
        realm.admin(&["cpw", "-randkey", "outdated"])?;
        realm.admin(&["delprinc", "-force", "deleted"])?;
        let east = realm.kafka("east", "mirror")?;
        let mut node = Node::bootstrap("node-1", directory)?;
        realm.restart_node(&mut node, "krb5.conf")?;

        for name in ["login-kerberos-java", "login-kerberos-librdkafka"] {
            let file = write_login_example(name, &east.tls, directory, &[("EXAMPLE.COM", REALM)])?;
            node.cli(&["cluster", "create", name, "--config", &file])?;
            // The update logs in with the stored configs.
            node.cli(&["cluster", "update", name, "--config", "client.id=other"])?;
            node.cli(&["cluster", "delete", name])?;
        }
        ensure!(realm.issued("mirror")? == 2, "kinit and the node each need one ticket");
        check_credentials(&realm, &node, &east)?;

        let (late, mirror) = (keytab(&realm, "late"), keytab(&realm, "mirror"));
        log_in(&realm, &node, &east.plain, &mirror)?;
        realm.signal(Signal::STOP)?;
        fails_with(log_in(&realm, &node, &east.plain, &late), "every node must reach a KDC")?;
        log_in(&realm, &node, &east.plain, &mirror).context("cached tickets need no KDC")?;
        // The node stops in order although a thread still waits for the KDC.
        realm.restart_node(&mut node, "krb5.conf")?;

        realm.restart_kdc(Some("+1h"))?;
        fails_with(
            log_in(&realm, &node, &east.plain, &late),
            "refused the ticket, so synchronize the clocks",
        )?;
        realm.restart_node(&mut node, "own-clock.conf")?;
        fails_with(log_in(&realm, &node, &east.plain, &late), "; synchronize the clocks")
    });
}

fn check_credentials(realm: &Realm, node: &Node, east: &KerberosKafka) -> Result<()> {
    let try_keys = |keys: &str| log_in(realm, node, &east.plain, keys);
    let cache = |name: &str| {
        format!("sasl.jaas.config={MODULE} useTicketCache=true ticketCache='{}';", realm.path(name))
    };
    let (mirror, own_file) = (keytab(realm, "mirror"), node.data().join("mirror.keytab"));
    fs::copy(realm.keytab("mirror"), &own_file)?;
    for (keys, expected) in [
        (keytab(realm, "missing"), "cannot read"),
        (keytab(realm, "outdated"), "key is wrong or outdated"),
        (keytab(realm, "deleted"), "check the principal and its realm"),
        (format!("{mirror}sasl.kerberos.principal=late"), "has no key for late"),
        (format!("{mirror}sasl.kerberos.service.name=other"), "check sasl.kerberos.service.name"),
        (
            format!("sasl.jaas.config={MODULE} useKeyTab=true keyTab='{}';", own_file.display()),
            "own data directory",
        ),
        (cache("cache").replace(';', " principal=late;"), "does not match"),
        ("sasl.mechanism=GSSAPI".to_owned(), "run kinit"),
    ] {
        fails_with(try_keys(&keys), expected)?;
    }
    let by_address = east.plain.replace("localhost", "127.0.0.1");
    fails_with(
        log_in(realm, node, &by_address, &mirror),
        "must use the host names in the brokers' principals",
    )?;
    wait_for(|| fails_with(try_keys(&cache("expired-cache")), "run kinit"))?;

    try_keys(&cache("cache"))?;
    realm.kinit("mirror", "expired-cache")?;
    try_keys(&cache("expired-cache"))?;
    realm.kinit("mirror", "default-cache")?;
    wait_for(|| try_keys("sasl.mechanism=GSSAPI"))?;
    realm.rotate("outdated")?;
    try_keys(&keytab(realm, "outdated"))?;
    let trace = realm.path("kinit-was-run");
    try_keys(&format!("{mirror}sasl.kerberos.kinit.cmd=touch {trace}"))?;
    ensure!(!fs::exists(trace)?, "the kinit command was run");
    Ok(())
}

#[test]
fn a_link_outlives_ticket_expiries_a_key_rotation_and_a_frozen_kdc() {
    Scenario::share("kerberos-link", |scenario| {
        let mut realm = Realm::start(scenario.directory())?;
        realm.add("reader", "12s")?;
        realm.add("writer/node", "12s")?;
        realm.add("reader/steady", "1d")?;
        realm.add("writer/steady", "1d")?;
        let (east, west) = (realm.kafka("east", "reader")?, realm.kafka("west", "writer")?);
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        realm.restart_node(&mut node, "krb5.conf")?;
        let tls = format!("security.protocol=SASL_SSL\nssl.ca.location={}\n", realm.path("ca.pem"));
        let file = client_file(&realm, &west.tls, &format!("{tls}{}", keytab(&realm, "writer/node")))?;
        node.cli(&["cluster", "create", "west", "--config", &file])?;
        let mut loads = Vec::new();
        for (link, topic, reader) in [(LINK, TOPIC, "reader"), (OTHER_LINK, OTHER_TOPIC, "reader/steady")] {
            create_topic(&east.cluster.bootstrap(), topic, 2, &[])?;
            let file = client_file(&realm, &east.plain, &keytab(&realm, reader))?;
            node.cli(&["link", "create", link, "--destination", "west", "--config", &file])?;
            node.cli(&["mirror", "create", topic, "--link", link])?;
            let load = TransactionalLoad::start(&TransactionsConfig {
                bootstrap: east.cluster.bootstrap(),
                topic: topic.to_owned(),
                partitions: 2,
                producers: 2,
                transactions_per_second: 10,
                seed: scenario.seed(),
            })?;
            loads.push((link, topic, load));
            wait_for_progress(&west, topic)?;
        }

        let log_start = node.log_text()?.len();
        wait_for_renewals(&realm)?;
        realm.rotate("reader")?;
        realm.rotate("writer/node")?;
        wait_for_renewals(&realm)?;
        wait_for_progress(&west, TOPIC)?;
        let log = node.log_text()?.split_off(log_start);
        ensure!(!log.contains("GSSAPI") && !log.contains("(requests in doubt)"), "{log}");
        scenario.note("no login failed through six renewals and a key rotation");

        // The other link now has only tickets that outlast the outage.
        node.cli(&["cluster", "update", "west", "--config", keytab(&realm, "writer/steady").trim()])?;
        wait_for_progress(&west, OTHER_TOPIC)?;
        realm.signal(Signal::STOP)?;
        wait_for(|| {
            let shown = node.cli_output(&["link", "describe", LINK, "-o", "json"])?.stdout;
            ensure!(shown.contains("every node must reach a KDC"), "{shown}");
            Ok(())
        })?;
        wait_for_progress(&west, OTHER_TOPIC)?;
        let names = fs::read_dir(format!("/proc/{}/task", node.pid()?))?
            .flatten()
            .map(|task| task.path().join("comm"));
        let threads = names.flat_map(fs::read_to_string).filter(|name| name.trim() == "kerberos").count();
        ensure!(threads <= 4, "four principals occupy {threads} threads");
        realm.signal(Signal::CONT)?;

        for (link, topic, load) in loads {
            let written = load.stop()?;
            wait_ended(&east.cluster.bootstrap(), topic)?;
            wait_caught_up(&mut node, &east.cluster, &west.cluster, (link, topic), WAIT_LIMIT)?;
            let side = |name, kafka: &KerberosKafka| Side {
                name,
                bootstrap: kafka.cluster.bootstrap(),
                topic: topic.into(),
            };
            let found = compare::records(&side("source", &east), &side("destination", &west))?;
            ensure!(
                found.records == written.committed_records && found.records > 0,
                "{found:?}, {written:?}"
            );
        }
        fails_with(node.cli(&["verify", "--link", LINK]).map(drop), "cannot log in with Kerberos")?;
        let [source, destination] = [&east, &west].map(|kafka| {
            let address = kafka.cluster.bootstrap();
            format!("bootstrap.servers={address},security.protocol=PLAINTEXT,sasl.mechanism=,ssl.truststore.location=")
        });
        node.cli(&[
            "verify",
            "--link",
            LINK,
            "--source-config",
            &source,
            "--destination-config",
            &destination,
        ])
        .map(drop)
    });
}

fn keytab(realm: &Realm, principal: &str) -> String {
    format!("sasl.kerberos.keytab={}\n", realm.keytab(principal))
}

fn client_file(realm: &Realm, address: &str, keys: &str) -> Result<String> {
    let path = realm.path("client.properties");
    fs::write(&path, format!("bootstrap.servers={address}\nsecurity.protocol=SASL_PLAINTEXT\n{keys}\n"))?;
    Ok(path)
}

fn log_in(realm: &Realm, node: &Node, address: &str, keys: &str) -> Result<()> {
    let file = client_file(realm, address, keys)?;
    node.cli(&["cluster", "create", "east", "--dry-run", "--config", &file]).map(drop)
}

fn fails_with(result: Result<()>, expected: &str) -> Result<()> {
    let error = format!("{:#}", result.err().with_context(|| format!("no error '{expected}'"))?);
    ensure!(error.contains(expected), "expected '{expected}': {error}");
    Ok(())
}

fn wait_for(mut check: impl FnMut() -> Result<()>) -> Result<()> {
    poll_until(WAIT_LIMIT, Duration::from_millis(500), || check().ok()).map_or_else(check, Ok)
}

fn wait_for_progress(destination: &KerberosKafka, topic: &str) -> Result<()> {
    let mut reader = RawReader::new(&destination.cluster.bootstrap())?;
    let mut first = None;
    wait_for(|| {
        let count = mirrored(&mut reader, topic)?;
        ensure!(count > *first.get_or_insert(count), "the mirror of {topic} stands still");
        Ok(())
    })
}

/// Waits for three more tickets at each end. The tickets that were current at the start have then expired.
fn wait_for_renewals(realm: &Realm) -> Result<()> {
    let (reader, writer) = (realm.issued("reader")?, realm.issued("writer/node")?);
    wait_for(|| {
        ensure!(
            realm.issued("reader")? >= reader + 3 && realm.issued("writer/node")? >= writer + 3,
            "no renewal"
        );
        Ok(())
    })
}
