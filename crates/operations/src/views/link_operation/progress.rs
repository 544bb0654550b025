//! The progress and the result of an operation that has started.

use actors::lifecycle::link_operation::{BLOCK_TASK, TASK};
use api_model::text::plural;
use api_model::{
    LinkOperationRow, OperationState, OperationSummary, Protection, ProtectionLevel, TopicOutcome,
};
use assessment::protection::{self, Facts, unfinished};
use catalog::link_operation::{
    LinkOperation, OperationKind, OperationTopic, Phase, TopicFailback, TopicState,
};
use catalog::stop::total_lost;
use catalog::write_blocks::BlockState;
use catalog::{Link, MirrorKey, MirrorStatus, MirrorTopic};

use super::outcomes::{Outcomes, describe_failback, describe_lost};
use super::{has_refusal, overwritten_name, source_name, stop_notice, summary};
use crate::views::{preparation, stop_result};

const HAS_ALL: &str = "the topic has all records that the source had";
const HAS_LAST_OFFSET: &str = "the topic has reached the source's last offset";
const LOSS_UNKNOWN: &str = "the source did not respond, so the number of missing records is unknown";
const TOPICS_NOT_LISTED: &str =
    "the source's topics could not be listed, so a topic that was created just before the stop is not named";

/// A topic can fail before or after its deletion, so its offsets are counted apart.
fn describe_deletions(operation: &LinkOperation, cluster: &str) -> String {
    let (mut deleted, mut in_doubt) = (0, 0);
    for topic in operation.topics.values() {
        let lost = topic.failback.as_ref().map_or(0, |method| method.lost());
        match topic.state {
            TopicState::Done => deleted += lost,
            TopicState::Failed(_) => in_doubt += lost,
            _ => {}
        }
    }
    let offsets = |count| format!("{count} {} that only '{cluster}' held", plural(count, "offset"));
    let deleted = (deleted > 0).then(|| format!(" It deleted {}.", offsets(deleted)));
    let in_doubt = (in_doubt > 0)
        .then(|| format!(" The failed topics may or may not still have {}.", offsets(in_doubt)));
    deleted.into_iter().chain(in_doubt).collect()
}

