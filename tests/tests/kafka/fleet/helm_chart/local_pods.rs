//! Runs a pod's command as a local process, with its variables and the content of its volumes.
//!
//! Absolute paths move into a folder for the pod, and the cluster's addresses become loopback ports.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tests::lockstep::node::find_binary;
use tests::support::ports::PortLease;
use tests::support::process::{Process, stdout};
use tests::wait_until;

use super::control_plane::ControlPlane;
use super::{LIMIT, list, text};

pub struct LocalPods<'a> {
    plane: &'a ControlPlane,
    /// The replacements for the ports 7780 to 7782 of each node.
    ports: [[PortLease; 3]; 3],
}

impl<'a> LocalPods<'a> {
    pub fn new(plane: &'a ControlPlane) -> Result<Self> {
        let take = PortLease::take_consecutive::<3>;
        Ok(Self { plane, ports: [take()?, take()?, take()?] })
    }

    /// Returns the address that stands for the API's Service.
    pub fn service(&self) -> String {
        self.ports[1][0].address().to_string()
    }

    /// Sends a node's readiness probe.
    pub fn probe(&self, ordinal: usize) -> Result<()> {
        ureq::get(format!("http://{}/readyz?member=true", self.ports[ordinal][2].address())).call()?;
        Ok(())
    }

    pub fn start(&self, name: &str) -> Result<Process> {
        let command = self.command(name, None)?;
        Process::spawn(name, command, &self.plane.directory.join(format!("{name}.log")))
    }

    /// Runs the CLI with the variables of a pod, as `kubectl exec` does.
    pub fn exec(&self, name: &str, arguments: &str) -> Result<String> {
        stdout(&mut self.command(name, Some(arguments))?)
    }

    /// Runs the Job's next pod, which must exit with `code`, and reports the result to Kubernetes.
    pub fn run_job(&self, code: i32) -> Result<String> {
        let name = wait_until("the Job has a new pod", LIMIT, || {
            let pods = self.plane.get("pods --selector=job-name --field-selector=status.phase=Pending")?;
            Ok(text(&list(&pods["items"]).first().context("no pod")?["metadata"]["name"]).to_owned())
        })?;
        let mut process = self.start(&name)?;
        let (status, log) = (process.wait(LIMIT)?, fs::read_to_string(process.log())?);
        ensure!(status.code() == Some(code), "{status}: {log}");
        let phase = if code == 0 { "Succeeded" } else { "Failed" };
        let container = json!({"name": "apply", "state": {"terminated": {"exitCode": code}}});
        self.plane.set_status(&name, &json!({"phase": phase, "containerStatuses": [container]}))?;
        Ok(log)
    }

    /// Writes the pod's files, and returns its command. `arguments` replace the pod's own.
    fn command(&self, name: &str, arguments: Option<&str>) -> Result<Command> {
        let pod = self.plane.wait_for(&format!("pod/{name}"))?;
        let container = &pod["spec"]["containers"][0];
        for mount in list(&container["volumeMounts"]) {
            let volume = list(&pod["spec"]["volumes"]).iter().find(|volume| volume["name"] == mount["name"]);
            let files = self.files(volume.context("a mount has a volume")?)?;
            let path = format!("{name}{}", text(&mount["mountPath"]));
            if let Some(file) = mount["subPathExpr"].as_str() {
                self.plane.write(&path, &self.localise(name, &files[&self.localise(name, file)?])?)?;
            } else {
                files
                    .iter()
                    .try_for_each(|(file, content)| self.plane.write(&format!("{path}/{file}"), content))?;
            }
        }
        let mut command = Command::new(find_binary()?);
        command.env_clear();
        let own = || list(&container["args"]).iter().map(text).collect();
        for argument in arguments.map_or_else(own, |line| Vec::from_iter(line.split(' '))) {
            command.arg(self.localise(name, argument)?);
        }
        for variable in list(&container["env"]) {
            let value = match variable["valueFrom"].get("configMapKeyRef") {
                Some(from) => self.content("configmap", from)?[text(&from["key"])].clone(),
                None => text(&variable["value"]).to_owned(),
            };
            command.env(text(&variable["name"]), self.localise(name, &value)?);
        }
        Ok(command)
    }

    fn files(&self, volume: &Value) -> Result<BTreeMap<String, String>> {
        let mut files = BTreeMap::new();
        for source in list(&volume["projected"]["sources"]).iter().chain([volume]) {
            for (field, kind) in [("secret", "secret"), ("configMap", "configmap")] {
                if let Some(reference) = source.get(field) {
                    files.extend(self.content(kind, reference)?);
                }
            }
        }
        Ok(files)
    }

    /// Returns the entries of a Secret or ConfigMap that `reference` selects.
    fn content(&self, kind: &str, reference: &Value) -> Result<BTreeMap<String, String>> {
        let name = text(reference.get("secretName").unwrap_or(&reference["name"]));
        let mut entries: BTreeMap<String, String> =
            serde_json::from_value(self.plane.get(&format!("{kind}/{name}"))?["data"].take())?;
        if kind == "secret" {
            for value in entries.values_mut() {
                *value = String::from_utf8(STANDARD.decode(value.as_bytes())?)?;
            }
        }
        let Some(items) = reference["items"].as_array() else { return Ok(entries) };
        Ok(items
            .iter()
            .map(|item| (text(&item["path"]).to_owned(), entries[text(&item["key"])].clone()))
            .collect())
    }

    fn localise(&self, pod: &str, setting: &str) -> Result<String> {
        let mut local =
            setting.replace("$(POD_NAME)", pod).replace("lockstep.test.svc:7780", &self.service());
        for (ordinal, ports) in self.ports.iter().enumerate() {
            let node = format!("lockstep-{ordinal}");
            let peer = format!("{node}.lockstep-peers.test.svc.cluster.local:7781");
            local = local.replace(&peer, &ports[1].address().to_string());
            for (lease, port) in ports.iter().zip(7780..).filter(|_| node == pod) {
                local = local.replace(&format!("0.0.0.0:{port}"), &lease.address().to_string());
                local = local
                    .replace(&format!("localhost:{port}"), &format!("localhost:{}", lease.address().port()));
            }
        }
        ensure!(!local.contains(":778") && !local.contains(".svc"), "{setting} names an unknown address");
        for folder in ["/etc/", "/run/secrets/", "/var/lib/"] {
            local = local.replace(folder, &format!("{}{folder}", self.plane.directory.join(pod).display()));
        }
        Ok(local)
    }
}
