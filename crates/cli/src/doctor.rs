//! `lockstep doctor`: prints a node's report about a link or a cluster.

use std::collections::BTreeMap;

use api_model::text::{capped, counted, printable};
use api_model::{AclGrant, DoctorReport, FailoverForecast, Finding, Readiness, Risk, Severity};
use clap::Args;
use serde_json::json;

use super::client::Received;
use super::failure::Failure;
use super::terminal::{self, fit};
use super::{Remote, Scope, link, output, protection};

const EXAMPLES: &str = "\
Examples:
  lockstep doctor --link east-west                       what is wrong, and would a failover work?
  lockstep doctor --link east-west orders                why is this topic not mirrored?
  lockstep doctor --link east-west orders --print-acls   the ACLs that mirroring it needs
  lockstep doctor --cluster west --trial                 what can this cluster do?

The exit code is 1 if a finding is an error, and 0 if there are only warnings.";

/// Sentences wrap at this column, or at the edge of a narrower terminal. Commands never wrap, so that they can be copied.
const WIDTH: usize = 100;
/// The number of commands that are shown for one finding.
const COMMANDS_MAX: usize = 10;
const INDENT: &str = "    ";
const WAY_BACK: &str = "THE WAY BACK: only a write block, a reversal and a failback need the rest, which lets Lockstep change the source.";
pub const ADMIN_FILES: &str =
    "Each *-admin.properties stands for the client configs of an administrator of that cluster.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DoctorCommand {
    /// Check only this mirror topic or source topic
    #[arg(requires = "link")]
    topic: Option<String>,
    /// Link to check
    #[arg(long, value_name = "LINK")]
    link: Option<String>,
    /// Cluster to check. With --link, the link's destination (needed only if the link name is ambiguous)
    #[arg(long, env = "LOCKSTEP_CLUSTER", value_name = "CLUSTER")]
    cluster: Option<String>,
    /// Try the cluster's behaviour on a scratch topic, and store the result. Some clusters need over two minutes
    #[arg(long, conflicts_with_all = ["link", "topic", "print_acls"])]
    trial: bool,
    /// Print only the kafka-acls commands that grant what the link needs in both directions, or what the cluster's trial needs
    #[arg(long)]
    print_acls: bool,
    #[command(flatten)]
    remote: Remote,
}

impl DoctorCommand {
    pub fn run(self) -> Result<(), Failure> {
        let report = self.request()?;
        if self.print_acls {
            if self.link.is_some() && self.topic.is_none() {
                output::print_message(
                    "These ACLs cover the link's mirrors and filters. For any other topic, add its name to this command.",
                );
            }
            return output::show(self.remote.output, &json!(report.acl_commands), || script(&report));
        }
        output::show(self.remote.output, &report.json, || show(&report))?;
        match number_of(&report, Severity::Error) {
            0 => Ok(()),
            errors => Err(Failure::new(format!("the check found {}", counted(errors, "error")))),
        }
    }

    fn request(&self) -> Result<Received<DoctorReport>, Failure> {
        let (client, scope) = (self.remote.client(), Scope { cluster: self.cluster.clone() });
        match (&self.link, scope.cluster()) {
            (Some(name), _) => client.check_link(&link::find(&client, name, &scope)?, self.topic.as_deref()),
            (None, Some(cluster)) if self.trial => client.run_trial(cluster),
            (None, Some(cluster)) => client.check_cluster(cluster),
            (None, None) => Err(Failure::usage("name what to check with --link LINK or --cluster CLUSTER")
                .hint("run 'lockstep status' to see the links")),
        }
    }
}

fn script(report: &DoctorReport) -> String {
    format!("# ACLs for {}\n# {ADMIN_FILES}\n{}", printable(&report.subject), grants(&report.acl_grants))
}

