//! Tests the objects that installations and upgrades leave in Kubernetes.

use anyhow::{Result, ensure};
use serde_json::json;
use tests::wait_until;

use super::control_plane::ControlPlane;
use super::{LIMIT, PEER_RELEASES, list, pack_release, text, with_kubernetes};

const UPGRADE: &str = "helm upgrade --install lockstep helm/lockstep --values=helm/example-values.yaml";
/// The commits of the releases before 0.5.0, which do not run beside this build.
const OUTDATED_RELEASES: [&str; 5] = ["b033b91", "e6761b88", "45663d1b", "fffe1ffb", "e34b0233"];

fn bootstraps(plane: &ControlPlane) -> Result<bool> {
    Ok(text(&plane.get("configmap/lockstep-first-start")?["data"]["lockstep-0.toml"]).contains("bootstrap"))
}

#[test]
fn upgrades_keep_the_fleet() {
    with_kubernetes("chart-upgrades", |plane| {
        let upgrade = |settings: &str| format!("{UPGRADE} --set={settings}");
        plane.run(UPGRADE)?;
        let secret = plane.get("secret/lockstep-join")?;
        plane.wait_for("pod/lockstep-2")?;
        plane.run(&upgrade("persistence.size=8192Mi"))?;
        ensure!(bootstraps(plane)?, "an installation that has not started yet needs bootstrap");

        let ready = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
        plane.set_status("lockstep-0", &ready)?;
        wait_until("a pod is ready", LIMIT, || {
            ensure!(plane.get("statefulset/lockstep")?["status"]["readyReplicas"] == 1);
            Ok(())
        })?;
        let pod = plane.get("pod/lockstep-0")?;
        let template = plane.get("statefulset/lockstep")?["spec"]["template"].take();
        plane.run(UPGRADE)?;
        ensure!(!bootstraps(plane)?, "bootstrap is on in a running fleet");

        plane.refuse(&upgrade("image.tag=next"), "fleet.unreadyAtRevision=4")?;
        plane.refuse(&upgrade("image.tag=next,fleet.unreadyAtRevision=3"), "only 1 of 3 pods")?;
        plane.run(&upgrade("image.tag=next,fleet.unreadyAtRevision=4 --dry-run=server"))?;

        plane.refuse(&upgrade("replicas=1"), "fleet.scaleDownFrom=3")?;
        plane.run(&upgrade("replicas=2"))?;
        plane.refuse(&upgrade("replicas=1,fleet.scaleDownFrom=3"), "fleet.scaleDownFrom=2")?;
        plane.run(&upgrade("replicas=1,fleet.scaleDownFrom=2"))?;
        ensure!(plane.get("statefulset/lockstep")?["spec"]["template"] == template, "the pods would restart");

        let orphan = "kubectl --namespace test delete statefulset lockstep --cascade=orphan";
        plane.refuse(&upgrade("persistence.size=16Gi"), orphan)?;
        plane.run(orphan)?;
        plane.run(&upgrade("persistence.size=16Gi,replicas=4"))?;
        ensure!(plane.wait_for("pvc/data-lockstep-3")?["spec"]["resources"]["requests"]["storage"] == "16Gi");
        ensure!(plane.get("pod/lockstep-0")?["metadata"]["uid"] == pod["metadata"]["uid"]);
        ensure!(!bootstraps(plane)?, "bootstrap is on again");
        ensure!(plane.get("secret/lockstep-join")?["data"] == secret["data"]);
        Ok(())
    });
}

