//! Runs the image and the chart's pods under one kubelet, at the `restricted` level. Network policies, resource limits
//! and the compiler's step of the Containerfile are not tested.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tests::lockstep::node::find_binary;
use tests::support::process::stdout;
use tests::support::sandbox::Sandbox;
use tests::support::scenario::Scenario;
use tests::workspace_root;

use super::{
    CURRENT, Clusters, RELEASED, copy_stripped, documented, eventually, links_file, unpack_release,
    wait_for_fleet,
};
use crate::fleet::helm_chart::control_plane::{ControlPlane, program_folders};

const PROGRAMS: [&str; 6] = ["coredns", "helm", "kube-proxy", "kube-scheduler", "kubectl", "kubelet"];
const CONTROLLERS: [&str; 4] =
    ["endpointslice", "nodelifecycle", "persistentvolume-binder", "root-ca-cert-publisher"];
const APPLY: &str = "--set apply.keySecret=lockstep-apply-key --set-file apply.file=links.yaml";
const CREATE_SECRETS: &str = "
    certificate . DNS:lockstep.test.svc
    released/lockstep api-key create admin --role admin --file keys >admin.key
    kubectl create secret tls lockstep-api-tls --cert tls.crt --key tls.key
    kubectl create secret generic lockstep-api-keys --from-file keys
    kubectl create secret generic lockstep-apply-key --from-file key=admin.key";

#[test]
#[ignore = "needs root and the released binary in LOCKSTEP_OLDER_BIN"]
fn three_pods_mirror_through_an_upgrade_and_replacements() {
    Scenario::share("chart-pods", |scenario| {
        gather_files(scenario.directory())?;
        Sandbox::with(scenario.directory(), |sandbox| {
            let _plane = ControlPlane::start(scenario.directory(), &CONTROLLERS)?;
            sandbox.run(&format!("kubelet.sh; image.sh released {RELEASED}; image.sh current {CURRENT}"))?;
            sandbox.run(&(documented("docs/deploy.md", "certificate() {")? + CREATE_SECRETS))?;
            run(scenario, &Release(sandbox))
        })
    });
}

fn run(scenario: &Scenario, release: &Release<'_>) -> Result<()> {
    release.check_demo()?;
    scenario.note("the demo has run in the image");
    let clusters = Clusters::start(scenario)?;
    release.install("released", APPLY)?;
    release.wait_for_fleet(0, 1)?;
    clusters.check_mirroring("after the installation")?;
    let applied = release.run_documented("deploy/helm/README.md", "logs --selector")?;
    ensure!(applied.contains("east-west"), "{applied}");
    ensure!(release.bootstraps()?);

    release.install("current", APPLY)?;
    release.wait_for_fleet(3, 1)?;
    clusters.check_mirroring("after the upgrade")?;
    ensure!(!release.bootstraps()?);

    release.replace_pod_behind_stale_name(scenario)?;
    clusters.check_mirroring("while the name of a replaced pod is stale")?;
    release.0.run("echo >pinned")?;

    release.lose_volume()?;
    clusters.check_mirroring("after the loss of a volume")?;
    drop(clusters);

    // `helm uninstall --wait` can fail long before its timeout, while the pods are still terminating.
    release.0.run(
        "helm uninstall lockstep
         kubectl wait --for delete pod/lockstep-0 pod/lockstep-1 pod/lockstep-2 --timeout 4m
         find volumes -mindepth 2 -delete",
    )?;
    release.install("current", "--set api.tlsSecret=,api.keysSecret=")?;
    let cli = |arguments: &str| release.0.run(&format!("kubectl exec lockstep-0 -- lockstep {arguments}"));
    wait_for_fleet(3, 0, cli).context("a new installation with a generated key and certificate")
}

/// Writes the programs of Kubernetes, and the sources of both images and charts.
fn gather_files(directory: &Path) -> Result<()> {
    fs::create_dir(directory.join("bin"))?;
    for program in PROGRAMS {
        let found =
            program_folders().into_iter().map(|folder| folder.join(program)).find(|path| path.is_file());
        let found = found.with_context(|| format!("{program} is missing. Run `cargo xtask setup --full`"))?;
        fs::copy(found, directory.join("bin").join(program))?;
    }
    fs::write(directory.join("links.yaml"), links_file())?;
    unpack_release(&directory.join("released"))?;
    let current = directory.join("current");
    copy_stripped(&find_binary()?, &current)?;
    let mut copy = Command::new("cp");
    copy.args(["-r", "--parents", "LICENSE", "deploy/container", "deploy/helm"]).arg(current);
    stdout(copy.current_dir(workspace_root())).map(drop)
}