pub fn progress(facts: Facts<'_>, operation: &LinkOperation) -> LinkOperationRow {
    let Facts { catalog, link, .. } = facts;
    let summary = summary(catalog, link, operation);
    let source = source_name(catalog, link);
    let mut topics = Outcomes::default();
    let mut stopped = Vec::new();
    let overwritten = overwritten_name(catalog, link, operation.kind);
    let is_revert = operation.kind == OperationKind::Revert;
    let back = operation.receiving_link(link).and_then(|back| catalog.links.get(back));
    let mut unprepared = 0;
    for (name, topic) in &operation.topics {
        let mirror = topic.promoted.as_ref().or(link.mirrors.get(name)).map(|mirror| &**mirror);
        let mirror = mirror.filter(|mirror| mirror.stopped().is_ok());
        stopped.extend(mirror);
        let (outcome, message) = match (catalog.topic_state(link, operation, name, topic), &topic.failback) {
            (TopicState::Done, Some(_))
                if topic.state.is_pending()
                    && back
                        .and_then(|back| back.mirrors.get(&topic.source_topic))
                        .is_some_and(|new| new.has_unsettled_trim()) =>
            {
                (TopicOutcome::Pending, "the topic waits for the deletion of its diverged records".into())
            }
            (TopicState::Done, Some(method)) => describe_failback(operation.kind, method, &overwritten),
            (TopicState::Done, None) => describe_stop(facts, mirror),
            (TopicState::Unchanged, _) => (TopicOutcome::Unchanged, "mirroring continues".into()),
            (TopicState::Lost { had_topic }, _) => (TopicOutcome::Lost, describe_lost(had_topic).into()),
            (TopicState::Failed(why), _) => (TopicOutcome::Failed, why.to_string()),
            (TopicState::SettingUp, _)
                if back
                    .and_then(|back| back.mirrors.get(if is_revert { name } else { &topic.source_topic }))
                    .is_some_and(|new| new.awaits_preparation()) =>
            {
                unprepared += 1;
                (
                    TopicOutcome::Pending,
                    format!("the topic waits for prepared directories on '{overwritten}'"),
                )
            }
            (pending, _) => {
                (TopicOutcome::Pending, describe_wait(facts, operation, &link.key(name), topic, &pending))
            }
        };
        topics.set(name, outcome, message);
    }
    for (name, steps) in catalog.unfinished_in_operation(link) {
        if let Some(summary) = unfinished::refusal_summary(steps) {
            topics.set(name, TopicOutcome::Failed, summary);
        } else if let Some(reason) = unfinished::waiting_for(steps) {
            topics.set(
                name,
                TopicOutcome::Pending,
                format!("the mirror has stopped, and waits for {reason}"),
            );
        }
    }
    for topic in &operation.skipped {
        topics.skip(topic);
    }
    topics.remove_copies(link, &operation.unmirrored);
    topics.set_all(
        &operation.unmirrored,
        TopicOutcome::Lost,
        "the link's filters select the topic, but it had no mirror",
    );
    let counts = topics.counts();
    let topics_total = counts.values().sum();
    let is_stop_result = matches!(operation.phase, Phase::Ended { .. }) && operation.kind.stops_mirrors();
    let lacks_successor =
        operation.unmirrored.first.iter().any(|topic| link.copy_in_place_of(topic).is_some());
    let is_partial = operation.may_miss_topics || lacks_successor || (stopped.len() as u64) < topics_total;
    let assessed = is_stop_result.then(|| protection::of_link_stop(facts, operation, &stopped, is_partial));
    let noun = if operation.is_wave { "wave" } else { operation.kind.name() };
    let mut total = format!("The {} {} with {}.", noun, state_phrase(&summary.state), topics.total());
    total.extend(
        assessed
            .iter()
            .map(|assessed| format!(" '{}' lacks {}.", link.destination, assessed.describe_loss())),
    );
    let cut = assessed.as_ref().and_then(|assessed| assessed.cut.as_ref());
    total.extend(cut.map(|cut| format!(" The result is {}.", cut.verdict())));
    if operation.kind == OperationKind::Failover {
        let stopped =
            operation.topics.keys().filter_map(|topic| link.mirrors.get(topic)).map(|mirror| &**mirror);
        total.extend(
            protection::split_warning(catalog, link, stopped).map(|warning| format!(" Note that {warning}.")),
        );
    }
    total.push_str(&describe_deletions(operation, &overwritten));
    let has_last_contact = assessed.as_ref().is_some_and(|assessed| assessed.loss.last_known_at.is_some());
    LinkOperationRow {
        waiting_for: if summary.state == OperationState::Running {
            waiting_for(facts, operation)
        } else {
            None
        },
        topics_total,
        topics_pending: counts.get(&TopicOutcome::Pending).copied().unwrap_or(0),
        stop_notice: stop_notice::of(facts, operation, &summary, &stopped),
        awaits_preparation: counts.get(&TopicOutcome::Pending) == Some(&unprepared),
        outcomes: topics.groups(),
        deletions: Vec::new(),
        blocked_topics: Vec::new(),
        ends: is_stop_result.then(|| stopped.iter().copied().map(stop_result::ends).collect()),
        written_since_stop: None,
        fill: None,
        skipped_history: None,
        clients: None,
        shared: None,
        protection: assessed.map(|assessed| assessed.to_row(link)).and_then(|row| match operation.back {
            // The reverse link protects the topics now, so only the risks of the stop remain to be shown.
            Some(_) => {
                (!row.risks.is_empty()).then_some(Protection { level: ProtectionLevel::Unknown, ..row })
            }
            None => Some(row),
        }),
        warnings: if is_stop_result { warnings(operation) } else { Vec::new() },
        next_steps: match back {
            Some(back) if unprepared > 0 => vec![preparation::script_step(back)],
            _ => next_steps(facts, operation, &summary, &source),
        },
        routine: routine(link, &source, has_last_contact),
        total,
        operation: summary,
        source_cluster: source,
        destination_cluster: link.destination.to_string(),
    }
}

