//! Finds the risks of a link's schema sync (ADR 27).
//!
//! Lockstep does not know which topic uses which schema, so every risk applies to all topics of the link. Only one link
//! imports into a context, and the other links between the same clusters depend on that link.

use std::collections::BTreeSet;

use api_model::ProblemKind::*;
use api_model::limits::SUMMARY_NAMES_MAX;
use api_model::text;
use catalog::schemas::{REPORT_REFRESH_MS, SchemaPhase};
use catalog::stop::StopKind;
use catalog::{Catalog, Link, MirrorTopic};
use codes::problems::kind_of_conflict;
use settings::link_keys::{SCHEMA_CONTEXT, SCHEMA_SOURCE_CONTEXT, SCHEMA_SYNC_ENABLE, SCHEMA_SYNC_MS};

use super::checks::Outcome;
use super::finding::Finding;
use super::{BEHIND_FROM_MS, Facts, completed_stop, is_stop_final};
use crate::wording::rfc3339;
use crate::{registries, schema_rows};

fn has_running_mirror(link: &Link) -> bool {
    link.mirrors.values().any(|mirror| !is_stop_final(mirror))
}

/// Returns a warning if running mirrors of other links rely on this link's sync.
pub fn schema_dependents(catalog: &Catalog, link: &Link) -> Option<String> {
    let others =
        catalog.routes().parallel(link).filter(|other| !other.syncs_schemas() && has_running_mirror(other));
    let names: Vec<_> = others.map(|other| &other.name).collect();
    (catalog.should_import_schemas(link) && !names.is_empty()).then(|| {
        format!(
            "when the schema sync of link '{}' ends, new schemas no longer arrive for {} either",
            link.name,
            text::named("link", names.iter(), SUMMARY_NAMES_MAX)
        )
    })
}

/// Returns the risks of the whole link.
pub(super) fn of_link(facts: Facts<'_>) -> Vec<Finding> {
    let link = facts.link;
    let provider = facts.catalog.schema_provider(facts.link);
    let mut found = of_stopped(provider, link.mirrors.values().map(|mirror| &**mirror));
    if has_running_mirror(link) || (link.mirrors.is_empty() && !provider.schemas.phase.has_ended()) {
        found.extend(not_current(facts, provider));
    }
    found
}

pub(super) fn of_result(Facts { catalog, link, .. }: Facts<'_>, outcome: Outcome<'_>) -> Vec<Finding> {
    let provider = catalog.schema_provider(link);
    // After a round trip, the link imports again for mirrors that this operation did not stop.
    let imports_again = outcome.operation.is_some_and(|operation| operation.back.is_some())
        && provider.id == link.id
        && !provider.schemas.phase.has_ended();
    if imports_again { Vec::new() } else { of_stopped(provider, outcome.stopped.iter().copied()) }
}

/// Returns the conflicts, and the risks that follow from the completed stops among these mirrors.
fn of_stopped<'a>(provider: &Link, mirrors: impl Iterator<Item = &'a MirrorTopic>) -> Vec<Finding> {
    let stops: Vec<_> = mirrors.filter_map(completed_stop).collect();
    // Turning the sync off repairs nothing, so a stop keeps the risks of a sync that has run.
    if !provider.has_schema_task() && (stops.is_empty() || !provider.schemas.phase.has_ended()) {
        return Vec::new();
    }
    let failovers = stops.iter().filter(|stop| stop.kind == StopKind::FailOver);
    let failed_over_ms = failovers.map(|stop| stop.fenced_at_ms.unwrap_or(stop.requested_at_ms)).max();
    // A promotion's last pass begins after its request. It has none if the sync has ended.
    let needs_pass_from_ms = stops.iter().map(|stop| stop.requested_at_ms).max().max(failed_over_ms);
    let sync = &provider.schemas;
    let unchecked = match sync.report {
        None if needs_pass_from_ms.is_some() => {
            Some("the schema sync has never completed a pass, so any schema can be missing".to_owned())
        }
        Some(_) if needs_pass_from_ms > Some(sync.report_ms) => Some(format!(
            "the registries were not compared since the stop, so schemas that the source got after {} can be missing",
            rfc3339(sync.report_ms).unwrap_or_default()
        )),
        _ => None,
    };
    let lacks_margin = sync.phase == SchemaPhase::Released { reserved_id: None }
        && (failed_over_ms.is_some() || sync.source_id_max > 0);
    let reuse =
        "no id was reserved, so the destination's registry can give an id of the source to another schema";
    let of_registry = [conflicts(provider), omitted_contexts(provider), few_ids(provider)];
    let of_stops = [
        unchecked.map(|detail| Finding::new(SchemasNotSynced, detail)),
        lacks_margin.then(|| Finding::new(SchemasNotSynced, reuse)),
        releasing(provider),
        if stops.is_empty() { None } else { held(provider) },
    ];
    let of_stops = of_stops.into_iter().flatten().map(Finding::about_no_mirror);
    of_registry.into_iter().flatten().chain(of_stops).collect()
}

