//! Finds what a new link may not see or do. Its plan covers only the topics that the source lists.

use std::time::Duration;

use actors::sync::visibility::{self, List};
use api_model::LinkRow;
use catalog::{Capabilities, Catalog, Link};
use data_path::config::auto_create::filters_of;
use kafka::Client;
use kafka::api::acls::ResourceType;
use kafka::authorizer::Resource;
use tokio::time::Instant;

use crate::api::Api;
use crate::needs::probe::{self, Questions};
use crate::needs::verdict::{Answers, Verdict};
use crate::needs::{Necessity, Needs, Side, Step, Subject};
use crate::views::link_operation::source_name;

/// With the plan of a dry run, this stays below the minute for which the CLI waits.
const TIMEOUT: Duration = Duration::from_secs(8);
const GRANT_ADVICE: &str = "'lockstep check --source FILE --destination FILE' prints the grants";

/// Returns the selected topics and groups that the source hides, or a sentence that says why they are unknown.
pub async fn hidden(source: &Client, link: &Link, deadline: Instant) -> Result<Vec<Resource>, String> {
    let mut hidden = Vec::new();
    for list in [List::Topics, List::Groups] {
        let found = list.hidden(source, link, deadline).await;
        hidden
            .extend(found.map_err(|why| {
                format!("it is not known whether the source hides topics or groups: {why}")
            })?);
    }
    Ok(hidden)
}

/// Adds the hidden names and the missing grants to the row of a dry run that selects topics.
pub async fn add_to(row: &mut LinkRow, api: &Api, catalog: &Catalog, link: &Link, of_source: &Capabilities) {
    let Some(plan) = &mut row.plan else { return };
    // The plan reports invalid client configs.
    let Ok((source, destination)) = api.clients.both(catalog, link) else { return };
    let deadline = Instant::now() + TIMEOUT;
    match hidden(&source, link, deadline).await {
        Ok(hidden) => {
            let (topics, groups): (Vec<_>, Vec<_>) =
                hidden.into_iter().partition(|resource| resource.kind == ResourceType::Topic);
            if let Some(cause) = visibility::describe(&topics) {
                plan.total = format!("{cause}, so this plan is incomplete. {}", plan.total);
            }
            row.warnings.extend(visibility::describe(&groups));
        }
        Err(why) => row.warnings.push(why),
    }
    let of_destination = catalog.capabilities_of(&link.destination_cluster_id);
    let mut subject = Subject::new(link, of_source, of_destination);
    subject.topic_filters = filters_of(link).unwrap_or_default();
    // The link can be created first, and then waits for its grants.
    let needs = Needs::of(&[Step::Creation], &subject).at_most(Necessity::Optional);
    for (side, name, client, capabilities) in [
        (Side::Source, source_name(catalog, link), &source, of_source),
        (Side::Destination, link.destination.to_string(), &destination, of_destination),
    ] {
        let evidence = probe::ask(client, capabilities, Questions::of(&needs, side), deadline).await;
        let mut verdict = Verdict::new(GRANT_ADVICE.to_owned());
        verdict.add(&needs, &[], side, Answers { name: &name, side, capabilities, evidence: &evidence });
        row.warnings.extend(verdict.warnings());
    }
}
