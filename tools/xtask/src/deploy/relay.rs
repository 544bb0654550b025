//! Checks the files that run a relay process against the output of `lockstep relay run --help`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use super::findings::{DeployCheckOutcome, Findings, contains, list, text};
use super::known_settings::variables_in;
use super::systemd::{RELAY_UNIT, value};
use super::{chart, folder, tools};
use crate::exec;

const ENVIRONMENT: &str = "lockstep-relay.env";
const MANIFEST: &str = "kubernetes/relay.yaml";
const REQUIRED_VARIABLES: [&str; 2] = ["LOCKSTEP_RELAY_CONNECT", "LOCKSTEP_RELAY_ALLOW"];
/// The image's user.
const USER: u64 = 10_001;

/// Each mistake is a description, a text in one of the files and its replacement.
const INJECTED_MISTAKES: [(&str, &str, &str); 12] = [
    ("an unknown flag in the unit", "run --token", "run --quick --token"),
    ("a credential of another name", "LoadCredential=token:", "LoadCredential=other:"),
    ("a unit that may listen", "SocketBindDeny=any", ""),
    ("a unit with a data directory", "DynamicUser=yes", "DynamicUser=yes\nStateDirectory=relay"),
    ("a misspelt variable in a comment", "# LOCKSTEP_RELAY_PROXY=", "# LOCKSTEP_PROXY="),
    ("no allow-list", "\nLOCKSTEP_RELAY_ALLOW=", "\n# LOCKSTEP_RELAY_ALLOW="),
    ("a node's variable in the manifest", "name: LOCKSTEP_LOG_FORMAT", "name: LOCKSTEP_RELAY_LISTEN"),
    ("a pod that runs a node", "[relay, run,", "[server,"),
    ("a single process", "replicas: 2", "replicas: 1"),
    ("a token that is not mounted", "mountPath: /run/secrets/relay", "mountPath: /token"),
    ("a pod that runs as root", "runAsUser: 10001", "runAsUser: 0"),
    ("a policy that admits everyone", "[Ingress]", "[Ingress]\n  ingress: [{}]"),
];

pub fn check(binary: &Path) -> Result<DeployCheckOutcome> {
    let help = exec::output(Command::new(binary).args(["relay", "run", "--help"]))?;
    let read =
        |path: &str| fs::read_to_string(folder().join(path)).with_context(|| format!("read deploy/{path}"));
    let files =
        [read(&format!("systemd/{RELAY_UNIT}"))?, read(&format!("systemd/{ENVIRONMENT}"))?, read(MANIFEST)?];
    let mut findings = rules(&files, &help);
    for (what, from, to) in INJECTED_MISTAKES {
        let modified = files.each_ref().map(|file| file.replacen(from, to, 1));
        let is_caught = modified != files && !rules(&modified, &help).problems.is_empty();
        findings.expect(is_caught, format!("planted and not caught: {what}"));
    }
    match tools::kubernetes_validate()? {
        Ok(validator) => findings.merge(MANIFEST, chart::validate(&validator, &folder().join(MANIFEST))?),
        Err(why) => findings.note(format!("{MANIFEST} NOT CHECKED against Kubernetes' definitions: {why}")),
    }
    findings.note(format!("{RELAY_UNIT} and {MANIFEST} were compared with `lockstep relay run --help`"));
    Ok(DeployCheckOutcome::Checked(findings))
}

fn rules([unit, environment, manifest]: &[String; 3], help: &str) -> Findings {
    let mut findings = Findings::default();
    findings.merge(RELAY_UNIT, unit_rules(unit, environment, help));
    match serde_saphyr::from_multiple(manifest) {
        Ok(documents) => findings.merge(MANIFEST, manifest_rules(&documents, help)),
        Err(error) => findings.expect(false, format!("{MANIFEST} is not YAML: {error}")),
    }
    findings
}