/// Returns the commands of the grants, with their purposes as comments.
pub fn grants(grants: &[AclGrant]) -> String {
    let mut lines = Vec::new();
    let way_back = grants.iter().position(|grant| grant.way_back);
    for (index, grant) in grants.iter().enumerate() {
        if Some(index) == way_back {
            lines.extend(["#".to_owned(), format!("# {WAY_BACK}")]);
        }
        lines.push("#".to_owned());
        lines.extend(grant.purposes.iter().map(|purpose| format!("# {purpose}")));
        lines.extend_from_slice(&grant.commands);
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}

/// The passed checks come first, so that the problems and the verdict stay on the screen.
fn show(report: &DoctorReport) -> String {
    let (brief, detailed): (Vec<_>, Vec<_>) = report
        .findings
        .iter()
        .partition(|finding| finding.severity < Severity::Warning && finding.advice.is_none());
    let row = |finding: &&Finding| {
        let start = format!("{:13}{:14}", label(finding.severity), printable(&finding.check));
        paragraph(&start, &" ".repeat(start.len()), &finding.message)
    };
    let (passed, unchecked): (Vec<_>, Vec<_>) =
        brief.into_iter().partition(|finding| finding.severity == Severity::Ok);
    let headline = report.protection.as_ref().map(protection::headline);
    let headline = headline.map(|text| paragraph("Protection: ", INDENT, &text)).unwrap_or_default();
    let mut blocks = vec![
        headline.clone() + &paragraph("Checked ", INDENT, &report.subject),
        passed.iter().chain(&unchecked).map(row).collect(),
        capabilities(report),
    ];
    blocks.extend(
        detailed.iter().filter(|finding| finding.caused_by.is_none()).map(|finding| problem(finding)),
    );
    blocks.extend(effects(&detailed));
    if detailed.iter().flat_map(|finding| &finding.commands).any(|command| command.starts_with("kafka-")) {
        blocks.push(paragraph("", "", ADMIN_FILES));
    }
    if let (Some(forecast), Some(assessed)) = (&report.failover, &report.protection) {
        blocks.push(headline + &failover(forecast, &assessed.risks));
    }
    let [errors, warnings, unchecked] = [Severity::Error, Severity::Warning, Severity::NotChecked]
        .map(|severity| number_of(report, severity));
    blocks.push(format!(
        "{}, {}, {unchecked} not checked",
        counted(errors, "error"),
        counted(warnings, "warning")
    ));
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n")
}

fn capabilities(report: &DoctorReport) -> String {
    let mut by_state: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for row in &report.capabilities {
        by_state.entry(row.state.name()).or_default().push(&row.name);
    }
    by_state
        .iter()
        .map(|(state, names)| {
            paragraph("Capabilities ", INDENT, &format!("{}: {}", state.to_lowercase(), names.join(", ")))
        })
        .collect()
}

/// Lists the findings that follow from each cause. The cause has the fix.
fn effects(findings: &[&Finding]) -> Vec<String> {
    let mut by_cause = BTreeMap::new();
    for finding in findings {
        let Some(cause) = &finding.caused_by else { continue };
        let text =
            by_cause.entry(cause).or_insert_with(|| paragraph("", "", &format!("Effects of {cause}:")));
        text.push_str(&paragraph("  - ", INDENT, &finding.message));
    }
    by_cause.into_values().collect()
}

pub fn problem(finding: &Finding) -> String {
    let mut text =
        paragraph("", INDENT, &format!("{} {}: {}", label(finding.severity), finding.check, finding.message));
    text.extend(finding.advice.iter().map(|advice| paragraph("  > ", INDENT, advice)));
    let rest = |more| format!("# and {more} more; -o json has all commands");
    let commands = capped(finding.commands.iter().map(|command| printable(command)), COMMANDS_MAX, rest);
    text.extend(commands.iter().map(|command| format!("{INDENT}  {command}\n")));
    text
}

fn failover(forecast: &FailoverForecast, risks: &[Risk]) -> String {
    let is_effect =
        |remark: &String| risks.iter().any(|risk| risk.caused_by.is_some() && risk.message == *remark);
    let verdict = match forecast.readiness {
        Readiness::Ready => "READY",
        Readiness::Uncertain => "UNCERTAIN",
        Readiness::Blocked => "BLOCKED",
    };
    let mut text = format!("Failover of {} now: {verdict}\n", counted(forecast.mirror_topics, "mirror"));
    text.extend(
        forecast
            .obstacles
            .iter()
            .chain(forecast.remarks.iter().filter(|remark| !is_effect(remark)))
            .map(|line| paragraph("  - ", INDENT, line)),
    );
    text
}

fn label(severity: Severity) -> &'static str {
    match severity {
        Severity::Ok => "ok",
        Severity::NotChecked => "not checked",
        Severity::Warning => "WARNING",
        Severity::Error => "ERROR",
    }
}

/// Counts the findings that appear with this label. Effects count only if no other error would fail the command.
fn number_of(report: &DoctorReport, severity: Severity) -> usize {
    let is_cause = |finding: &Finding| finding.severity == Severity::Error && finding.caused_by.is_none();
    let counts_effects = severity < Severity::Warning || !report.findings.iter().any(is_cause);
    let alike = report.findings.iter().filter(|finding| finding.severity == severity);
    alike.filter(|finding| counts_effects || finding.caused_by.is_none()).count()
}

/// Returns `text` as a printable paragraph of a report. The first line begins with `start`, and the others with `indent`.
pub fn paragraph(start: &str, indent: &str, text: &str) -> String {
    let width = terminal::stdout_size().map_or(WIDTH, |size| size.columns.min(WIDTH));
    fit::wrap(start, indent, &printable(text), width) + "\n"
}

#[cfg(test)]
mod tests {
    use api_model::Loss;

    use super::*;
    use crate::tests::assessed;

    #[test]
    fn names_stay_text() {
        let name = "a\u{1b}[2J\nb\u{202e}";
        let report: DoctorReport = serde_json::from_value(json!({
            "subject": name, "capabilities": [], "acl_commands": [name], "protection": assessed(Loss::NONE, &[]),
            "acl_grants": [{"way_back": false, "purposes": [], "commands": [name]}],
            "findings": [{"severity": "ERROR", "check": "groups", "message": name, "advice": name, "commands": [name]}],
            "failover": {"readiness": "READY", "obstacles": [], "mirror_topics": 1, "lost_offsets": null,
                "lost_offsets_min": 0, "partitions_with_unknown_loss": 2, "remarks": [name]},
        }))
        .unwrap();
        let text = show(&report) + &script(&report);
        assert_eq!(text.matches(r"a\u{1b}[2J\nb\u{202e}").count(), 7, "{text}");
    }

    #[test]
    fn an_error_counts_once_with_its_effects() {
        let findings = [None, Some("CAUSE"), Some("CAUSE")].map(|cause| {
            json!({"severity": "ERROR", "check": "c", "message": "m", "commands": [], "caused_by": cause})
        });
        let body = json!({"subject": "s", "capabilities": [], "acl_commands": [], "findings": findings});
        let mut report: DoctorReport = serde_json::from_value(body).unwrap();
        assert!(show(&report).ends_with("1 error, 0 warnings, 0 not checked"));
        report.findings.remove(0);
        assert_eq!(number_of(&report, Severity::Error), 2);
    }
}