/// The Helm release `lockstep`.
struct Release<'a>(&'a Sandbox);

impl Release<'_> {
    fn install(&self, folder: &str, flags: &str) -> Result<()> {
        self.0.run(&format!(
            "helm upgrade --install lockstep {folder}/deploy/helm/lockstep --wait --timeout 8m {flags} \
             --values {folder}/deploy/helm/example-values.yaml \
             --set image.repository=localhost/lockstep,image.pullPolicy=Never,antiAffinity=preferred"
        ))?;
        Ok(())
    }

    fn cli(&self, arguments: &str) -> Result<String> {
        self.0.run(&format!(
            "kubectl exec lockstep-0 -- lockstep {arguments} --url https://localhost:7780 \
             --ca-file /run/secrets/api-tls/tls.crt --api-key $(<admin.key)"
        ))
    }

    fn wait_for_fleet(&self, upgraded: usize, owned_min: u64) -> Result<()> {
        wait_for_fleet(upgraded, owned_min, |arguments| self.cli(arguments))
    }

    fn run_documented(&self, page: &str, text: &str) -> Result<String> {
        self.0.run(&documented(page, text)?.replace("--namespace lockstep", "--namespace test"))
    }

    fn bootstraps(&self) -> Result<bool> {
        Ok(self.run_documented("docs/deploy.md", "lockstep-first-start")?.contains("bootstrap = true"))
    }

    /// Returns a field of the status of the last pod, which the test replaces.
    fn status(&self, field: &str) -> Result<String> {
        self.0.run(&format!("kubectl get pod lockstep-2 --output 'jsonpath={{.status.{field}}}'"))
    }

    /// The demo needs a writable root file system, so it runs in a plain pod outside the restricted namespace.
    fn check_demo(&self) -> Result<()> {
        let printed = self.0.run(&format!(
            "kubectl --namespace default run demo --image localhost/lockstep:{CURRENT} --image-pull-policy Never \
             --restart Never --attach --pod-running-timeout 4m -- demo --for 5s"
        ))?;
        ensure!(printed.contains("records verified"), "{printed}");
        Ok(())
    }

    /// The name keeps the previous address, so the result does not depend on the time that a cache has left.
    fn replace_pod_behind_stale_name(&self, scenario: &Scenario) -> Result<()> {
        let previous = self.status("podIP")?;
        self.0.run(&format!("echo {previous} lockstep-2.lockstep-peers.test.svc.cluster.local >pinned"))?;
        self.0.run("kubectl delete pod lockstep-2")?;
        let start = eventually("the new pod can mirror", || {
            let log = self.0.run("kubectl logs lockstep-2")?;
            ensure!(log.contains("data plane started"), "{log}");
            Ok(log)
        })?;
        scenario.note(&format!("the replaced pod has logged\n{start}"));
        ensure!(self.status("podIP")? != previous, "the pod has kept its address");
        self.wait_for_fleet(3, 1)
    }

    fn lose_volume(&self) -> Result<()> {
        self.0.run(
            "kubectl scale statefulset lockstep --replicas 2
             kubectl wait --for delete pod/lockstep-2 --timeout 4m
             find volumes/2 -mindepth 1 -delete
             kubectl scale statefulset lockstep --replicas 3",
        )?;
        let remove = "node remove lockstep-2 --lost";
        eventually("the pod names the remedy", || {
            self.0.run(&format!("kubectl logs lockstep-2 | grep '{remove}'"))
        })?;
        eventually("the lost node is removed", || self.cli(&format!("{remove} --yes")))?;
        self.wait_for_fleet(3, 1)?;
        ensure!(
            self.status("containerStatuses[0].restartCount")? == "0",
            "the pod exited instead of waiting"
        );
        Ok(())
    }
}
