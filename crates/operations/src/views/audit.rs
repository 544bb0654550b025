//! Formats the audit trail's own kinds of events, for the API and the log.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use api_model::EventRow;
use api_model::states::EventKind;
use api_model::text::{and_more, counted};
use catalog::audit::{Change, ConfigNames, RefusedRequest};
use catalog::events::LinkName;
use catalog::milestones::{Ending, OperationEnd};
use settings::link_keys::SPELLING_PREFIX;

pub(crate) fn change_kind(change: &Change) -> EventKind {
    match change {
        Change::ClusterCreated { .. } => EventKind::ClusterCreated,
        Change::ClusterUpdated { .. } => EventKind::ClusterUpdated,
        Change::ClusterDeleted { .. } => EventKind::ClusterDeleted,
        Change::LinkConfigsChanged { .. } => EventKind::LinkConfigsChanged,
        Change::GroupReset { .. } | Change::LateGroupSynced { .. } => EventKind::GroupOffsetsReset,
        Change::TopicDeletionRequested { .. } => EventKind::TopicDeletionAsked,
        Change::ForeignConfigDismissed { .. } => EventKind::ForeignConfigDismissed,
        Change::OverridesCleared { .. } => EventKind::OverridesCleared,
        Change::OperationRequested { .. } => EventKind::LinkOperationRequested,
        Change::OperationEnded { .. } => EventKind::LinkOperationEnded,
        Change::ProtectionChanged { .. } => EventKind::ProtectionChanged,
        Change::JoinTokenCreated { .. } => EventKind::JoinTokenCreated,
        Change::AuthorityAdded { .. } => EventKind::AuthorityAdded,
        Change::AuthorityRemoved { .. } => EventKind::AuthorityRemoved,
        Change::SecretKeyRotated => EventKind::SecretKeyRotated,
        Change::RelayCreated { .. } => EventKind::RelayCreated,
        Change::RelayDeleted { .. } => EventKind::RelayDeleted,
        Change::RecordsReplayed { .. } => EventKind::RecordsReplayed,
        Change::DeletionDelayed { .. } => EventKind::DeletionDelayed,
        Change::DelayEnded { .. } => EventKind::DelayEnded,
        Change::GroupJumped { .. } => EventKind::GroupJumped,
        Change::TrialRequested { .. } => EventKind::TrialRequested,
    }
}

/// Adds the subject and the details of a change to `row`.
pub(crate) fn with_change(row: EventRow, change: &Change) -> EventRow {
    match change {
        Change::ClusterCreated { cluster, configs } | Change::ClusterUpdated { cluster, configs } => {
            with_configs(EventRow { cluster: Some(cluster.to_string()), ..row }, configs)
        }
        Change::ClusterDeleted { cluster } | Change::TrialRequested { cluster } => {
            EventRow { cluster: Some(cluster.to_string()), ..row }
        }
        Change::LinkConfigsChanged { link, configs } => with_configs(with_link(row, link), configs),
        Change::LateGroupSynced { link, group } => {
            let message = format!(
                "request to move consumer group '{}' forward on promoted topics",
                group.escape_debug()
            );
            with_message(with_link(row, link), message)
        }
        Change::GroupReset { link, group } => with_message(
            with_link(row, link),
            format!("request to reset consumer group '{}'", group.escape_debug()),
        ),
        Change::TopicDeletionRequested { link, topic }
        | Change::ForeignConfigDismissed { link, topic }
        | Change::DelayEnded { link, topic } => {
            EventRow { topic: Some(topic.to_string()), ..with_link(row, link) }
        }
        Change::OverridesCleared { link, topic, key } => {
            let row = EventRow { topic: Some(topic.to_string()), ..with_link(row, link) };
            with_message(row, key.as_deref().unwrap_or("all overrides").to_owned())
        }
        Change::JoinTokenCreated { id, expires_ms } => {
            let since_epoch = Duration::from_millis(u64::try_from(*expires_ms).unwrap_or_default());
            let expiry = humantime::format_rfc3339_seconds(UNIX_EPOCH + since_epoch.min(FORMATTABLE_MAX));
            with_message(row, format!("token {id}, valid until {expiry}"))
        }
        Change::AuthorityAdded { fingerprint } | Change::AuthorityRemoved { fingerprint } => {
            with_message(row, format!("authority {fingerprint}"))
        }
        Change::OperationRequested { link, description } | Change::GroupJumped { link, description } => {
            with_message(with_link(row, link), description.to_string())
        }
        Change::RecordsReplayed { cluster, topic } => {
            EventRow { cluster: Some(cluster.to_string()), topic: Some(topic.to_string()), ..row }
        }
        Change::DeletionDelayed { link, topic, cause } => with_message(
            EventRow { topic: Some(topic.to_string()), ..with_link(row, link) },
            cause.to_string(),
        ),
        Change::OperationEnded { link, end } => {
            let row = EventRow { duration_ms: Some(end.duration_ms), lost_offsets: end.lost, ..row };
            with_message(with_link(row, link), describe_end(end))
        }
        Change::ProtectionChanged { link, level, risks } => EventRow {
            cause: Some(level.to_string()),
            cause_message: (!risks.is_empty()).then(|| risks.to_string()),
            ..with_link(row, link)
        },
        Change::SecretKeyRotated => row,
        Change::RelayCreated { relay } | Change::RelayDeleted { relay } => {
            with_message(row, format!("relay {relay}"))
        }
    }
}