/// Returns what a stop of these mirrors would add to the link's risks.
pub(super) fn of_stop(facts: Facts<'_>, mirrors: &[&MirrorTopic], kind: StopKind) -> Vec<Finding> {
    let link = facts.link;
    let provider = facts.catalog.schema_provider(facts.link);
    if !facts.catalog.should_import_schemas(provider) {
        return Vec::new();
    }
    let is_own = provider.id == link.id;
    let selected: BTreeSet<_> = mirrors.iter().map(|mirror| &mirror.name).collect();
    let stops_all =
        link.mirrors.values().all(|mirror| is_stop_final(mirror) || selected.contains(&mirror.name));
    let afterwards = match is_own && stops_all {
        true => schema_dependents(facts.catalog, link).map(advice),
        false => held(provider),
    };
    let last_pass = match kind {
        StopKind::Promote => is_schema_pass_delayed(facts.catalog, link).then(|| {
            advice(format!("the promotion waits until a pass of the schema sync succeeds, or {SCHEMA_SYNC_ENABLE} is false"))
        }),
        StopKind::FailOver => {
            let detail = "records can overtake their schemas, and this stop does not wait for the newest schemas";
            Some(Finding::new(NewestSchemasNotAwaited, detail))
        }
    };
    afterwards.into_iter().chain(last_pass).collect()
}

/// Returns true if a promotion would wait for a sync that fails, is paused or is still in its first copy.
pub fn is_schema_pass_delayed(catalog: &Catalog, link: &Link) -> bool {
    let provider = catalog.schema_provider(link);
    let sync = &provider.schemas;
    catalog.should_import_schemas(provider)
        && (sync.error.is_some() || sync.report.is_none() || provider.is_paused())
}

fn advice(detail: impl Into<String>) -> Finding {
    Finding::new(SchemaSyncAffectsStop, detail)
}

/// Returns the reason why the schemas of running mirrors may not be arriving.
pub(super) fn not_current(Facts { catalog, link, snapshot }: Facts<'_>, provider: &Link) -> Option<Finding> {
    if catalog.opposite_schema_sync(provider).is_some() {
        return None;
    }
    if !provider.syncs_schemas() {
        let off = || {
            Finding::new(
                SchemaSyncOff,
                format!("both clusters have a schema registry, but {SCHEMA_SYNC_ENABLE} is false"),
            )
        };
        return registries::are_separate(catalog, link).then(off);
    }
    let sync = &provider.schemas;
    let due_ms = sync.report_ms + REPORT_REFRESH_MS + SCHEMA_SYNC_MS.number(&provider.configs);
    let (kind, state) = match (&sync.error, &sync.report) {
        _ if sync.phase.has_ended() => (SchemaSyncFailed, "has ended, although mirrors still run".to_owned()),
        (Some(error), _) => (SchemaSyncFailed, format!("fails: {error}")),
        _ if sync.phase == SchemaPhase::Refused => {
            (SchemaSyncFailed, "has found that the destination ignores ids".to_owned())
        }
        (None, None) => (SchemasNotSynced, "has not completed its first pass".to_owned()),
        _ if snapshot.taken_at_ms - due_ms > BEHIND_FROM_MS => (
            SchemasNotSynced,
            format!("last compared the registries at {}", rfc3339(sync.report_ms).unwrap_or_default()),
        ),
        _ => return None,
    };
    let detail = format!("the schema sync of link '{}' {state}", provider.name);
    Some(Finding::new(kind, detail))
}

fn omitted_contexts(link: &Link) -> Option<Finding> {
    let contexts = link.schemas.report.as_ref()?.omitted_contexts()?;
    let detail = format!(
        "link '{}' does not copy the source's contexts {contexts}, so their records can decode with a wrong schema; copy \
         each with another link that names it in {SCHEMA_SOURCE_CONTEXT} and {SCHEMA_CONTEXT}, or leave them out by \
         setting this link's {SCHEMA_SOURCE_CONTEXT} to '.'",
        link.name
    );
    Some(Finding::new(SchemasNotSynced, detail))
}

fn few_ids(link: &Link) -> Option<Finding> {
    let remark = link.schemas.report.as_ref()?.few_ids()?;
    Some(Finding::new(SchemasNotSynced, format!("on link '{}', {remark}", link.name)))
}

fn conflicts(link: &Link) -> Option<Finding> {
    let report = link.schemas.report.as_ref()?;
    let worst = report.conflicts.first()?;
    let kind = kind_of_conflict(worst.kind);
    let start = match report.conflict_count {
        0 | 1 => "the schema conflict".to_owned(),
        count => format!("{count} schema conflicts, of which the worst is"),
    };
    let detail = format!("link '{}' has {start} {}", link.name, schema_rows::conflict(worst));
    Some(Finding { observed_at_ms: Some(link.schemas.report_ms), ..Finding::new(kind, detail) })
}

fn not_writable(link: &Link, reason: &str) -> Finding {
    let detail = format!("the schema registry of '{}' accepts no new schema {reason}", link.destination);
    Finding::new(SchemaRegistryNotWritable, detail)
}

fn held(link: &Link) -> Option<Finding> {
    let phase = link.schemas.phase;
    (phase.holds_registry() && !phase.has_ended() && !link.releases_subjects_by_topic())
        .then(|| not_writable(link, &format!("until every mirror of link '{}' has stopped", link.name)))
}

fn releasing(link: &Link) -> Option<Finding> {
    let is_releasing =
        matches!(link.schemas.phase, SchemaPhase::Releasing { .. }) || link.is_releasing_subjects();
    is_releasing.then(|| match &link.schemas.error {
        None if link.releases_subjects_by_topic() => {
            not_writable(link, "for the stopped topics until Lockstep has released their subjects")
        }
        None => not_writable(link, "until Lockstep has reserved the source's ids there"),
        Some(error) => Finding {
            kind: SchemaReleaseFailed,
            ..not_writable(link, &format!("while its release fails: {error}"))
        },
    })
}
