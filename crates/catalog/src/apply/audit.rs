//! Records the events that only the audit trail's command level has: changes of clusters, link configs, relays
//! and join tokens, the changes that a request notes itself, and refusals.

use std::sync::Arc;

use super::ApplyResult;
use crate::audit::{
    Change, ConfigNames, REFUSALS_MAX, REFUSALS_PER_COMMAND_MAX, RefusedAttempts, push_bounded,
};
use crate::command::{Action, CommandError, Outcome};
use crate::deleted_topics::DeletionStep;
use crate::events::{Event, EventKind, Initiator, LinkName};
use crate::model::{Catalog, Link, NodeId};
use crate::rescue::RescueCommand;

impl Catalog {
    /// Returns the change that `action` makes, unless a status event describes all of it. Call this before
    /// applying the action.
    pub(super) fn pending_change(&self, action: &Action) -> Option<Change> {
        Some(match action {
            Action::CreateCluster { name, configs, .. } => Change::ClusterCreated {
                cluster: name.clone(),
                configs: ConfigNames::of(configs.keys().map(String::as_str)),
            },
            Action::ReplaceCluster { name, expected_id, cluster_id } => {
                let config = |id: &str| [("cluster.id".to_owned(), id.to_owned())].into();
                Change::ClusterUpdated {
                    cluster: name.clone(),
                    configs: ConfigNames::between(&config(expected_id), &config(cluster_id), None)?,
                }
            }
            Action::UpdateCluster { name, expected, configs } => Change::ClusterUpdated {
                cluster: name.clone(),
                configs: ConfigNames::between(expected, configs, None)?,
            },
            Action::DeleteCluster { name } => Change::ClusterDeleted { cluster: name.clone() },
            Action::AlterLinkConfigs { link, expected, configs } => {
                // A pause or a resume has its own event.
                let is_toggled = Link::is_paused_by(expected) != Link::is_paused_by(configs);
                Change::LinkConfigsChanged {
                    link: LinkName::of(self.links.get(link)?),
                    configs: ConfigNames::between(expected, configs, is_toggled.then_some(Link::PAUSED_KEY))?,
                }
            }
            Action::IssueToken { id, token } => {
                Change::JoinTokenCreated { id: id.clone(), expires_ms: token.expires_ms }
            }
            Action::CreateRelay { name, .. } => Change::RelayCreated { relay: name.clone() },
            Action::DeleteRelay { name } => Change::RelayDeleted { relay: name.clone() },
            Action::ClearOverrides { mirror, key } => Change::OverridesCleared {
                link: LinkName::of(self.links.get(&mirror.link)?),
                topic: mirror.topic.clone(),
                key: key.clone(),
            },
            Action::AdvanceDeletion { mirror, step: DeletionStep::RequestReplacement, .. } => {
                Change::TopicDeletionRequested {
                    link: LinkName::of(self.links.get(&mirror.link)?),
                    topic: mirror.topic.clone(),
                }
            }
            Action::DismissForeignConfig { mirror } => Change::ForeignConfigDismissed {
                link: LinkName::of(self.links.get(&mirror.link)?),
                topic: mirror.topic.clone(),
            },
            Action::RequestOperation { link, request } => Change::OperationRequested {
                link: LinkName::of(self.links.get(link)?),
                description: request.to_string().into(),
            },
            Action::RequestPreparation { link, request } => Change::OperationRequested {
                link: LinkName::of(self.links.get(link)?),
                description: request.to_string().into(),
            },
            Action::SetDeletionBlocks { link, is_blocked, .. } => Change::OperationRequested {
                link: LinkName::of(self.links.get(link)?),
                description: match is_blocked {
                    true => "write block before a deletion".into(),
                    false => "cancellation of the write block before a deletion".into(),
                },
            },
            Action::RequestRescue { link, command } => Change::OperationRequested {
                link: LinkName::of(self.links.get(link)?),
                description: match command {
                    RescueCommand::Block(_) => "write block before a rescue".into(),
                    RescueCommand::Cancel => "cancellation of the rescue".into(),
                    RescueCommand::Start(request) => format!(
                        "rescue of {} and {}",
                        phrases::counted(request.topics.len(), "topic"),
                        phrases::counted(request.positions.len(), "group position")
                    )
                    .into(),
                },
            },
            Action::BlockSources { link, .. } => Change::OperationRequested {
                link: LinkName::of(self.links.get(link)?),
                description: "write block before a failback".into(),
            },
            Action::RecoverLink { link, .. } => Change::OperationRequested {
                link: link.clone(),
                description: "recovery from the record at the destination".into(),
            },
            Action::RepairPartitions { mirror, ends, .. } => Change::OperationRequested {
                link: LinkName::of(self.links.get(&mirror.link)?),
                description: format!(
                    "repair of topic '{}', which empties {}",
                    mirror.topic,
                    phrases::counted(ends.len(), "partition")
                )
                .into(),
            },
            Action::ConfirmLink { link } => Change::OperationRequested {
                link: LinkName::of(self.links.get(link)?),
                description: "resumption despite a write to a mirror".into(),
            },
            Action::LandOnCut { link } => Change::OperationRequested {
                link: LinkName::of(self.links.get(link)?),
                description: "failover of all mirrors".into(),
            },
            Action::RecordChange(change) => change.clone().bounded(),
            _ => return None,
        })
    }

    pub(super) fn record_refusals(
        &mut self,
        node: NodeId,
        refusals: Vec<RefusedAttempts>,
        at_ms: i64,
    ) -> ApplyResult {
        if refusals.len() > REFUSALS_PER_COMMAND_MAX {
            let message = format!(
                "the command has {} entries, and the limit is {REFUSALS_PER_COMMAND_MAX}",
                refusals.len()
            );
            return Err(CommandError::Invalid { field: "refusals".into(), message });
        }
        if refusals.is_empty() || !self.keeps_audit_trail() {
            return Ok(Outcome::Unchanged);
        }
        let via_node = self.node_name(node);
        let events = Arc::make_mut(&mut self.events);
        let trail = Arc::make_mut(&mut self.audit);
        for refused in refusals.into_iter().map(RefusedAttempts::bounded) {
            let via_node = via_node.clone();
            let (initiator, list) = match refused.key.clone() {
                Some(name) => (Initiator::Key { name, via_node }, &mut trail.refusals),
                None => (Initiator::Operator { via_node }, &mut trail.anonymous_refusals),
            };
            let kind = EventKind::Refused { request: refused.request, count: refused.count };
            let event = Event { number: events.next_number(), at_ms, initiator, kind };
            push_bounded(list, Arc::new(event), REFUSALS_MAX);
        }
        Ok(Outcome::Done)
    }
}
