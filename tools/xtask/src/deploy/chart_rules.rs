//! The rules that every rendering of the Helm chart must follow, for any values. This module does no I/O.
//!
//! The tests in `helm_chart` cover what an API server rejects, and what a node needs in order to start.

use serde_json::Value;

use super::findings::{Findings, contains, is_loopback, list, port, text};
use super::known_settings::KnownSettings;
use super::protection::{self, NodeSettings};

const POD: &str = "/spec/template/spec";
const CONTAINER: &str = "/spec/template/spec/containers/0";
/// The minimum grace period. A stopping node hands over its mirrors within 10 s.
const STOP_SECONDS_MIN: u64 = 15;
/// The user id of the container image.
const USER: u64 = 10_001;
const API_PORT: u16 = 7780;
/// The label that Kubernetes adds to each pod of a `StatefulSet`.
pub const POD_NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";

#[derive(Clone)]
pub struct Rendering {
    pub documents: Vec<Value>,
    /// The API is on the pod network.
    pub exposes_api: bool,
    /// The Secrets that the values name. The chart must create every other one that a pod mounts.
    pub given_secrets: Vec<String>,
    /// The values ask for the relay port.
    pub accepts_relays: bool,
}

impl Rendering {
    fn all(&self, kind: &str) -> impl Iterator<Item = &Value> {
        self.documents.iter().filter(move |document| document["kind"] == kind)
    }

    fn first(&self, kind: &str) -> &Value {
        self.all(kind).next().unwrap_or(&Value::Null)
    }
}

pub fn rules(rendering: &Rendering, settings: &KnownSettings) -> Findings {
    let mut findings = Findings::default();
    findings.expect(rendering.all("StatefulSet").count() == 1, "not one StatefulSet");
    let set = rendering.first("StatefulSet");
    findings.merge("StatefulSet", stateful_set(set));
    findings.merge("container", container(set, settings));
    findings.merge("pod", pod(set));
    findings.merge("network", network(set, rendering));
    findings.merge("API", api(set));
    findings.merge("Secrets", secrets(rendering));
    for job in rendering.all("Job") {
        let has_deadline = job["spec"]["activeDeadlineSeconds"].as_u64().is_some_and(|seconds| seconds > 0);
        findings.expect(has_deadline, "the Job can wait for ever");
    }
    findings.merge("relays", relays(set, rendering));
    findings
}

/// Checks that the relay port is open only on request, and that each pod then has its own address and Service.
fn relays(set: &Value, rendering: &Rendering) -> Findings {
    let mut findings = Findings::default();
    let container = set.pointer(CONTAINER).unwrap_or(&Value::Null);
    let (listen, advertise) = (setting(container, "RELAY_LISTEN"), setting(container, "RELAY_ADVERTISE"));
    let declared = list(container, "/ports").iter().find(|port| port["name"] == "relay");
    let policy = rendering.first("NetworkPolicy");
    let is_admitted = list(policy, "/spec/ingress").iter().any(|rule| text(rule, "/ports/0/port") == "relay");
    let services: Vec<&Value> = rendering
        .all("Service")
        .filter(|service| text(service, "/spec/ports/0/targetPort") == "relay")
        .collect();
    if !rendering.accepts_relays {
        let is_closed = listen.is_empty() && declared.is_none() && !is_admitted && services.is_empty();
        findings.expect(is_closed, "the port is open although no value asks for it");
        return findings;
    }
    let is_declared = declared.is_some_and(|declared| declared["containerPort"] == Value::from(port(listen)));
    findings.expect(is_declared, "LOCKSTEP_RELAY_LISTEN is not the port relay");
    findings.expect(is_admitted || policy.is_null(), "the NetworkPolicy blocks the port");
    findings.expect(advertise.contains("$(POD_NAME)"), "all nodes advertise the same address");
    for ordinal in 0..set["spec"]["replicas"].as_u64().unwrap_or_default() {
        let pod = format!("{}-{ordinal}", text(set, "/metadata/name"));
        let has_service = services.iter().map(|service| &service["spec"]).any(|spec| {
            spec["selector"][POD_NAME_LABEL] == pod.as_str()
                && spec["ports"][0]["port"] == Value::from(port(advertise))
                && spec["publishNotReadyAddresses"] == true
        });
        findings.expect(has_service, format!("{pod} has no Service of its own on the advertised port"));
    }
    findings
}

/// Checks that the nodes are protected, whatever the values say.
fn api(set: &Value) -> Findings {
    let container = set.pointer(CONTAINER).unwrap_or(&Value::Null);
    let variables = list(container, "/env").iter().map(|entry| (text(entry, "/name"), text(entry, "/value")));
    protection::check(&NodeSettings::from_variables(variables))
}

