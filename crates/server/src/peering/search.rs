//! Finds a fleet for a node that has none: joins through a peer, or establishes that no peer has a fleet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use consensus::Consensus;
use peers::dial::Listen;
use peers::join::{Admitted, Channel, JoinError, JoinSession, Joiner, WaitingNode, WaitingServer};
use peers::pki::identity::NodeKey;

use super::dial::RacingDial;
use crate::config::{PeeringConfig, join_token};

/// The pause between two rounds of join attempts. The other nodes may still be starting.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a rejection, because each rejected request may have added a command to the Raft log.
const RETRY_INTERVAL_AFTER_REJECTION: Duration = Duration::from_secs(10);
/// After this many postponed requests, the node probably waits for an operator. It then pauses as after a rejection,
/// because the members log each request.
const QUICK_REQUESTS_MAX: u64 = 20;

pub enum SearchOutcome {
    Admitted(Admitted),
    /// No peer has a fleet, and this node must create it.
    NoFleet,
}

/// Sends join requests to the node's peers until one admits it, or until it may create the fleet.
///
/// # Errors
/// Fails if every `--join` address rejects this node permanently. With `--bootstrap-peers`, the node keeps waiting.
pub async fn search(
    setup: &PeeringConfig,
    consensus: &Consensus,
    listener: &mut dyn Listen,
) -> anyhow::Result<SearchOutcome> {
    ensure!(
        !setup.join.is_empty(),
        "this node has not joined a fleet yet; start it with --join and --join-token"
    );
    if let Some(why) = &setup.unreachable_error {
        bail!("{why}");
    }
    let token = match &setup.token {
        Some(text) => join_token(text)?,
        None => setup.shared.clone().context("no join token")?,
    };
    let joiner = joiner(setup, consensus)?;
    // The node may already have been added to a Raft group without knowing its fleet yet.
    let is_empty = !consensus.has_group().await?;
    let may_found = setup.may_found && is_empty;
    let own = WaitingNode { node: joiner.node, address: setup.address.clone(), may_found };
    let shared = setup.shared.clone().filter(|_| is_empty);
    let mut server = WaitingServer::new(listener, own.clone(), shared)?;
    let mut last_errors = BTreeMap::new();
    let mut last_obstacle = None;
    let mut failed_requests = 0;
    loop {
        let mut refusals = Vec::new();
        let mut waiting = BTreeMap::new();
        for address in &setup.join {
            let session = JoinSession::open(&RacingDial, address.as_str().into(), &token, joiner.channel);
            let error = match server.during(session).await {
                // The leader dials an admitted node at once. That connection must wait for the transport.
                Ok(session) => match session.request(&joiner).await {
                    Ok(admitted) => return Ok(SearchOutcome::Admitted(admitted)),
                    Err(error) => {
                        failed_requests += 1;
                        error
                    }
                },
                Err(error) => error,
            };
            let why = error.to_string();
            // Log only when the error for an address changes, instead of on every attempt.
            if last_errors.insert(address, why.clone()).as_ref() != Some(&why) {
                tracing::warn!("{why}");
            }
            if !error.is_retriable() {
                refusals.push(why);
            } else if let JoinError::NoFleet { peer, .. } = error {
                waiting.insert(address.as_str(), peer);
            }
        }
        if may_found {
            let Err(obstacle) = check_founding(&own, &setup.join, &waiting) else {
                return Ok(SearchOutcome::NoFleet);
            };
            if last_obstacle.as_ref() != Some(&obstacle) {
                tracing::warn!(reason = %obstacle, "waiting instead of creating a fleet");
            }
            last_obstacle = Some(obstacle);
        } else if refusals.len() == setup.join.len() {
            refusals.dedup();
            bail!("cannot join the fleet: {}", refusals.join("; "));
        }
        let is_quick = refusals.is_empty() && failed_requests < QUICK_REQUESTS_MAX;
        let pause = if is_quick { RETRY_INTERVAL } else { RETRY_INTERVAL_AFTER_REJECTION };
        server.during(tokio::time::sleep(pause)).await;
    }
}

fn joiner(setup: &PeeringConfig, consensus: &Consensus) -> anyhow::Result<Joiner> {
    let key = match &setup.own {
        Some(_) => None,
        None => Some(Arc::new(NodeKey::open_or_create(&setup.data_dir)?)),
    };
    let description = setup.description(&consensus.status().node_name);
    Ok(Joiner { node: consensus.node_id(), description, key, channel: Channel::Tls })
}

/// The reason why a node must not create a fleet, with a peer's address.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum FoundingObstacle {
    #[error("{0} has not confirmed that it has no fleet")]
    Unconfirmed(String),
    #[error("{0} leads to the same node as another address in --bootstrap-peers")]
    SameNode(String),
    #[error("{0} creates the fleet")]
    OtherFounder(String),
}

/// Decides whether `own` creates the fleet. `waiting` holds the peers that had no fleet in one round.
///
/// Among several nodes that may create it, the lowest address does. Unlike an id, an address survives the loss
/// of a data directory, so the order cannot change between the rounds of two nodes.
fn check_founding(
    own: &WaitingNode,
    peers: &[String],
    waiting: &BTreeMap<&str, WaitingNode>,
) -> Result<(), FoundingObstacle> {
    if let Some(address) = peers.iter().find(|address| !waiting.contains_key(address.as_str())) {
        return Err(FoundingObstacle::Unconfirmed(address.clone()));
    }
    let mut nodes = BTreeSet::new();
    for (&address, peer) in waiting {
        // A stale DNS record can lead to another node, and hide the one that has the fleet.
        if !nodes.insert(peer.node) {
            return Err(FoundingObstacle::SameNode(address.to_owned()));
        }
        if peer.may_found && (&peer.address, peer.node) < (&own.address, own.node) {
            return Err(FoundingObstacle::OtherFounder(address.to_owned()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use catalog::NodeId;

    use super::*;

    fn node(id: u64, address: &str, may_found: bool) -> WaitingNode {
        WaitingNode { node: NodeId(id), address: address.into(), may_found }
    }

    /// Decides for the node at `b`, whose peers are `a`, itself and `c`.
    fn decide(a: WaitingNode, c: Option<WaitingNode>) -> Result<(), FoundingObstacle> {
        let own = node(2, "b", true);
        let waiting = [("a", a), ("b", own.clone())].into_iter().chain(c.map(|c| ("c", c))).collect();
        check_founding(&own, &["a", "b", "c"].map(String::from), &waiting)
    }

    #[test]
    fn every_peer_must_confirm_for_itself() {
        let a = || node(3, "a", false);
        assert_eq!(decide(a(), Some(node(1, "c", false))), Ok(()));
        assert_eq!(decide(a(), None), Err(FoundingObstacle::Unconfirmed("c".into())));
        assert_eq!(decide(a(), Some(a())), Err(FoundingObstacle::SameNode("c".into())));
    }

    #[test]
    fn the_lowest_address_among_the_candidates_creates_the_fleet() {
        let c = || Some(node(1, "c", true));
        assert_eq!(decide(node(3, "a", false), c()), Ok(()));
        assert_eq!(decide(node(3, "a", true), c()), Err(FoundingObstacle::OtherFounder("a".into())));
    }
}
