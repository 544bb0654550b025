//! Records an event whenever the protection of a link changes.

use std::collections::{BTreeMap, BTreeSet};

use assessment::protection::Facts;
use catalog::audit::Change;
use catalog::events::LinkName;
use catalog::{Action, Feature, LinkId};
use consensus::Consensus;

use super::{StatusCollector, history};

/// A look at the protection costs more than a sample of the history, so it is taken this many times less often.
const SLOWER: u32 = 3;

/// Watches the links while this node is the Raft leader, until the task is aborted. A level counts once two successive looks
/// have found it, so that a handover or a restart leaves no event.
pub async fn keep(fleet: StatusCollector, consensus: Consensus) {
    let mut last = BTreeMap::new();
    loop {
        let pause = history::interval(&consensus.watch().borrow().catalog) * SLOWER;
        tokio::time::sleep(pause).await;
        last = Box::pin(look(&fleet, &consensus, &last)).await;
    }
}

type Levels = BTreeMap<LinkId, String>;

async fn look(fleet: &StatusCollector, consensus: &Consensus, last: &Levels) -> Levels {
    let applied = consensus.watch().borrow().clone();
    let catalog = &applied.catalog;
    let mut levels = Levels::new();
    if !consensus.status().is_leader || catalog.links.is_empty() || !catalog.supports(Feature::SafeDefaults) {
        return levels;
    }
    let snapshot = fleet.overview(catalog, catalog.links.values()).await;
    for link in catalog.links.values() {
        let protection = Facts { catalog, link, snapshot: &snapshot }.of_link().to_row(link);
        let level = if protection.standby_for.is_some() { "STANDBY" } else { protection.level.name() };
        let (name, level) = (LinkName::of(link), level.to_owned());
        if last.get(&link.id) == Some(&level) && catalog.milestones.protection(&name) != Some(&level) {
            let codes = BTreeSet::from_iter(protection.risks.iter().map(|risk| risk.code.as_str()));
            let risks = Vec::from_iter(codes).join(", ").into();
            let change = Change::ProtectionChanged { link: name, level: level.as_str().into(), risks };
            // The next look repeats a command that has failed.
            let _ = consensus.submit(Action::RecordChange(change)).await;
        }
        levels.insert(link.id.clone(), level);
    }
    levels
}