/// A release from 0.5.0 on is upgraded while it runs, and an older one after the manual's steps have stopped it.
#[test]
fn the_released_charts_upgrade_with_their_values() {
    with_kubernetes("chart-releases", |plane| {
        for commit in OUTDATED_RELEASES.into_iter().chain(PEER_RELEASES) {
            pack_release(plane, commit)?;
            plane
                .run("helm install lockstep ./released.tgz --set=fleet.bootstrap=false,credentials={east}")?;
            let (secret, before) = (plane.get("secret/lockstep-join")?, plane.get("statefulset/lockstep")?);
            let upgrade = "helm upgrade lockstep helm/lockstep --reuse-values";
            if PEER_RELEASES.contains(&commit) {
                plane.run(upgrade)?;
            } else {
                plane.run("kubectl scale statefulset lockstep --replicas=0")?;
                plane.run(&format!("{upgrade} --force-conflicts"))?;
            }
            let after = plane.get("statefulset/lockstep")?;
            ensure!(after["spec"]["replicas"] == 3, "{commit}: the upgrade does not start all pods");
            for field in ["securityContext", "serviceAccountName", "containers/0/securityContext"] {
                let pointer = format!("/spec/template/spec/{field}");
                ensure!(before.pointer(&pointer) == after.pointer(&pointer), "{commit}: {field} has changed");
            }
            let [old, new] = [&before, &after].map(|set| list(&set["spec"]["template"]["spec"]["volumes"]));
            let added = new.iter().filter(|volume| !old.contains(volume)).map(|volume| text(&volume["name"]));
            ensure!(
                added.eq(["api-tls", "api-keys", "store-key"]) && new.len() == old.len() + 3,
                "{commit}: {new:?}"
            );
            plane.run(&format!("{UPGRADE} --set=image.tag=next"))?;
            ensure!(!bootstraps(plane)?, "{commit}: bootstrap is on again");
            ensure!(plane.get("secret/lockstep-join")?["data"] == secret["data"]);
            plane.run("helm uninstall lockstep")?;
        }
        Ok(())
    });
}

#[test]
fn a_parent_chart_sets_the_identity_variables_and_volumes() {
    with_kubernetes("chart-parent", |plane| {
        let parent = json!({"apiVersion": "v2", "name": "platform", "version": "1.0.0", "dependencies": [
            {"name": "lockstep", "version": ">=0.0.0-0", "condition": "lockstep.enabled"},
        ]});
        let values = json!({
            "enabled": true,
            "fullnameOverride": "links",
            "serviceAccount": {"create": true, "annotations": {"eks.amazonaws.com/role-arn": "role"}},
            "platformAssignsIds": true,
            "podSecurityContext": {"fsGroup": 1_000_660_000},
            "securityContext": {"readOnlyRootFilesystem": false},
            "extraEnv": [{"name": "SSL_CERT_FILE", "value": "/trust/ca.crt"}],
            "extraEnvFrom": [{"secretRef": {"name": "passwords"}}],
            "extraVolumes": [{"name": "trust", "configMap": {"name": "trust"}}],
            "extraVolumeMounts": [{"name": "trust", "mountPath": "/trust"}],
            "kerberosConfigMap": "krb5",
            "credentials": ["a.b", "a-b", "1", "a".repeat(57), "a".repeat(253)],
            "resources": {"limits": {"memory": "0.5Gi"}},
            "relay": {"enabled": true, "advertise": "$(POD_NAME).relay.example:443"},
        });
        plane.write("platform/Chart.yaml", &parent.to_string())?;
        plane.write("platform/values.yaml", &json!({"lockstep": values}).to_string())?;
        plane.run("helm package helm/lockstep --destination=platform/charts")?;
        plane.run("helm install platform ./platform")?;

        let pod = plane.wait_for("pod/links-0")?["spec"].take();
        let (container, context) = (&pod["containers"][0], &pod["securityContext"]);
        let account = plane.get(&format!("serviceaccount/{}", text(&pod["serviceAccountName"])))?;
        ensure!(account["metadata"]["annotations"]["eks.amazonaws.com/role-arn"] == "role", "{account:#}");
        ensure!(context["runAsUser"].is_null() && context["fsGroup"] == 1_000_660_000, "{context:#}");
        ensure!(container["securityContext"]["readOnlyRootFilesystem"] == false);
        for (field, entry) in [
            ("env", &values["extraEnv"][0]),
            ("env", &json!({"name": "LOCKSTEP_MEMORY_MAX", "value": "256Mi"})),
            ("env", &json!({"name": "KRB5_CONFIG", "value": "/etc/lockstep/kerberos/krb5.conf"})),
            ("envFrom", &values["extraEnvFrom"][0]),
            ("volumeMounts", &values["extraVolumeMounts"][0]),
            (
                "volumeMounts",
                &json!({"name": "kerberos", "mountPath": "/etc/lockstep/kerberos", "readOnly": true}),
            ),
        ] {
            ensure!(list(&container[field]).contains(entry), "{entry} is missing in {:#}", container[field]);
        }
        plane.run("helm upgrade platform ./platform --set=lockstep.enabled=false")?;
        plane.refuse("kubectl get statefulset/links", "NotFound")
    });
}
