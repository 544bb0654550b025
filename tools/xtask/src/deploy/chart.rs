//! Checks the Helm chart. It lints the chart and renders it with several sets of values. Each rendering must
//! pass kubernetes-validate, which uses the Kubernetes schemas, and `chart_rules`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::chart_rules::{POD_NAME_LABEL, Rendering, rules};
use super::findings::{DeployCheckOutcome, Findings, list};
use super::known_settings::KnownSettings;
use super::{folder, scratch, tools};
use crate::exec;

const RELEASE: &str = "demo";
/// The oldest Kubernetes version that `Chart.yaml` allows, and the newest whose schemas the validator has.
const KUBERNETES: [&str; 2] = ["1.27", "1.37"];
/// The values that each name a Secret.
const SECRET_VALUES: [&str; 5] = [
    "/fleet/joinToken/existingSecret",
    "/api/tlsSecret",
    "/api/keysSecret",
    "/secretKeySecret",
    "/apply/keySecret",
];

/// A set of chart values and the properties that its rendering must have.
struct Case {
    name: &'static str,
    values: Value,
    exposes_api: bool,
    accepts_relays: bool,
}

/// `example` is the content of `example-values.yaml`.
fn cases(example: Value) -> [Case; 13] {
    let default = || Case { name: "as it is", values: json!({}), exposes_api: false, accepts_relays: false };
    // `helm upgrade --reuse-values` passes none of the values that the installed chart lacked.
    let reused = json!({
        "api": {
            "expose": true, "allowFrom": [{"podSelector": {}}],
            "tlsSecret": null, "keysSecret": null, "requireClientCertificate": null, "oidc": null,
        },
        "secretsAllow": null,
        "tokenEndpointsAllow": null,
        "secretKeySecret": null,
        "relay": null,
    });
    let relays = json!({"relay": {
        "enabled": true,
        "advertise": "$(POD_NAME).relay.example:443",
        "serviceAnnotations": {"external-dns.alpha.kubernetes.io/hostname": "$(POD_NAME).relay.example"},
        "allowFrom": [{"ipBlock": {"cidr": "192.0.2.0/24"}}],
    }});
    let relays_added = json!({"relay": {
        "enabled": true, "advertise": "$(POD_NAME).relay.example:7783",
        "serviceType": null, "serviceAnnotations": null, "allowFrom": null,
    }});
    let only_secrets = json!({"api": {"tlsSecret": "tls", "keysSecret": "keys"}});
    let all_protection = json!({
        "api": {
            "tlsSecret": "tls", "keysSecret": "keys", "requireClientCertificate": true, "expose": true,
            "oidc": {"issuer": "https://login.example/", "audience": "lockstep", "roles": ["groups:sre=admin"]},
        },
        "networkPolicy": {"enabled": false},
        "secretsAllow": ["/vault/secrets", "env:KAFKA_"],
        "tokenEndpointsAllow": ["https://login.example/"],
        "secretKeySecret": "store",
    });
    let with_file = json!({
        "api": {
            "tlsSecret": "tls", "keysSecret": "keys", "expose": true,
            "oidc": {
                "issuer": "https://login.example/", "audience": ["lockstep", "api://lockstep"],
                "roles": ["groups:cn=sre,dc=example=admin", "groups:staff=viewer"],
            },
        },
        "apply": {"file": {"links": []}, "keySecret": "key"},
        "serviceAccount": {"create": true},
    });
    let exposed = || Case { exposes_api: true, ..default() };
    let generated_for_job = json!({"api": {"expose": true}, "apply": {"file": {"links": []}}});
    let open = json!({
        "api": {"expose": true, "allowFrom": [{"podSelector": {"matchLabels": {"app": "operator"}}}]},
        "metrics": {"allowFrom": [{"namespaceSelector": {"matchLabels": {"name": "monitoring"}}}]},
    });
    let everything = json!({
        "replicas": 5,
        "image": {"repository": "registry.example/lockstep", "tag": "1", "pullPolicy": "Always"},
        "imagePullSecrets": [{"name": "pull"}],
        "fleet": {"joinToken": {"existingSecret": "join-me", "key": "token"}},
        "listenAddress": "[::]",
        "networkPolicy": {"enabled": false},
        "credentials": ["east", "west.tls"],
        "persistence": {"storageClass": "fast"},
        "antiAffinity": "preferred",
        "zoneSpread": false,
        "priorityClassName": "important",
        "nodeSelector": {"disk": "local"},
        "tolerations": [{"key": "a", "operator": "Exists"}],
        "podAnnotations": {"a": "b"},
        "podLabels": {"team": "data"},
    });
    [
        default(),
        Case { name: "with a file to apply", values: with_file, ..exposed() },
        Case { name: "with a file and generated Secrets", values: generated_for_job, ..exposed() },
        Case { name: "with only a certificate", values: json!({"api": {"tlsSecret": "tls"}}), ..default() },
        Case { name: "with only keys", values: json!({"api": {"keysSecret": "keys"}}), ..default() },
        Case { name: "with named clients", values: open, ..exposed() },
        Case { name: "with everything set", values: everything, ..default() },
        Case { name: "with reused values", values: reused, ..exposed() },
        Case { name: "the example", values: example, ..exposed() },
        Case { name: "with keys on loopback", values: only_secrets, ..default() },
        Case { name: "with all protection", values: all_protection, ..exposed() },
        Case { name: "with relays", values: relays, accepts_relays: true, ..default() },
        Case {
            name: "with relays added to reused values",
            values: relays_added,
            accepts_relays: true,
            ..default()
        },
    ]
}

