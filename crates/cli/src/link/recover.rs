//! `lockstep link recover`: lists the recovery records of a cluster, or rebuilds a link from one.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::Duration;

use api_model::limits::REVIEW_NAMES_MAX;
use api_model::text::{counted, named, printable};
use api_model::{RecoverLink, RecoveryPlan, RecoveryRecordRow};
use clap::Args;
use settings::filter_summary;

use crate::client::{Client, Received};
use crate::failure::Failure;
use crate::output::{self, Format, or_dash, print_message};
use crate::{Remote, times};

/// The end of the year 9999. A record can claim any time, and a later one cannot be formatted.
const TIME_MS_MAX: i64 = 253_402_300_799_000;

#[derive(Debug, Args)]
pub struct Recover {
    /// Name or id of the link. Without it, the command lists the records
    name: Option<String>,
    /// Registered cluster that holds the link's mirror topics
    #[arg(long, visible_alias = "cluster", value_name = "CLUSTER")]
    destination: String,
    /// Show the plan without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Limit the wait for the rebuilt link (10m by default). The recovery continues after a timeout
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "10m", value_parser = humantime::parse_duration)]
    wait: Option<Duration>,
    /// Accept the plan without the confirmation prompt (required without a terminal)
    #[arg(long, visible_alias = "force")]
    yes: bool,
}

impl Recover {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let Some(link) = self.name.clone() else { return self.list(remote, client) };
        let mut body = RecoverLink { link, consent: None };
        let plan = client.recover_link(&self.destination, &body)?;
        let name = printable(plan.record.link_name.as_ref().unwrap_or(&body.link));
        if plan.recovered {
            print_message(&format!("This fleet already has link '{name}'. Nothing was changed."));
            return output::show(remote.output, &plan.json, String::new);
        }
        if self.dry_run || remote.output == Format::Human {
            output::show(remote.output, &plan.json, || describe(&plan))?;
        } else {
            // Stdout gets only the result, and the prompt still needs the plan.
            print_message(&describe(&plan));
        }
        output::warn(&plan.warnings);
        if self.dry_run {
            print_message(&format!("Would take link '{name}' from its fleet, and rebuild it paused."));
            return Ok(());
        }
        let prompt = format!("Trust this record, and take link '{name}' from any fleet that still runs it?");
        output::confirm(&prompt, self.yes)?;
        print_message(&format!(
            "Waiting {} s, until the former fleet can change nothing.",
            plan.wait_seconds
        ));
        body.link.clone_from(&plan.record.link_id);
        body.consent = Some(plan.consent.clone());
        let result = self.request(client, body)?;
        print_message(&format!("Recovered link '{name}'. It is paused."));
        result.next_steps.iter().for_each(|step| print_message(&printable(step)));
        output::show(remote.output, &result.json, String::new)
    }

    /// The node responds only when it has the link, so another thread waits for that.
    fn request(&self, client: &Client, body: RecoverLink) -> Result<Received<RecoveryPlan>, Failure> {
        let Some(limit) = self.wait else { return client.recover_link(&self.destination, &body) };
        let client = client.clone();
        let destination = self.destination.clone();
        let (sender, receiver) = mpsc::sync_channel(1);
        std::thread::spawn(move || drop(sender.send(client.recover_link(&destination, &body))));
        receiver.recv_timeout(limit).unwrap_or_else(|_| {
            Err(Failure::new(format!("the link is not rebuilt after {}", humantime::format_duration(limit))).hint(
                "a recovery that has begun continues; if 'lockstep link list' lacks the link after a minute, repeat the command",
            ))
        })
    }

    fn list(&self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let list = client.recovery_records(&self.destination)?;
        if list.records.is_empty() {
            print_message(&format!(
                "The cluster shows no recovery record. A link keeps one with recovery.record.enable=true, and the login \
                 needs READ on the topics with the prefix {}.",
                catalog::ownership::RECORD_PREFIX
            ));
            return output::show(remote.output, &list.json, String::new);
        }
        let header = ["LINK", "ID", "SOURCE", "MIRRORS", "LAST CHANGE", "REMARK"];
        output::show(remote.output, &list.json, || output::table(&header, list.records.iter().map(cells)))
    }
}

fn cells(row: &RecoveryRecordRow) -> Vec<String> {
    vec![
        or_dash(row.link_name.as_ref()),
        row.link_id.clone(),
        or_dash(row.source_cluster.as_ref()),
        or_dash(row.mirrors),
        last_change(row),
        or_dash(row.error.as_deref().or(row.is_in_fleet.then_some("this fleet runs the link"))),
    ]
}

fn last_change(row: &RecoveryRecordRow) -> String {
    let written_at_ms = row.written_at_ms.filter(|ms| (0..=TIME_MS_MAX).contains(ms));
    output::or_unknown(written_at_ms.map(|ms| times::with_age(&output::time(ms))))
}

/// Returns one line for the configs of all topics, and one for each set of topics that has others.
fn topic_configs(plan: &RecoveryPlan) -> impl Iterator<Item = String> {
    let mut by_topics: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for config in &plan.topic_configs {
        by_topics.entry(plan.topics_by_config.get(config)).or_default().push(config);
    }
    by_topics.into_iter().map(|(topics, configs)| match topics {
        Some(topics) => {
            format!("{} for {}", configs.join(" "), named("topic", topics.iter(), REVIEW_NAMES_MAX))
        }
        None => configs.join(" "),
    })
}

/// Lists every ACL, because a shortened list could hide a forged one. The summary follows, next to the prompt.
fn describe(plan: &RecoveryPlan) -> String {
    let mut rows = Vec::from_iter(plan.acls.iter().map(|acl| ("New ACL", acl.clone())));
    rows.extend(plan.configs.iter().map(|(key, value)| match filter_summary::in_full(key, value) {
        Some(filters) => ("Config", format!("{key}: {filters}")),
        None => ("Config", format!("{key}={value}")),
    }));
    rows.extend(topic_configs(plan).map(|line| ("Topic config", line)));
    for (status, topics) in &plan.topics {
        rows.push(("Mirrors", format!("{status}: {}", named("topic", topics.iter(), REVIEW_NAMES_MAX))));
    }
    rows.push(("Source", or_dash(plan.record.source_cluster.as_ref())));
    rows.extend(plan.addresses.iter().map(|(key, value)| ("Address", format!("{key}={value}"))));
    rows.push(("Record", plan.record.topic.clone()));
    rows.push(("Last change", last_change(&plan.record)));
    rows.extend(plan.writers.iter().map(|writer| ("Writer", writer.clone())));
    rows.push(("Writers", plan.other_writers.clone()));
    rows.push(("Failover", format!("It may create {}.", counted(plan.acls.len(), "new ACL"))));
    output::fields(&rows)
}