fn describe_end(end: &OperationEnd) -> String {
    let ended = match end.ending {
        Ending::Done => "ended",
        Ending::Incomplete => "ended incomplete",
        Ending::Cancelled => "was cancelled",
    };
    let loss = match (end.lost, end.kind.stops_mirrors()) {
        (None, _) => "its loss is unknown".to_owned(),
        (Some(0), _) => "nothing was lost".to_owned(),
        (Some(lost), true) => format!("the destination lacks {}", counted(lost, "offset")),
        (Some(lost), false) => format!("it deleted at most {}", counted(lost, "offset")),
    };
    let (topics, seconds) = (counted(end.topics, "topic"), end.duration_ms as f64 / 1_000.0);
    format!("the {} of {topics} {ended} after {seconds:.1} s, and {loss}", end.kind.name())
}

/// The end of the year 9999, after which RFC 3339 has no timestamps.
const FORMATTABLE_MAX: Duration = Duration::from_secs(253_402_300_799);

/// Adds the description of `count` refused attempts to `row`.
pub(crate) fn with_refusal(row: EventRow, request: Option<&RefusedRequest>, count: u64) -> EventRow {
    let attempts = counted(count, "attempt");
    let message = match request {
        Some(RefusedRequest { method, path, status, peer }) => {
            let peer = peer.as_deref().unwrap_or("an unknown address");
            format!("{method} {path} from {peer} got status {status} ({attempts})")
        }
        None => format!("further requests, which were only counted ({attempts})"),
    };
    with_message(EventRow { attempts: Some(count), ..row }, message)
}

fn with_link(row: EventRow, link: &LinkName) -> EventRow {
    EventRow { cluster: Some(link.destination.to_string()), link: Some(link.name.to_string()), ..row }
}

fn with_configs(row: EventRow, configs: &ConfigNames) -> EventRow {
    // A changed spelling counts as a change of its setting.
    let settings = configs.names.iter().map(|name| name.trim_start_matches(SPELLING_PREFIX));
    let settings: BTreeSet<&str> = settings.collect();
    let names: Vec<String> = settings.iter().map(|name| name.escape_debug().to_string()).collect();
    let more = and_more(configs.more as usize);
    let changed_configs = settings.iter().map(ToString::to_string).collect();
    with_message(EventRow { changed_configs, ..row }, format!("configs {}{more}", names.join(", ")))
}

fn with_message(row: EventRow, message: String) -> EventRow {
    EventRow { cause_message: Some(message), ..row }
}