/// Checks that the chart creates exactly the mounted Secrets that no value names, and never loses the wrapping key.
fn secrets(rendering: &Rendering) -> Findings {
    let mut findings = Findings::default();
    let made = |name: &str| rendering.all("Secret").find(|secret| text(secret, "/metadata/name") == name);
    let volumes = rendering.documents.iter().flat_map(|document| list(document, &format!("{POD}/volumes")));
    let mut mounted = Vec::new();
    for volume in volumes {
        let sources = list(volume, "/projected/sources").iter().chain([volume]);
        for source in sources.filter_map(|source| source.get("secret")) {
            let name = source.get("secretName").unwrap_or(&source["name"]).as_str().unwrap_or_default();
            mounted.push(name);
            let is_given = rendering.given_secrets.iter().any(|given| given == name);
            findings.expect(made(name).is_some() != is_given, format!("{name} is missing, or is replaced"));
            let Some(secret) = made(name) else { continue };
            for key in list(source, "/items").iter().map(|item| text(item, "/key")) {
                findings.expect(secret["data"][key].is_string(), format!("{name} lacks {key}"));
            }
            if volume["name"] == "store-key" {
                let is_kept = secret["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep";
                findings.expect(is_kept && secret["immutable"] == true, format!("{name} can be lost"));
            }
        }
    }
    for name in rendering.all("Secret").map(|secret| text(secret, "/metadata/name")) {
        findings.expect(mounted.contains(&name), format!("no pod uses {name}"));
    }
    findings
}

/// Checks the `StatefulSet`, including its start order and the retention of its volumes.
fn stateful_set(set: &Value) -> Findings {
    let mut findings = Findings::default();
    let labels = &set["spec"]["template"]["metadata"]["labels"];
    findings
        .expect(text(set, "/spec/podManagementPolicy") == "Parallel", "nodes wait for each other to start");
    let keeps =
        |when: &str| text(set, &format!("/spec/persistentVolumeClaimRetentionPolicy/{when}")) == "Retain";
    findings.expect(keeps("whenDeleted") && keeps("whenScaled"), "volumes are deleted");
    let stop = set.pointer(&format!("{POD}/terminationGracePeriodSeconds")).and_then(Value::as_u64);
    findings.expect(stop.is_some_and(|seconds| seconds >= STOP_SECONDS_MIN), "a stop is cut short");
    let affinity = &set["spec"]["template"]["spec"]["affinity"]["podAntiAffinity"];
    let required = list(affinity, "/requiredDuringSchedulingIgnoredDuringExecution").first();
    let preferred = list(affinity, "/preferredDuringSchedulingIgnoredDuringExecution").first();
    let term = required.or(preferred.map(|preferred| &preferred["podAffinityTerm"])).unwrap_or(&Value::Null);
    let keeps_apart = text(term, "/topologyKey") == "kubernetes.io/hostname"
        && contains(labels, &term["labelSelector"]["matchLabels"]);
    findings.expect(keeps_apart, "nothing keeps its pods on different machines");
    findings
}

/// Checks the container's security context, probes and settings.
fn container(set: &Value, settings: &KnownSettings) -> Findings {
    let mut findings = Findings::default();
    let container = set.pointer(CONTAINER).unwrap_or(&Value::Null);
    let security = &set["spec"]["template"]["spec"]["securityContext"];
    let is_user =
        security["runAsUser"] == USER && security["fsGroup"] == USER && security["runAsNonRoot"] == true;
    findings.expect(is_user, format!("runs not as user {USER}, or can't write its volume"));
    let is_read_only = container["securityContext"]["readOnlyRootFilesystem"] == true;
    findings.expect(is_read_only, "can write its root file system");

    list(container, "/env")
        .iter()
        .for_each(|entry| settings.check_node_or_client_variable(text(entry, "/name"), &mut findings));
    let ports = list(container, "/ports");
    let number =
        |name: &str| ports.iter().find(|port| port["name"] == name).map(|port| &port["containerPort"]);
    for (name, variable) in [("metrics", "METRICS_LISTEN"), ("peers", "PEER_LISTEN"), ("peers", "ADVERTISE")]
    {
        let is_same = port(setting(container, variable)).map(Value::from).as_ref() == number(name);
        findings.expect(is_same, format!("LOCKSTEP_{variable} isn't the port {name}"));
    }
    for (probe, path) in
        [("startup", "/healthz"), ("liveness", "/healthz"), ("readiness", "/readyz?member=true")]
    {
        let get = &container[format!("{probe}Probe")]["httpGet"];
        findings.expect(
            get["path"] == path && get["port"] == "metrics",
            format!("{probe} isn't {path} on metrics"),
        );
    }
    findings
}

fn setting<'a>(container: &'a Value, name: &str) -> &'a str {
    let name = format!("LOCKSTEP_{name}");
    let mut entries = list(container, "/env").iter();
    entries
        .find(|entry| entry["name"] == name.as_str())
        .map(|entry| text(entry, "/value"))
        .unwrap_or_default()
}

