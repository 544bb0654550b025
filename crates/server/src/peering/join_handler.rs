//! Handles requests to join the fleet. A node may join if it knows a token's secret and the catalog accepts
//! it.

use std::sync::Arc;

use catalog::{Action, Catalog, NodeId};
use consensus::{Consensus, SubmitError};
use peers::address_book::Addresses;
use peers::join::{AdmitFuture, Admitted, JoinRequest};
use peers::pki::authority;
use peers::token::SHARED;
use peers::{HandshakeError, JoinGate, Token};
use runtime::clock::system_now_ms;

use super::conflicts;

pub struct JoinHandler {
    pub consensus: Consensus,
    /// The id of this node, which the joining node has contacted.
    pub node: NodeId,
    pub address: Arc<str>,
    pub shared: Option<Token>,
    /// True if the operator provides the nodes' certificates, so that this node signs none.
    pub own_certificates: bool,
}

impl JoinGate for JoinHandler {
    fn secret(&self, token: &str) -> Option<Arc<[u8]>> {
        if token == SHARED {
            return self.shared.as_ref().map(|token| token.secret.clone());
        }
        let applied = self.consensus.watch().borrow().clone();
        applied.catalog.fleet.join_tokens.get(token).map(|token| token.secret.clone())
    }

    fn admit(&self, request: JoinRequest) -> AdmitFuture {
        let consensus = self.consensus.clone();
        let node = self.node;
        let address = self.address.clone();
        let own_certificates = self.own_certificates;
        Box::pin(async move {
            let JoinRequest { node: joiner, description, public_key, token } = request;
            let name = description.name.clone();
            let before = consensus.watch().borrow().clone();
            // Automation uses the shared secret, and would only restart a node that exits.
            if token.is_none() {
                check_name(&before.catalog, joiner, &name)?;
            }
            if !own_certificates && let Some(wanted) = &description.address {
                let checked =
                    conflicts::check_address(&before.catalog, &Addresses::new(), joiner, wanted).await;
                checked.map_err(|error| HandshakeError::Other(error.to_string()))?;
            }
            let admit = Action::AdmitNode { node: joiner, description, token };
            match consensus.submit(admit).await {
                Ok(_) => {}
                Err(SubmitError::Refused(refusal)) => return Err(HandshakeError::Other(refusal.to_string())),
                Err(other) => return Err(HandshakeError::RetryLater(other.to_string())),
            }
            let applied = consensus.watch().borrow().clone();
            let key = (!own_certificates).then_some(&*public_key);
            let mut admitted = admitted(&applied.catalog, joiner, key)?;
            if !admitted.members.iter().any(|(id, _)| *id == node) {
                admitted.members.push((node, address));
            }
            tracing::info!(node = %joiner, %name, "admitted a node to the fleet");
            Ok(admitted)
        })
    }
}

/// Makes a joiner wait while another member has its name, as after the loss of a volume.
fn check_name(catalog: &Catalog, joiner: NodeId, name: &str) -> Result<(), HandshakeError> {
    if catalog.nodes.iter().any(|(id, member)| *id != joiner && *member.name == *name) {
        return Err(HandshakeError::RetryLater(format!(
            "a node named '{name}' is already a member, so the new node waits: give it a different --node-name or, \
             if the member is permanently lost, run 'lockstep node remove {name} --lost'"
        )));
    }
    Ok(())
}

/// Builds the response for a node that was admitted.
fn admitted(
    catalog: &Catalog,
    joiner: NodeId,
    public_key: Option<&[u8]>,
) -> Result<Admitted, HandshakeError> {
    let not_founded = || HandshakeError::RetryLater("the fleet has not been created yet".into());
    let fleet = catalog.fleet.id.clone().ok_or_else(not_founded)?;
    let authorities = &catalog.fleet.authorities;
    // A member that has started signs its own certificates. A repeated request proves only that the sender
    // knows a secret and the member's id, so the sender could be an impostor.
    if public_key.is_some() && catalog.nodes.get(&joiner).is_some_and(|node| node.starts > 0) {
        return Err(HandshakeError::Other(format!(
            "node {joiner} is already a member and has started; if its data directory is lost, join it as \
             a new node with an empty data directory"
        )));
    }
    let certificate = public_key
        .map(|key| authority::sign(authorities, &fleet, joiner, key, system_now_ms()))
        .transpose()
        .map_err(|error| HandshakeError::Other(error.to_string()))?;
    let others = catalog.nodes.iter().filter(|(id, _)| **id != joiner);
    let members = others.filter_map(|(id, node)| Some((*id, node.address.clone()?)));
    Ok(Admitted {
        fleet,
        certificate,
        authorities: authorities.iter().map(|authority| authority.certificate.clone()).collect(),
        members: members.collect(),
    })
}

#[cfg(test)]
mod tests {
    use catalog::command::NodeDescription;
    use catalog::{Command, FleetId};
    use peers::pki::identity::NodeKey;

    use super::*;

    const FOUNDER: NodeId = NodeId(1);
    const JOINER: NodeId = NodeId(2);

    fn apply(catalog: &mut Catalog, action: Action) {
        catalog.apply(Command { at_ms: 1, action }).expect("applied");
    }

    fn description(name: &str) -> NodeDescription {
        let name = name.into();
        let version = "test".into();
        NodeDescription { name, address: None, level: catalog::fleet::LEVEL, version }
    }

    #[test]
    fn no_certificate_is_issued_for_a_member_that_has_started() {
        let mut catalog = Catalog::default();
        let fleet = FleetId("fleet".into());
        let authority = authority::create(&fleet, system_now_ms()).expect("an authority");
        apply(&mut catalog, Action::RecordStart { node: FOUNDER, description: description("one") });
        apply(&mut catalog, Action::CreateFleet { fleet, authority });
        let admit = Action::AdmitNode { node: JOINER, description: description("two"), token: None };
        apply(&mut catalog, admit);
        let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let [key, other] = dirs.each_ref().map(|dir| NodeKey::open_or_create(dir.path()).expect("a key"));
        for _ in 0..2 {
            let first = admitted(&catalog, JOINER, Some(key.public()))
                .expect("a retry is allowed, because the response may be lost");
            assert!(first.certificate.is_some());
        }
        apply(&mut catalog, Action::RecordStart { node: JOINER, description: description("two") });
        let Err(refused) = admitted(&catalog, JOINER, Some(other.public())) else { panic!("signed") };
        assert!(refused.message().contains("has started"), "{refused}");
        let without = admitted(&catalog, JOINER, None).expect("admitted with operator-provided certificates");
        assert_eq!(without.certificate, None);
    }
}