/// Returns the messages that add nothing to the loss and the risks of a stop.
fn routine(link: &Link, source: &str, has_last_contact: bool) -> Vec<String> {
    let mut messages = Vec::from([HAS_ALL, HAS_LAST_OFFSET, LOSS_UNKNOWN].map(str::to_owned));
    messages.push(describe_failback(OperationKind::Failback, &TopicFailback::Reverse, source).1);
    messages.push(find_clients(link, source));
    if has_last_contact {
        messages.push(TOPICS_NOT_LISTED.to_owned());
    }
    messages
}

fn find_clients(Link { name, destination, .. }: &Link, source: &str) -> String {
    format!(
        "To find clients that still use '{source}', run: lockstep link describe {name} --cluster {destination}"
    )
}

fn state_phrase(state: &OperationState) -> &'static str {
    match state {
        OperationState::Done => "has ended",
        OperationState::Failed => "has ended unfinished,",
        OperationState::Cancelled => "was cancelled",
        _ => "is running",
    }
}

fn describe_stop(
    Facts { catalog, link, .. }: Facts<'_>,
    mirror: Option<&MirrorTopic>,
) -> (TopicOutcome, String) {
    let Some((mirror, stop, result)) = mirror
        .and_then(|mirror| Some((mirror, mirror.stop.as_ref()?, stop_result::of(catalog, link, mirror)?)))
    else {
        return (TopicOutcome::Stopped, "the mirror has stopped, and was deleted or reversed since".into());
    };
    if mirror.source_deletion.is_some() {
        return (TopicOutcome::Stopped, stop_result::SOURCE_DELETED.into());
    }
    let lost = total_lost(&stop.ends);
    let mut ends = stop.ends.iter().enumerate();
    let was_filling =
        mirror.partitions.iter().any(|partition| partition.prefix.is_some_and(|prefix| !prefix.settled));
    if was_filling
        && lost != Some(0)
        && ends.all(|(partition, end)| end.records_end <= mirror.start_offset(partition))
    {
        return (
            TopicOutcome::Lost,
            "the mirror was still filling the offsets before its first record, so no record was copied"
                .into(),
        );
    }
    let mut message = match lost {
        Some(0) if result.complete => HAS_ALL,
        Some(0) if result.left_out.is_empty() => HAS_LAST_OFFSET,
        Some(1..) if mirror.lacking_at(&stop.ends) == Some(0) && result.left_out.is_empty() => {
            stop_result::ENDS_BEFORE_EMPTY_SOURCE
        }
        Some(_) => "the topic lacks the source's last records",
        None => LOSS_UNKNOWN,
    }
    .to_owned();
    if !result.partitions_inside_transaction.is_empty() {
        message.push_str("; it ends inside a source transaction");
    } else if !result.partitions_maybe_inside_transaction.is_empty() && stop_result::has_had_gaps(mirror) {
        message.push_str("; it may end inside a source transaction");
    }
    message.extend(mirror.writers.fence.notice(&stop.ends).map(|notice| format!("; {notice}")));
    (TopicOutcome::Stopped, message)
}

fn describe_wait(
    facts: Facts<'_>,
    operation: &LinkOperation,
    key: &MirrorKey,
    topic: &OperationTopic,
    state: &TopicState,
) -> String {
    let (step, key) = match state {
        _ if operation.phase == Phase::Held && operation.is_wave => {
            ("the mirror runs until the whole wave can stop", None)
        }
        _ if operation.phase == Phase::Held => ("the mirror runs until the whole link can stop", None),
        TopicState::Stopping => ("the mirror is stopping", Some(key.clone())),
        TopicState::SettingUp if operation.kind == OperationKind::Revert => {
            ("the mirror is being set up", Some(key.clone()))
        }
        TopicState::SettingUp => (
            "the reverse mirror is being set up",
            operation.back.clone().map(|link| MirrorKey { link, topic: topic.source_topic.clone() }),
        ),
        _ => ("the topic is being checked", None),
    };
    key.and_then(|key| facts.snapshot.waiting_for(&key))
        .map_or_else(|| step.to_owned(), |reason| format!("{step}, and waits for {reason}"))
}