/// Returns sets of invalid values that the chart must reject.
fn invalid_values() -> [(&'static str, Value); 18] {
    let relays_at = |address: &str| json!({"relay": {"enabled": true, "advertise": address}});
    [
        ("relays without an address", relays_at("")),
        ("one relay address for all nodes", relays_at("relay.example:7783")),
        ("a relay address without a port", relays_at("$(POD_NAME).relay.example")),
        (
            "a list of relays without a policy",
            json!({
                "relay": {"enabled": true, "advertise": "$(POD_NAME):7783", "allowFrom": [{}]},
                "networkPolicy": {"enabled": false},
            }),
        ),
        (
            "the generated key among the credentials",
            json!({"credentials": ["demo-lockstep-generated-api-key"]}),
        ),
        (
            "the wrapping key among the credentials",
            json!({"credentials": ["demo-lockstep-generated-secret-key"]}),
        ),
        ("client certificates without their authority", json!({"api": {"requireClientCertificate": true}})),
        (
            "the API's key among the credentials",
            json!({"api": {"tlsSecret": "tls", "keysSecret": "keys"}, "credentials": ["tls"]}),
        ),
        ("a relative folder for secrets", json!({"secretsAllow": ["secrets"]})),
        (
            "a list of clients without a policy",
            json!({"api": {"expose": true, "allowFrom": [{}]}, "networkPolicy": {"enabled": false}}),
        ),
        ("a value that isn't there", json!({"replica": 3})),
        ("a stop that is cut short", json!({"terminationGracePeriodSeconds": 5})),
        (
            "less memory than memoryMax",
            json!({"memoryMax": "1GiB", "resources": {"limits": {"memory": "1G"}}}),
        ),
        ("annotations without an account", json!({"serviceAccount": {"annotations": {"a": "b"}}})),
        ("a Job that cannot reach the API", json!({"apply": {"file": "links: []"}})),
        (
            "a Job without a key",
            json!({"api": {"tlsSecret": "a", "keysSecret": "b", "expose": true}, "apply": {"file": "links: []"}}),
        ),
        ("the Job's key among the credentials", json!({"apply": {"keySecret": "a"}, "credentials": ["a"]})),
        ("no nodes", json!({"replicas": 0})),
    ]
}

pub fn check(settings: &KnownSettings) -> Result<DeployCheckOutcome> {
    let (helm, validator) = match (tools::helm()?, tools::kubernetes_validate()?) {
        (Ok(helm), validator) => (helm, validator),
        (Err(reason), _) => return Ok(DeployCheckOutcome::Skipped(reason)),
    };
    let helm = Helm { program: helm, chart: folder().join("helm").join("lockstep") };
    let mut findings = Findings::default();
    let (succeeded, output) = helm.run(&["lint", "--strict"], &json!({}))?;
    findings.expect(succeeded, format!("helm lint: {output}"));
    let verdict = output.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or_default();
    findings.note(format!("helm lint --strict: {verdict}"));

    let scratch = scratch("chart")?;
    let mut renderings = 0;
    let example = fs::read_to_string(folder().join("helm").join("example-values.yaml"))?;
    let example: Value = serde_saphyr::from_str(&example).context("read example-values.yaml")?;
    for case in cases(example) {
        let (is_fine, rendered) = helm.run(&["template", RELEASE], &case.values)?;
        if !is_fine {
            findings.expect(false, format!("{}: helm template: {rendered}", case.name));
            continue;
        }
        let file = scratch.join(format!("{}.yaml", case.name.replace(' ', "-")));
        fs::write(&file, &rendered)?;
        if let Ok(validator) = &validator {
            findings.merge(case.name, validate(validator, &file)?);
        }
        let rendering = read(&rendered, &case)?;
        findings.merge(case.name, rules(&rendering, settings));
        findings.merge(case.name, check_injected_mistakes(&rendering, settings));
        findings.merge(case.name, check_sign_on(&rendering, &case.values["api"]["oidc"]));
        renderings += 1;
    }
    for (what, values) in invalid_values() {
        let (is_fine, _) = helm.run(&["template", RELEASE], &values)?;
        findings.expect(!is_fine, format!("not refused: {what}"));
    }
    match validator {
        Ok(validator) => {
            let wrong = scratch.join("planted.yaml");
            let (_, rendered) = helm.run(&["template", RELEASE], &json!({}))?;
            fs::write(&wrong, rendered.replacen("serviceName:", "servceName:", 1))?;
            let is_caught = !validate(&validator, &wrong)?.problems.is_empty();
            findings.expect(is_caught, "planted and not caught: a field that Kubernetes doesn't know");
            findings
                .note(format!("{renderings} renderings valid for Kubernetes {}", KUBERNETES.join(" and ")));
        }
        Err(why) => findings.note(format!("renderings NOT CHECKED against Kubernetes' definitions: {why}")),
    }
    Ok(DeployCheckOutcome::Checked(findings))
}

struct Helm {
    program: PathBuf,
    chart: PathBuf,
}

impl Helm {
    fn run(&self, what: &[&str], values: &Value) -> Result<(bool, String)> {
        let mut command = Command::new(&self.program);
        exec::capture(command.args(what).arg(&self.chart).arg("--set-json").arg(values.to_string()))
    }
}

pub fn validate(validator: &Path, file: &Path) -> Result<Findings> {
    let mut findings = Findings::default();
    for version in KUBERNETES {
        let mut command = Command::new(validator);
        command.args(["--strict", "--quiet", "--no-warn", "-k", version]).arg(file);
        let (succeeded, output) = exec::capture(&mut command)?;
        findings.expect(succeeded, format!("kubernetes-validate for {version}: {}", output.trim()));
    }
    Ok(findings)
}

fn read(rendered: &str, case: &Case) -> Result<Rendering> {
    let documents = serde_saphyr::from_multiple(rendered).context("read what helm rendered as YAML")?;
    let documents = documents.into_iter().filter(|document: &Value| !document.is_null()).collect();
    let Case { exposes_api, accepts_relays, .. } = *case;
    let named = SECRET_VALUES.iter().filter_map(|pointer| case.values.pointer(pointer));
    let names = named.chain(list(&case.values, "/credentials")).filter_map(Value::as_str);
    Ok(Rendering {
        documents,
        exposes_api,
        given_secrets: names.map(str::to_owned).collect(),
        accepts_relays,
    })
}

/// Checks that a node reads the audiences and the roles from its variables as they are in the values.
fn check_sign_on(rendering: &Rendering, oidc: &Value) -> Findings {
    let mut findings = Findings::default();
    let variables = || {
        let lists = rendering.documents.iter();
        lists
            .filter_map(|document| document.pointer("/spec/template/spec/containers/0/env")?.as_array())
            .flatten()
    };
    for (key, name) in [("audience", "LOCKSTEP_OIDC_AUDIENCE"), ("roles", "LOCKSTEP_OIDC_ROLES")] {
        let text =
            variables().find(|variable| variable["name"] == name).and_then(|found| found["value"].as_str());
        let read = match text {
            None => Value::Null,
            Some(text) if text.starts_with('[') => serde_json::from_str(text).unwrap_or_default(),
            Some(text) if key == "roles" => text.split(',').collect(),
            Some(text) => text.into(),
        };
        findings.expect(read == oidc[key], format!("{name} gives a node {read} instead of {}", oidc[key]));
    }
    findings
}

/// Injects each mistake into the rendering, and checks that the rules detect it.
fn check_injected_mistakes(rendering: &Rendering, settings: &KnownSettings) -> Findings {
    const CONTAINER: &str = "/spec/template/spec/containers/0";
    let of_container = |rest: &str| format!("{CONTAINER}{rest}");
    let set = "StatefulSet";
    let mistakes: [(&str, &str, String, Value); 13] = [
        ("nodes that wait for each other", set, "/spec/podManagementPolicy".into(), json!("OrderedReady")),
        ("a service that isn't there", set, "/spec/serviceName".into(), json!("other")),
        ("pods of nobody", set, "/spec/template/metadata/labels".into(), json!({"a": "b"})),
        ("a probe of the wrong listener", set, of_container("/readinessProbe/httpGet/port"), json!("peers")),
        ("a probe of the wrong path", set, of_container("/livenessProbe/httpGet/path"), json!("/readyz")),
        ("nodes replaced too soon", set, of_container("/readinessProbe/httpGet/path"), json!("/readyz")),
        (
            "a stop that is cut short",
            set,
            "/spec/template/spec/terminationGracePeriodSeconds".into(),
            json!(5),
        ),
        ("data in the container", set, of_container("/volumeMounts/0/mountPath"), json!("/data")),
        ("nodes on one machine", set, "/spec/template/spec/affinity".into(), json!({})),
        ("a writable image", set, of_container("/securityContext/readOnlyRootFilesystem"), json!(false)),
        ("root", set, "/spec/template/spec/securityContext/runAsUser".into(), json!(0)),
        ("a majority may go", "PodDisruptionBudget", "/spec/maxUnavailable".into(), json!(2)),
        ("names of ready pods only", "Service", "/spec/publishNotReadyAddresses".into(), json!(false)),
    ];
    let mut findings = Findings::default();
    for (what, kind, pointer, value) in mistakes {
        let mut copy = rendering.clone();
        let place = copy.documents.iter_mut().filter(|document| document["kind"] == kind);
        let place = place.filter_map(|document| document.pointer_mut(&pointer)).next();
        let is_changed = place.is_some_and(|place| std::mem::replace(place, value.clone()) != value);
        let is_caught = is_changed && !rules(&copy, settings).problems.is_empty();
        findings.expect(is_caught, format!("planted and not caught: {what}"));
    }
    // Only some renderings have these objects.
    for (what, kind, pointer) in [
        ("metrics for every pod", "NetworkPolicy", "/spec/ingress/1/from"),
        ("a Job without a deadline", "Job", "/spec/activeDeadlineSeconds"),
        ("a wrapping key that can be replaced", "Secret", "/immutable"),
        ("a generated Secret without its key", "Secret", "/data/keys"),
    ] {
        let mut copy = rendering.clone();
        let mut objects = copy.documents.iter_mut().filter(|document| document["kind"] == kind);
        if objects.find_map(|document| document.pointer_mut(pointer)).map(Value::take).is_some() {
            let is_caught = !rules(&copy, settings).problems.is_empty();
            findings.expect(is_caught, format!("planted and not caught: {what}"));
        }
    }
    let opposite = Rendering { accepts_relays: !rendering.accepts_relays, ..rendering.clone() };
    let is_caught = !rules(&opposite, settings).problems.is_empty();
    findings.expect(is_caught, "planted and not caught: a relay port that differs from the values");
    if rendering.accepts_relays {
        let mut shared = rendering.clone();
        let selectors =
            shared.documents.iter_mut().filter_map(|document| document.pointer_mut("/spec/selector"));
        for selector in selectors.filter_map(Value::as_object_mut) {
            selector.remove(POD_NAME_LABEL);
        }
        let is_caught = !rules(&shared, settings).problems.is_empty();
        findings.expect(is_caught, "planted and not caught: a relay Service that all pods share");
    }
    findings
}
