//! Runs the chart's nodes and its hook Job as local processes, between two embedded clusters.

use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use broker::{Settings, TcpCluster, TopicConfigs, system_clock};
use serde_json::{Value, json};
use tests::kafka::secured::Authority;
use tests::lockstep::node::find_binary;
use tests::support::process::Process;
use tests::support::process::stdout;
use tests::wait_until;

use super::control_plane::ControlPlane;
use super::local_pods::LocalPods;
use super::{LIMIT, list, text, with_kubernetes};

struct Release<'a> {
    plane: &'a ControlPlane,
    pods: LocalPods<'a>,
}

impl Release<'_> {
    fn cli(&self, line: &str) -> Result<String> {
        let mut command = Command::new(find_binary()?);
        command.args(line.split(' ')).current_dir(&self.plane.directory).env_clear();
        stdout(command.env("LOCKSTEP_URL", format!("https://{}", self.pods.service())).envs([
            ("LOCKSTEP_API_KEY", "file:key"),
            ("LOCKSTEP_CA_FILE", "ca.crt"),
            ("LOCKSTEP_CLIENT_CERT", "tls.crt"),
            ("LOCKSTEP_CLIENT_KEY", "tls.key"),
        ]))
    }

    fn create_secrets(&self) -> Result<()> {
        let authority = Authority::new("api")?;
        let certificate = authority.issue("lockstep", &["127.0.0.1"])?;
        self.plane.write("ca.crt", &authority.pem())?;
        self.plane.write("tls.crt", &certificate.chain)?;
        self.plane.write("tls.key", &certificate.key)?;
        self.plane.write("key", &self.cli("api-key create helm --role admin --file keys")?)?;
        self.plane.write("secret-key", &self.plane.run("openssl rand -base64 32")?)?;
        for (name, files) in
            [("tls", "ca.crt,tls.crt,tls.key"), ("keys", "keys"), ("key", "key"), ("store", "secret-key")]
        {
            self.plane.run(&format!("kubectl create secret generic {name} --from-file={files}"))?;
        }
        Ok(())
    }

    /// Starts Helm, which then waits for the Job.
    fn start_helm(&self, file: &Value, flags: &str) -> Result<Process> {
        let values = json!({
            "api": {
                "tlsSecret": "tls", "keysSecret": "keys", "requireClientCertificate": true,
                "expose": true, "allowFrom": [{"podSelector": {"matchLabels": {"app": "operator"}}}],
            },
            "secretKeySecret": "store",
            "apply": {"file": file, "keySecret": "key", "caSecret": "tls", "clientCertificateSecret": "tls"},
        });
        self.plane.write("values.yaml", &values.to_string())?;
        self.plane
            .spawn(&format!("helm upgrade --install lockstep helm/lockstep --values=values.yaml {flags}"))
    }

    fn upgrade(&self, file: &Value, flags: &str, code: i32) -> Result<String> {
        let mut helm = self.start_helm(file, flags)?;
        let log = self.pods.run_job(code)?;
        if code == 1 {
            // This skips the retries, which take ten minutes.
            self.plane.run(r#"kubectl patch job lockstep-apply --patch={"spec":{"backoffLimit":0}}"#)?;
        }
        ensure!(helm.wait(LIMIT)?.success() == (code == 0), "Helm's result differs from the Job's");
        Ok(log)
    }

    fn expect_mirrors(&self, expected: &[(&str, &str)]) -> Result<()> {
        wait_until(&format!("the mirrors are {expected:?}"), LIMIT, || {
            let rows: Value = serde_json::from_str(&self.cli("mirror list --link east-west -o json")?)?;
            let found: Vec<_> = list(&rows)
                .iter()
                .map(|row| (text(&row["mirror_topic_name"]), text(&row["mirror_status"])))
                .collect();
            ensure!(found == expected, "{rows:#}");
            Ok(())
        })
    }

    /// Checks that the NetworkPolicy admits the Job's pod, and that the Service does not select it.
    fn check_job_labels(&self) -> Result<()> {
        let count = |labels: &Value| -> Result<usize> {
            let labels = labels.as_object().context("a selector")?;
            let terms: Vec<_> = labels.iter().map(|(key, value)| format!("{key}={}", text(value))).collect();
            Ok(list(&self.plane.get(&format!("pods --selector=job-name,{}", terms.join(",")))?["items"])
                .len())
        };
        let policy = self.plane.get("networkpolicy/lockstep")?;
        ensure!(count(&policy["spec"]["ingress"][2]["from"][1]["podSelector"]["matchLabels"])? > 0);
        ensure!(count(&self.plane.get("service/lockstep")?["spec"]["selector"])? == 0);
        Ok(())
    }

    /// Restarts the first pod with an empty volume, and checks that it waits to join.
    fn check_lost_volume(&self, node: &mut Process) -> Result<()> {
        node.kill()?;
        fs::remove_dir_all(self.plane.directory.join("lockstep-0"))?;
        let node = self.pods.start("lockstep-0")?;
        wait_until("the first pod has asked its fleet", LIMIT, || {
            let has_asked = fs::read_to_string(node.log())?.contains("node remove lockstep-0 --lost");
            ensure!(has_asked || self.pods.probe(0).is_ok());
            Ok(())
        })?;
        ensure!(self.pods.probe(0).is_err(), "the first pod is ready in a fleet of its own");
        Ok(())
    }
}