fn unit_rules(unit: &str, environment: &str, help: &str) -> Findings {
    let arguments: Vec<&str> = value(unit, "ExecStart").split_whitespace().skip(1).collect();
    let names = environment.lines().filter_map(|line| Some(line.split_once('=')?.0));
    let (offered, set): (Vec<&str>, Vec<&str>) = names.partition(|name| name.starts_with('#'));
    let mut findings = invocation(&arguments, &set, help);
    let offered =
        offered.iter().filter_map(|name| name.strip_prefix("# ")).filter(|name| !name.contains(' '));
    check_variables(offered, help, &mut findings);

    findings.expect(
        value(unit, "EnvironmentFile").ends_with(ENVIRONMENT),
        format!("does not read {ENVIRONMENT}"),
    );
    let (credential, _) = value(unit, "LoadCredential").split_once(':').unwrap_or_default();
    let is_loaded = token_file(&arguments) == format!("${{CREDENTIALS_DIRECTORY}}/{credential}");
    findings.expect(is_loaded, "the token is not the credential that systemd loads");
    findings.expect(value(unit, "SocketBindDeny") == "any", "may listen on a port");
    findings.expect(value(unit, "StateDirectory").is_empty(), "has a data directory");
    findings
}

fn manifest_rules(documents: &[Value], help: &str) -> Findings {
    let spec_of = |kind: &str| {
        &documents.iter().find(|document| document["kind"] == kind).unwrap_or(&Value::Null)["spec"]
    };
    let (deployment, policy) = (spec_of("Deployment"), spec_of("NetworkPolicy"));
    let pod = &deployment["template"]["spec"];
    let container = &pod["containers"][0];
    let arguments: Vec<&str> = list(container, "/args").iter().filter_map(Value::as_str).collect();
    let variables: Vec<&str> = list(container, "/env").iter().map(|entry| text(entry, "/name")).collect();
    let mut findings = invocation(&arguments, &variables, help);

    findings.expect(deployment["replicas"].as_u64() >= Some(2), "has no second process");
    let is_current = container["image"] == concat!("lockstep:", env!("CARGO_PKG_VERSION"));
    findings.expect(is_current, "the image is not of the workspace's version");
    let (mount, volume) = (&container["volumeMounts"][0], &pod["volumes"][0]);
    let mounted = format!("{}/{}", text(mount, "/mountPath"), text(volume, "/secret/items/0/path"));
    findings.expect(
        mount["name"] == volume["name"] && token_file(&arguments) == mounted,
        "no Secret has the token",
    );
    let is_restricted = pod["securityContext"]["runAsUser"] == USER
        && container["securityContext"]["readOnlyRootFilesystem"] == true
        && container["securityContext"]["allowPrivilegeEscalation"] == false
        && container["securityContext"]["capabilities"]["drop"][0] == "ALL";
    findings.expect(is_restricted, "has privileges that a relay does not need");
    let selectors =
        [&deployment["selector"], &spec_of("PodDisruptionBudget")["selector"], &policy["podSelector"]];
    let labels = &deployment["template"]["metadata"]["labels"];
    let select_pods = selectors.iter().all(|selector| contains(labels, &selector["matchLabels"]));
    findings.expect(select_pods, "a selector does not match the pods");
    let is_closed = list(container, "/ports").is_empty() && list(policy, "/ingress").is_empty();
    findings.expect(is_closed, "accepts connections");
    findings
}

/// Checks the arguments and the names of the variables with which a relay is started.
fn invocation(arguments: &[&str], variables: &[&str], help: &str) -> Findings {
    let mut findings = Findings::default();
    findings.expect(arguments.starts_with(&["relay", "run"]), "does not start `lockstep relay run`");
    let words: BTreeSet<&str> = help.split_whitespace().collect();
    for flag in arguments.iter().filter(|argument| argument.starts_with("--")) {
        findings.expect(words.contains(flag), format!("{flag} is no flag of `lockstep relay run`"));
    }
    check_variables(variables.iter().copied(), help, &mut findings);
    for name in REQUIRED_VARIABLES {
        findings.expect(variables.contains(&name), format!("{name} is not set"));
    }
    findings
}

fn check_variables<'a>(names: impl Iterator<Item = &'a str>, help: &str, findings: &mut Findings) {
    let known = variables_in(help);
    for name in names {
        findings.expect(known.contains(name), format!("{name} is no variable of `lockstep relay run`"));
    }
}

/// Returns the path in `--token file:PATH`, which is empty if the arguments name no file.
fn token_file<'a>(arguments: &[&'a str]) -> &'a str {
    let given = arguments.iter().skip_while(|argument| **argument != "--token").nth(1);
    given.and_then(|given| given.strip_prefix("file:")).unwrap_or_default()
}
