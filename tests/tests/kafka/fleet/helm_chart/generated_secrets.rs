//! Tests the certificate, the API key and the wrapping key that the chart generates.

use std::fs;
use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker::{Settings, TcpCluster, system_clock};
use serde_json::{Value, json};
use tests::wait_until;

use super::control_plane::ControlPlane;
use super::local_pods::LocalPods;
use super::{LIMIT, PEER_RELEASES, pack_release, text, with_kubernetes};

const UPGRADE: &str = "helm upgrade --install lockstep helm/lockstep";
const TLS: &str = "lockstep-generated-tls";
const API_KEY: &str = "lockstep-generated-api-key";
const WRAPPING: &str = "lockstep-generated-secret-key";

fn entry(plane: &ControlPlane, secret: &str, key: &str) -> Result<String> {
    let secret = plane.get(&format!("secret/{secret}"))?;
    Ok(String::from_utf8(STANDARD.decode(text(&secret["data"][key]))?)?)
}

fn generated(plane: &ControlPlane) -> Result<[String; 3]> {
    Ok([entry(plane, TLS, "tls.key")?, entry(plane, API_KEY, "key")?, entry(plane, WRAPPING, "secret-key")?])
}

#[test]
fn the_job_and_the_cli_use_the_generated_key_and_certificate() {
    with_kubernetes("chart-generated", |plane| {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let settings = |brokers| Settings::new("east", brokers, 1);
        let east = runtime.block_on(TcpCluster::listen(
            Ipv4Addr::LOCALHOST.into(),
            &[0],
            settings,
            system_clock(),
        ))?;
        let file = json!({"clusters": [{"name": "east", "configs": {"bootstrap.servers": east.bootstrap}}]});
        plane.write("values.yaml", &json!({"api": {"expose": true}, "apply": {"file": file}}).to_string())?;
        let mut helm = plane.spawn(&format!("{UPGRADE} --values=values.yaml"))?;
        let pods = LocalPods::new(plane)?;
        let start = |ordinal| pods.start(&format!("lockstep-{ordinal}"));
        let _nodes = (0..3).map(start).collect::<Result<Vec<_>>>()?;
        wait_until("all nodes are ready", LIMIT, || (0..3).try_for_each(|node| pods.probe(node)))?;
        pods.run_job(0)?;
        ensure!(helm.wait(LIMIT)?.success());
        ensure!(plane.get("job/lockstep-apply")?["spec"]["activeDeadlineSeconds"] == 900);
        ensure!(pods.exec("lockstep-0", "cluster list")?.contains("east"));

        let refusal = |arguments: &str| -> Result<String> {
            Ok(format!("{:#}", pods.exec("lockstep-0", arguments).err().context("the command succeeded")?))
        };
        let guessed = refusal("cluster list --api-key admin:guessed")?;
        ensure!(guessed.contains("the API key is not valid"), "{guessed}");

        // The pod's files are in a folder of its name.
        pods.exec("lockstep-0", "secret-key rotate --yes")?;
        let keys = fs::read_to_string(plane.directory.join("lockstep-0/var/lib/lockstep/secret-keys.json"))?;
        ensure!(serde_json::from_str::<Value>(&keys)?["keys"][0]["wrapped"] == true);

        // The local processes use only the loopback names.
        plane.write("tls.crt", &entry(plane, TLS, "tls.crt")?)?;
        for host in ["lockstep.test.svc", "lockstep-1.lockstep-peers.test.svc.cluster.local"] {
            plane.run(&format!("openssl verify -CAfile tls.crt -verify_hostname {host} tls.crt"))?;
        }
        let metrics = plane.get("networkpolicy/lockstep")?["spec"]["ingress"][1].take();
        ensure!(metrics["ports"][0]["port"] == "metrics" && metrics["from"] == json!([{"podSelector": {}}]));
        Ok(())
    });
}

#[test]
fn no_upgrade_or_removal_loses_the_wrapping_key() {
    with_kubernetes("chart-wrapping", |plane| {
        pack_release(plane, PEER_RELEASES[0])?;
        plane.run("helm install lockstep ./released.tgz")?;
        let with_variables =
            format!("{UPGRADE} --reuse-values --set=extraEnvFrom[0].secretRef.name=passwords");
        plane.refuse(&with_variables, "set secretsAllow")?;
        plane.run(&format!("{with_variables} --set=secretsAllow={{env:EAST_}} --dry-run=server"))?;
        plane.run(&format!("{UPGRADE} --reuse-values"))?;
        let first = generated(plane)?;
        plane.run(&format!("{UPGRADE} --set=image.tag=next"))?;
        ensure!(generated(plane)? == first, "an upgrade has replaced a Secret");

        let rendered =
            plane.run("helm template lockstep helm/lockstep --show-only=templates/generated.yaml")?;
        let wrapping = rendered.split("---").find(|document| document.contains(WRAPPING));
        plane.write("rendered.yaml", wrapping.context("no wrapping key is rendered")?)?;
        plane.refuse("kubectl apply --filename=rendered.yaml", "immutable")?;

        plane.run("helm uninstall lockstep --wait")?;
        plane.run(UPGRADE)?;
        let [tls, api_key, wrapping] = generated(plane)?;
        ensure!(wrapping == first[2], "a new release cannot read the claims of the previous one");
        ensure!(tls != first[0] && api_key != first[1]);

        let own_key = "an-own-key-of-more-than-32-characters\n";
        for (name, content) in [("alone", own_key.to_owned()), ("both", format!("{own_key}{wrapping}"))] {
            plane.write("secret-key", &content)?;
            plane.run(&format!("kubectl create secret generic {name} --from-file=secret-key"))?;
        }
        let with_key = |name: &str| format!("{UPGRADE} --set=secretKeySecret={name}");
        plane.refuse(&with_key("alone"), &format!("set secretKeySecret={WRAPPING}"))?;
        plane.run(&with_key(WRAPPING))?;
        ensure!(entry(plane, WRAPPING, "secret-key")? == wrapping);

        plane.run(&format!("kubectl delete secret {WRAPPING}"))?;
        let without_values = format!("{UPGRADE} --reset-values");
        plane.refuse(&without_values, "restore that Secret")?;
        plane.run(&with_key("both"))?;
        plane.refuse(&without_values, "set secretKeySecret=both")?;
        plane.run(&with_key("alone")).map(drop)
    });
}