/// Checks the pod's volumes.
fn pod(set: &Value) -> Findings {
    let mut findings = Findings::default();
    let container = set.pointer(CONTAINER).unwrap_or(&Value::Null);
    let claims = list(set, "/spec/volumeClaimTemplates");
    let claimed = |name: &str| claims.iter().any(|claim| text(claim, "/metadata/name") == name);
    let mounts = list(container, "/volumeMounts");
    let at = |path: &str| mounts.iter().find(|mount| text(mount, "/mountPath") == path);
    let data = at(setting(container, "DATA_DIR")).is_some_and(|mount| claimed(text(mount, "/name")));
    findings.expect(data, "the data directory is on no claimed volume");
    findings
}

/// Checks the pods' DNS names, the disruption budget and the access to each port.
fn network(set: &Value, rendering: &Rendering) -> Findings {
    let mut findings = Findings::default();
    let labels = &set["spec"]["template"]["metadata"]["labels"];
    let container = set.pointer(CONTAINER).unwrap_or(&Value::Null);
    let headless = text(set, "/spec/serviceName");
    let peers = rendering.all("Service").find(|service| text(service, "/metadata/name") == headless);
    let peers = peers.unwrap_or(&Value::Null);
    let gives_names =
        text(peers, "/spec/clusterIP") == "None" && peers["spec"]["publishNotReadyAddresses"] == true;
    findings.expect(gives_names, "no headless Service names pods that start");
    let domain = format!(".{headless}.{}.svc.", text(peers, "/metadata/namespace"));
    findings
        .expect(setting(container, "ADVERTISE").contains(&domain), "nodes advertise names that nobody knows");
    for service in rendering.all("Service") {
        let mut selector = service["spec"]["selector"].as_object().cloned().unwrap_or_default();
        selector.remove(POD_NAME_LABEL);
        findings.expect(contains(labels, &selector.into()), "a Service of no pods");
    }
    let budget = &rendering.first("PodDisruptionBudget")["spec"];
    let limits_disruption =
        contains(labels, &budget["selector"]["matchLabels"]) && budget["maxUnavailable"] == 1;
    findings.expect(limits_disruption, "a majority may be taken away");

    let policy = rendering.first("NetworkPolicy");
    if !policy.is_null() {
        findings
            .expect(contains(labels, &policy["spec"]["podSelector"]["matchLabels"]), "a policy of no pods");
        let mut rules = list(policy, "/spec/ingress").iter();
        let metrics = rules.find(|rule| text(rule, "/ports/0/port") == "metrics").unwrap_or(&Value::Null);
        findings.expect(!list(metrics, "/from").is_empty(), "every pod can read the metrics");
    }
    let is_open = |rule: &&Value| list(rule, "/ports").iter().any(|port| port["port"] == "api");
    let opened = list(policy, "/spec/ingress").iter().find(is_open);
    let served = rendering.all("Service").flat_map(|service| list(service, "/spec/ports"));
    let is_served = served.into_iter().any(|port| port["port"] == API_PORT);
    let listens_on_loopback = is_loopback(setting(container, "LISTEN"));
    if rendering.exposes_api {
        let is_admitted = opened.is_some() || policy.is_null();
        findings.expect(is_admitted && is_served && !listens_on_loopback, "the API cannot be reached");
    } else {
        findings.expect(opened.is_none() && !is_served && listens_on_loopback, "the API is open");
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_rendering_violates_the_rules() {
        let settings = KnownSettings::from_help("[env: LOCKSTEP_LISTEN]");
        let empty = Rendering {
            documents: Vec::new(),
            exposes_api: false,
            given_secrets: Vec::new(),
            accepts_relays: false,
        };
        let wrong = rules(&empty, &settings).problems;
        for place in ["StatefulSet", "container", "pod", "network", "API"] {
            assert!(wrong.iter().any(|line| line.starts_with(place)), "{place} is missing in {wrong:#?}");
        }
    }
}
