//! Pauses, resumes, promotes and fails over several mirror topics at once.

use api_model::AlterMirrors;
use catalog::stop::StopKind;
use catalog::{Action, MirrorKey};

use super::topic_results::{TopicOutcomes, TopicResults, select_topics};
use crate::api::error::{ApiError, ApiResult};
use crate::api::{Api, find_link};

/// The maximum number of actions that a request proposes at once. They share Raft entries, which saves time
/// because a node scans all of the link's topics after each entry.
const CONCURRENT_PROPOSALS_MAX: usize = 1_024;

/// A change to a mirror that takes one catalog command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorAction {
    Pause,
    Resume,
    Promote,
    CancelPromotion,
    FailOver,
    DismissForeignConfig,
}

impl MirrorAction {
    fn command(self, mirror: MirrorKey) -> Action {
        match self {
            Self::Pause => Action::PauseMirror { mirror },
            Self::Resume => Action::ResumeMirror { mirror },
            Self::Promote => Action::PromoteMirror { mirror },
            Self::CancelPromotion => Action::CancelPromotion { mirror },
            Self::FailOver => Action::FailOverMirror { mirror },
            Self::DismissForeignConfig => Action::DismissForeignConfig { mirror },
        }
    }

    fn stop_kind(self) -> Option<StopKind> {
        match self {
            Self::Promote => Some(StopKind::Promote),
            Self::FailOver => Some(StopKind::FailOver),
            Self::Pause | Self::Resume | Self::CancelPromotion | Self::DismissForeignConfig => None,
        }
    }
}

/// Applies `action` to each selected mirror topic.
pub async fn apply(
    api: &Api,
    cluster: &str,
    link: &str,
    selection: &AlterMirrors,
    action: MirrorAction,
    validate_only: bool,
) -> ApiResult<TopicOutcomes> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, cluster, link)?;
    let topics = select_topics(link, selection, true)?;
    let mut rows = TopicResults::new(api, &applied.catalog, link, validate_only, topics.len());
    let mut actions = topics.into_iter().map(|topic| {
        let action = match link.mirrors.contains_key(topic.as_str()) {
            true => Ok(action.command(link.key(&topic.as_str().into()))),
            false => Err(ApiError::no_mirror(&topic, &link.name)),
        };
        (topic, action)
    });
    // The first topic goes alone, so that a fleet without a leader refuses the whole request.
    while actions.len() > 0 {
        let count = rows.data.len().clamp(1, CONCURRENT_PROPOSALS_MAX);
        let together = actions.by_ref().take(count).collect();
        rows.submit_together(together).await?;
    }
    Ok(match action.stop_kind() {
        Some(kind) => rows.finish_stop(kind).await,
        None => rows.finish(),
    })
}