fn waiting_for(Facts { catalog, link, snapshot }: Facts<'_>, operation: &LinkOperation) -> Option<String> {
    let mut links = std::iter::once(&link.id).chain(&operation.back).filter_map(|id| snapshot.links.get(id));
    let block_error =
        links.find_map(|observed| observed.problems_of(BLOCK_TASK).find(|problem| problem.is_error()));
    let pending = || link.mirrors.values().filter(|mirror| mirror.status == MirrorStatus::PendingStopped);
    let remark = || {
        let wait =
            snapshot.links.get(&link.id)?.problems_of(TASK).find(|problem| !problem.is_error())?.message();
        Some(match pending().find_map(|mirror| snapshot.stop_delay(&link.key(&mirror.name))) {
            Some(delay) => format!("{wait} ({delay})"),
            None => wait,
        })
    };
    let of_topic = |topic: &str, reason: String| format!("topic '{topic}', which waits for {reason}");
    let pending_step = || {
        let mut unfinished = catalog.unfinished_in_operation(link);
        let wait =
            unfinished.find_map(|(topic, steps)| Some(of_topic(topic, unfinished::waiting_for(steps)?)))?;
        Some(snapshot.explain_owed_steps(link, wait))
    };
    let stopping = || {
        let reported = pending().find(|mirror| snapshot.waiting_for(&link.key(&mirror.name)).is_some());
        let mirror = reported.or_else(|| pending().next())?;
        Some(of_topic(&mirror.name, snapshot.mirror_wait(catalog, link, mirror)?))
    };
    let setting_up = || {
        let receiving = catalog.links.get(operation.receiving_link(link)?)?;
        let mut mirrors = receiving.mirrors.values().filter(|mirror| mirror.producer.is_none());
        mirrors.find_map(|mirror| {
            let reason = snapshot.waiting_for(&receiving.key(&mirror.name))?;
            Some(format!("the new mirror of {}", of_topic(&mirror.name, reason)))
        })
    };
    match block_error {
        Some(error) => Some(format!("a retry, because {}", error.detail)),
        None if operation.is_running() => remark()
            .or_else(|| last_schema_pass(catalog.schema_provider(link)))
            .or_else(stopping)
            .or_else(pending_step)
            .or_else(setting_up),
        None => pending_step().or_else(|| Some("the write block to be removed".into())),
    }
}

fn last_schema_pass(link: &Link) -> Option<String> {
    let sync = &link.schemas;
    let is_wanted = link.syncs_schemas() && !sync.phase.has_ended() && sync.wanted_pass > sync.finished_pass;
    let error = sync.error.as_ref().map(|error| format!(", which fails: {error}")).unwrap_or_default();
    is_wanted.then(|| format!("the last pass of the schema sync{error}"))
}

fn warnings(operation: &LinkOperation) -> Vec<String> {
    let mut warnings = Vec::new();
    if operation.may_miss_topics {
        warnings.push(TOPICS_NOT_LISTED.into());
    }
    warnings
}

fn after_wave(link: &Link, summary: &OperationSummary, source: &str) -> [String; 3] {
    let Link { name, destination, .. } = link;
    let restart = format!(
        "Stop the clients of these topics, then point them at '{destination}', then start them. Without a \
         restart, they can lose or repeat records."
    );
    let afterwards = match &summary.back_link {
        Some(back) => {
            format!("Link '{back}' now copies these topics to '{source}', and may still be catching up.")
        }
        None => format!(
            "Nothing protects these topics now. If a group still reads them on '{source}', stop it when it has \
             finished, and run: lockstep link sync-offsets {name} --cluster {destination} --late GROUP"
        ),
    };
    let command = if summary.back_link.is_some() {
        format!("lockstep link promote {name} --cluster {destination} --reverse")
    } else {
        format!("lockstep link promote {name} --cluster {destination}")
    };
    let rest = format!(
        "The link goes on for its other topics. To move all that are left and end it, run: {command}"
    );
    [restart, afterwards, rest]
}

