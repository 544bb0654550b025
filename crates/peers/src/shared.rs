//! The state that all peer connections of a node share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use catalog::{FleetId, NodeId};
use parking_lot::Mutex;
use runtime::critical::CriticalTasks;
use tokio::sync::watch;

use crate::address_book::{AddressBook, AdvertisedAddresses};
use crate::call::{CallError, Serve};
use crate::dial::Dial;
use crate::handshake_error::HandshakeError;
use crate::inbound::InboundConnections;
use crate::last_seen::LastSeen;
use crate::outbound::OutboundPeer;
use crate::tls::{Security, TlsConfigs};
use crate::traffic_class::TrafficClass;

/// The number of logged rejections that are remembered. The set is cleared when it reaches this size.
const LOGGED_REJECTIONS_MAX: usize = 256;

pub(crate) struct TransportState {
    pub node: NodeId,
    pub fleet: FleetId,
    pub own_address: Arc<str>,
    pub level: u32,
    pub version: Arc<str>,
    pub security: Security,
    pub dial: Arc<dyn Dial>,
    pub book: watch::Receiver<Arc<AddressBook>>,
    pub advertised: AdvertisedAddresses,
    pub last_seen: LastSeen,
    pub handshake_errors: watch::Sender<BTreeMap<NodeId, HandshakeError>>,
    /// The handler for calls, which is set when the transport starts listening.
    pub serve: OnceLock<Arc<dyn Serve>>,
    pub inbound: InboundConnections,
    pub outbound: Mutex<BTreeMap<(NodeId, TrafficClass), Arc<OutboundPeer>>>,
    pub logged_rejections: Mutex<BTreeSet<String>>,
    pub stop: watch::Sender<bool>,
    pub critical: CriticalTasks,
}

impl TransportState {
    pub fn book(&self) -> Arc<AddressBook> {
        self.book.borrow().clone()
    }

    pub fn address(&self, node: NodeId, attempt: u32) -> Option<Arc<str>> {
        self.advertised.address(&self.book(), node, attempt)
    }

    /// Returns the outbound peer for a node and traffic class, and creates it if necessary.
    ///
    /// # Errors
    /// Returns [`CallError::NoAddress`] if the node's address is unknown.
    pub fn outbound_peer(&self, node: NodeId, class: TrafficClass) -> Result<Arc<OutboundPeer>, CallError> {
        if let Some(peer) = self.outbound.lock().get(&(node, class)) {
            return Ok(peer.clone());
        }
        self.address(node, 0).ok_or(CallError::NoAddress(node))?;
        let line = Arc::new(OutboundPeer::new(node, class));
        Ok(self.outbound.lock().entry((node, class)).or_insert(line).clone())
    }

    /// Records that a member has connected and advertised its address.
    pub fn on_member_connected(&self, node: NodeId, address: Arc<str>, from: Option<&str>) {
        self.last_seen.mark(node);
        if !address.is_empty() {
            self.advertised.record(&self.book(), node, address, from);
        }
        self.outbound.lock().iter().filter(|((to, _), _)| *to == node).for_each(|(_, peer)| peer.retry_now());
        let mut logged = self.logged_rejections.lock();
        logged.retain(|caller| !caller.starts_with(&node.to_string()));
    }

    /// Records a rejection. Returns true if it is new and should be logged.
    pub fn should_log_rejection(&self, caller: &str, message: &str) -> bool {
        let mut logged = self.logged_rejections.lock();
        if logged.len() >= LOGGED_REJECTIONS_MAX {
            logged.clear();
        }
        logged.insert(format!("{caller} {message}"))
    }

    /// Drops the state of nodes that have left the address book.
    pub fn prune(&self) {
        let book = self.book();
        self.advertised.retain(|node| !book.removed.contains(&node));
        self.last_seen.retain(|node| !book.removed.contains(&node));
        self.outbound.lock().retain(|(node, _), peer| {
            let stays = self.advertised.address(&book, *node, 0).is_some();
            if !stays {
                peer.close("the peer is no longer a member");
            }
            stays
        });
        self.handshake_errors.send_if_modified(|errors| {
            let before = errors.len();
            errors.retain(|node, _| book.members.contains_key(node));
            errors.len() < before
        });
    }

    pub async fn stopped(&self) {
        // The sender lives as long as `self`, so the wait cannot fail.
        let _ = self.stop.subscribe().wait_for(|stopping| *stopping).await;
    }

    /// Completes when this node stops trusting an authority that `configs` trusted.
    pub async fn trust_revoked(&self, configs: Option<Arc<TlsConfigs>>) {
        if let (Security::Tls(tls), Some(configs)) = (&self.security, configs) {
            let mut changes = tls.changes();
            if changes.wait_for(|now| now.generation > configs.generation).await.is_ok() {
                return;
            }
        }
        std::future::pending().await
    }
}
