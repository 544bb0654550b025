//! Has a mirror [hidden](catalog::hiding) before its first filler.

use std::sync::Arc;
use std::time::Duration;

use catalog::hiding::Hiding;
use catalog::{Action, Feature};
use consensus::Applied;
use tokio::time::timeout;

use super::decide::accepts_fillers;
use super::risks::ReaderRisks;
use crate::partition::resume_error::{ResumeError, retry};

/// Hiding takes about 11 s, and may follow that of other topics. After this time, the partition shows what it waits for.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Returns once the topic is hidden, or once a risk says that it cannot be. The catalog must already show that the
/// mirror may get fillers.
pub async fn ensure(risks: &ReaderRisks<'_>) -> Result<(), ResumeError> {
    let ReaderRisks { catalog, mirror } = *risks;
    let hiding = |applied: &Applied| applied.catalog.mirror(mirror).and_then(|mirror| mirror.hiding.clone());
    let applied = catalog.applied();
    let is_accepted =
        applied.catalog.links.get(&mirror.link).is_some_and(|link| accepts_fillers(&link.configs));
    if is_accepted || !applied.catalog.supports(Feature::SafeDefaults) {
        return Ok(());
    }
    if matches!(hiding(&applied), None | Some(Hiding::Ending)) {
        let topics = vec![mirror.topic.clone()];
        let action = Action::AdvanceHiding { link: mirror.link.clone(), topics, to: Hiding::Wanted };
        catalog.submit_with_retry(action).await.map_err(|error| retry(error.to_string()))?;
    }
    let is_decided =
        |applied: &Arc<Applied>| matches!(hiding(applied), Some(Hiding::Hidden | Hiding::Impossible(_)));
    let mut changes = catalog.watch();
    let decided = timeout(WAIT_MAX, changes.wait_for(is_decided))
        .await
        .ok()
        .and_then(|applied| hiding(&Arc::clone(&*applied.ok()?)));
    match decided {
        Some(Hiding::Impossible(why)) => risks.unhidden(&why).await,
        Some(_) => Ok(()),
        None => Err(retry("the topic is not yet hidden from its readers, who would receive fillers")),
    }
}