#[test]
fn the_job_applies_the_file_and_stops_or_prunes_only_on_request() {
    with_kubernetes("chart-apply", |plane| {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let cluster = |name: &str, seed| {
            let settings = |brokers| Settings::new(name, brokers, seed);
            runtime.block_on(TcpCluster::listen(
                Ipv4Addr::LOCALHOST.into(),
                &[0; 3],
                settings,
                system_clock(),
            ))
        };
        let (east, west) = (cluster("east", 1)?, cluster("west", 2)?);
        for topic in ["orders", "payments"] {
            east.cluster.with(|state| state.create_topic(topic, 1, 3, TopicConfigs::default()));
        }
        let mut file = json!({
            "clusters": [
                {"name": "east", "configs": {"bootstrap.servers": east.bootstrap}},
                {"name": "west", "configs": {"bootstrap.servers": west.bootstrap}},
            ],
            "links": [{
                "name": "east-west", "source": "east", "destination": "west",
                // The embedded brokers have no authorizer.
                "configs": {"consumer.offset.sync.ms": 3_000_000, "promotion.block.writes": false},
                "mirrors": ["orders", "payments"],
            }],
        });
        let release = Release { plane, pods: LocalPods::new(plane)? };
        release.create_secrets()?;

        // The Job's first attempt comes before the nodes.
        let mut helm = release.start_helm(&file, "")?;
        release.pods.run_job(1)?;
        let start = |ordinal| release.pods.start(&format!("lockstep-{ordinal}"));
        let mut nodes = (0..3).map(start).collect::<Result<Vec<_>>>()?;
        wait_until("all nodes are ready", LIMIT, || (0..3).try_for_each(|node| release.pods.probe(node)))?;
        release.pods.run_job(0)?;
        ensure!(helm.wait(LIMIT)?.success());
        release.expect_mirrors(&[("orders", "ACTIVE"), ("payments", "ACTIVE")])?;
        release.check_job_labels()?;

        // The file, now as text, omits one mirror.
        file["links"][0]["mirrors"] = json!(["orders"]);
        let log = release.upgrade(&file.to_string().into(), "--set=apply.confirm=true", 0)?;
        ensure!(log.contains("No changes."), "{log}");
        release.upgrade(&json!({"linkz": []}), "", 2)?;

        file["links"][0]["mirrors"] = json!([{"topic": "orders", "state": "promoted"}]);
        let log = release.upgrade(&file, "--set=apply.prune=true", 1)?;
        ensure!(log.contains("--stop-mirrors"), "{log}");
        release.expect_mirrors(&[("orders", "ACTIVE"), ("payments", "ACTIVE")])?;
        release.upgrade(&file, "--set=apply.stopMirrors=true", 0)?;
        release.expect_mirrors(&[("orders", "STOPPED"), ("payments", "ACTIVE")])?;
        release.upgrade(&file, "--set=apply.prune=true", 0)?;
        release.expect_mirrors(&[("orders", "STOPPED")])?;

        // No pod was reported as ready, so bootstrap is still on, as in a rendering without cluster access.
        release.check_lost_volume(&mut nodes[0])
    });
}