fn next_steps(
    Facts { catalog, link, .. }: Facts<'_>,
    operation: &LinkOperation,
    summary: &OperationSummary,
    source: &str,
) -> Vec<String> {
    let name = &link.name;
    let destination = &link.destination;
    let mut steps = Vec::new();
    match summary.state {
        OperationState::Running if operation.phase == Phase::Held => {
            return vec![format!(
                "To keep the clients on '{source}', run: lockstep link promote {name} --cluster \
                 {destination} --cancel"
            )];
        }
        OperationState::Failed if has_refusal(catalog, link) => {
            return vec![format!(
                "Remove the cause of each refusal, and repeat the command. Until it succeeds, do not \
                 start the clients of the failed topics at '{destination}'. The other stopped topics are \
                 ready for their clients."
            )];
        }
        OperationState::Failed => {
            steps.push("Resolve the topics that are failed or lost, and repeat the command.".to_owned())
        }
        OperationState::Cancelled if operation.block_timeout.is_some_and(|timeout| timeout.has_expired) => {
            return vec![format!(
                "The block timeout has cancelled the promotion, and producers can write to '{source}' \
                 again. Stop the clients that it waited for, or allow it more time."
            )];
        }
        OperationState::Done => {}
        _ => return steps,
    }
    if operation.kind.stops_mirrors()
        && summary.back_link.is_none()
        && catalog.routes().is_active_active(link)
    {
        steps.push(format!(
            "Let producers write to the own topics of '{destination}', because no link copies the stopped ones. When \
             '{source}' is available, its topics stay in use. To mirror them again, run: lockstep link revert {name} \
             --cluster {destination}"
        ));
        return steps;
    }
    if operation.is_wave {
        steps.extend(after_wave(link, summary, source));
        return steps;
    }
    if operation.kind == OperationKind::Revert {
        let clients = if catalog.routes().is_active_active(link) { "producers" } else { "clients" };
        steps.push(format!(
            "The {clients} of the reverted topics belong on '{source}'. To see when '{destination}' protects them again, \
             run: lockstep link describe {name} --cluster {destination}"
        ));
        return steps;
    }
    if operation.kind == OperationKind::Failover && link.uses_cut() {
        steps.push(format!("First {}.", protection::RESTART_ADVICE));
    }
    if operation.kind != OperationKind::Failback {
        steps.push(format!(
            "Stop the clients, then point them at '{destination}', then start them. Without a restart, they \
             can lose or repeat records."
        ));
    }
    if catalog.count_blocks(link, &[BlockState::Intended, BlockState::Placed]) > 0 {
        steps.push(format!(
            "Leave the write block on '{source}' in place. A failback or a revert removes it."
        ));
    }
    let revert = format!(" If production stays on '{source}', run 'lockstep link revert {name}'.");
    match &summary.back_link {
        Some(back) if operation.kind != OperationKind::Failback => steps.push(format!(
            "Link '{back}' now copies '{destination}' to '{source}', and may still be catching up."
        )),
        Some(back) => steps.push(format!(
            "Link '{back}' now copies '{destination}' to '{source}', and may still be catching up. To \
             move the clients to '{source}', run: lockstep link promote {back} --cluster {source} \
             --reverse"
        )),
        None => steps.extend([
            find_clients(link, source),
            format!(
                "Nothing protects these topics now.{revert} To let '{source}' follow, run: lockstep link \
                 failback {name} --cluster {destination}"
            ),
        ]),
    }
    let obstacle =
        link.mirrors.values().find_map(|mirror| catalog.routes().obstacle_to_failback(link, mirror));
    if let Some(hop) = obstacle.filter(|_| summary.back_link.is_none()) {
        steps.push(format!("A failback is refused while a topic is {}.", super::describe_obstacle(hop.link)));
    }
    steps
}
