//! A Kubernetes control plane on loopback, without a scheduler or a kubelet, and its two clients.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests::kafka::artifacts::kafka_home;
use tests::kafka::secured::Authority;
use tests::support::ports::PortLease;
use tests::support::process::{Process, stdout};
use tests::wait_until;

use super::LIMIT;

pub struct ControlPlane {
    pub directory: PathBuf,
    processes: Vec<Process>,
    _ports: [PortLease; 3],
}

impl ControlPlane {
    /// Starts the control plane. The clients use the namespace `test`, which enforces the `restricted` level.
    /// `controllers` adds to those that every test needs.
    pub fn start(directory: &Path, controllers: &[&str]) -> Result<Self> {
        let ports = PortLease::take_consecutive::<3>()?;
        let [etcd, peer, api] = ports.each_ref().map(PortLease::address);
        let mut plane = Self { directory: directory.to_owned(), processes: Vec::new(), _ports: ports };
        let authority = Authority::new("kubernetes")?;
        let server = authority.issue("kube-apiserver", &["127.0.0.1"])?;
        let token = format!("{:x}", rand::random::<u128>());
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {
                "server": format!("https://{api}"), "certificate-authority": "kube-ca.crt",
            }}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "test"}}],
        });
        plane.write("kubeconfig", &config.to_string())?;
        plane.write("kube-ca.crt", &authority.pem())?;
        plane.write("kube.crt", &server.chain)?;
        plane.write("kube.key", &server.key)?;
        plane.write("tokens", &format!("{token},admin,1,system:masters\n"))?;
        plane.serve(&format!(
            "etcd --data-dir=data --listen-client-urls=http://{etcd} --advertise-client-urls=http://{etcd} \
             --listen-peer-urls=http://{peer} --initial-advertise-peer-urls=http://{peer} \
             --initial-cluster=default=http://{peer}"
        ))?;
        plane.serve(&format!(
            "kube-apiserver --etcd-servers=http://{etcd} --bind-address=127.0.0.1 --secure-port={} \
             --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --tls-cert-file=kube.crt \
             --tls-private-key-file=kube.key --token-auth-file=tokens --authorization-mode=RBAC \
             --service-account-key-file=kube.crt --service-account-signing-key-file=kube.key \
             --service-account-issuer=https://localhost --service-cluster-ip-range=192.0.2.0/24",
            api.port()
        ))?;
        wait_until("the API server is ready", LIMIT, || plane.run("kubectl get --raw /readyz"))?;
        let controllers =
            [&["statefulset", "job", "serviceaccount", "garbagecollector"], controllers].concat().join(",");
        plane.serve(&format!(
            "kube-controller-manager --kubeconfig=kubeconfig --secure-port=0 --leader-elect=false \
             --controllers={controllers}"
        ))?;
        plane.run("kubectl create namespace test")?;
        plane.run("kubectl label namespace test pod-security.kubernetes.io/enforce=restricted")?;
        plane.wait_for("serviceaccount/default")?;
        Ok(plane)
    }

    pub fn write(&self, file: &str, text: &str) -> Result<()> {
        let path = self.directory.join(file);
        fs::create_dir_all(path.parent().context("a file has a folder")?)?;
        Ok(fs::write(path, text)?)
    }

    /// Splits a command line at white space. The command sees none of the user's Kubernetes settings.
    fn command(&self, line: &str) -> Result<Command> {
        let mut words = line.split_whitespace();
        let mut command = Command::new(words.next().context("a program")?);
        command
            .args(words)
            .current_dir(&self.directory)
            .env_clear()
            .env("PATH", std::env::join_paths(program_folders())?);
        command.env("HOME", &self.directory).env("KUBECONFIG", self.directory.join("kubeconfig"));
        Ok(command)
    }

    pub fn spawn(&self, line: &str) -> Result<Process> {
        let name = line.split(' ').next().unwrap_or_default();
        Process::spawn(name, self.command(line)?, &self.directory.join(format!("{name}.log")))
            .context("`cargo xtask setup --full` installs Kubernetes")
    }

    fn serve(&mut self, line: &str) -> Result<()> {
        self.processes.push(self.spawn(line)?);
        Ok(())
    }

    pub fn run(&self, line: &str) -> Result<String> {
        stdout(&mut self.command(line)?)
    }

    /// Checks that a command fails, and that its error contains `reason`.
    pub fn refuse(&self, line: &str, reason: &str) -> Result<()> {
        let output = self.command(line)?.output()?;
        let has_reason = String::from_utf8_lossy(&output.stderr).contains(reason);
        ensure!(!output.status.success() && has_reason, "{line}: {output:?}");
        Ok(())
    }

    pub fn get(&self, object: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.run(&format!("kubectl get {object} --output=json"))?)?)
    }

    pub fn wait_for(&self, object: &str) -> Result<Value> {
        wait_until(&format!("{object} exists"), LIMIT, || self.get(object))
    }

    /// Reports a pod's status, as its kubelet would.
    pub fn set_status(&self, pod: &str, status: &Value) -> Result<()> {
        let patch = json!({"status": status});
        self.run(&format!("kubectl patch pod {pod} --subresource=status --type=merge --patch={patch}"))
            .map(drop)
    }
}

/// Returns the folders that may hold the programs of Kubernetes.
pub fn program_folders() -> Vec<PathBuf> {
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    [kafka_home().join("kubernetes/bin")].into_iter().chain(std::env::split_paths(&inherited)).collect()
}
