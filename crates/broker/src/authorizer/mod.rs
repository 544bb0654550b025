//! Enforces the ACLs for the clients in [`State::principals`]. Every other client is a super user.
//!
//! A rule runs before the request's handler. It takes the forbidden parts out of a request that changes something, and
//! says how to amend the response. `topics` and `others` have the rules, and a request without one is always allowed.

mod audit;
mod others;
mod topics;

use std::any::Any;

use kafka_protocol::error::ResponseError as Code;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::Request;
use uuid::Uuid;

pub(crate) use self::audit::Denials;
use crate::acls::{Acl, CLUSTER, CLUSTER_NAME};
use crate::fault::Caller;
use crate::profile::Quirk;
use crate::state::State;

const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const TRANSACTIONAL_ID: i8 = 5;

const ALL: i8 = 2;
const READ: i8 = 3;
const WRITE: i8 = 4;
const CREATE: i8 = 5;
const DELETE: i8 = 6;
const ALTER: i8 = 7;
const DESCRIBE: i8 = 8;
const CLUSTER_ACTION: i8 = 9;
const DESCRIBE_CONFIGS: i8 = 10;
const ALTER_CONFIGS: i8 = 11;
const IDEMPOTENT_WRITE: i8 = 12;

const DENY: i8 = 2;

pub(crate) type Amendment<R> = Box<dyn FnOnce(&Access<'_>, &mut R) + Send>;

pub(crate) enum Decision<R> {
    Allow,
    /// The handler does not run.
    Refuse(R),
    Amend(Amendment<R>),
}

fn amend<R>(change: impl FnOnce(&Access<'_>, &mut R) + Send + 'static) -> Decision<R> {
    Decision::Amend(Box::new(change))
}

/// What one principal may do. A resource without an ACL is closed, and hosts are ignored.
pub(crate) struct Access<'a> {
    state: &'a State,
    principal: &'a str,
    api: ApiKey,
}

impl<'a> Access<'a> {
    /// Returns `None` for a super user.
    pub fn of(state: &'a State, caller: &Caller) -> Option<Self> {
        state.acls.as_ref()?;
        let (_, principal) =
            state.principals.iter().find(|(prefix, _)| caller.client_id.starts_with(*prefix))?;
        Some(Self { state, principal, api: caller.api })
    }

    fn allows(&self, operation: i8, resource_type: i8, name: &str) -> bool {
        let is_allowed = match self.state.profile.has(Quirk::IgnoresAcls) {
            true => (operation, resource_type) != (ALTER_CONFIGS, CLUSTER),
            false => self.is_granted(operation, resource_type, name),
        };
        // Ranger leaves this denial out, because the broker then asks about the topic.
        let is_silent = (operation, resource_type) == (CREATE, CLUSTER);
        if !is_allowed && !is_silent && self.state.profile.has(Quirk::AuditsDenials) {
            self.state.denials.add(self.api, operation, name);
        }
        is_allowed
    }

    fn is_granted(&self, operation: i8, resource_type: i8, name: &str) -> bool {
        let applies = |acl: &&Acl| {
            acl.resource_type == resource_type
                && (acl.principal == self.principal || acl.principal == "User:*")
                && acl.covers(name)
        };
        let mut is_allowed = false;
        for acl in self.state.acls.iter().flatten().filter(applies) {
            let is_named = acl.operation == ALL || acl.operation == operation;
            let is_implied = matches!(
                (acl.operation, operation),
                (READ | WRITE | DELETE | ALTER, DESCRIBE) | (ALTER_CONFIGS, DESCRIBE_CONFIGS)
            );
            if acl.permission != DENY {
                is_allowed |= is_named || is_implied;
            } else if is_named {
                return false;
            }
        }
        is_allowed
    }

    fn on_topic(&self, operation: i8, name: &str) -> bool {
        self.allows(operation, TOPIC, name)
    }

    /// An unknown id is allowed, so that the handler reports it.
    fn on_topic_or_id(&self, operation: i8, name: &str, id: Uuid) -> bool {
        let name = if id.is_nil() { Some(name) } else { self.state.name_of(id) };
        name.is_none_or(|name| self.on_topic(operation, name))
    }

    fn on_cluster(&self, operation: i8) -> bool {
        self.allows(operation, CLUSTER, CLUSTER_NAME)
    }

    /// Returns the bit set of the allowed operations. It is empty without DESCRIBE.
    fn operations(&self, resource_type: i8, name: &str) -> i32 {
        if !self.allows(DESCRIBE, resource_type, name) {
            return 0;
        }
        let allowed = (READ..=ALTER_CONFIGS).filter(|operation| self.allows(*operation, resource_type, name));
        allowed.map(|operation| 1 << operation).sum()
    }

    pub fn decide<Q: Request + 'static>(&self, api: ApiKey, request: &mut Q) -> Decision<Q::Response> {
        let decision = self.dispatch(api, request).and_then(|decision| decision.downcast().ok());
        decision.map_or(Decision::Allow, |decision| *decision)
    }

    fn dispatch(&self, api: ApiKey, request: &mut dyn Any) -> Option<Box<dyn Any>> {
        match api {
            ApiKey::Metadata => self.apply(request, topics::metadata),
            ApiKey::Produce => self.apply(request, topics::produce),
            ApiKey::Fetch => self.apply(request, topics::fetch),
            ApiKey::ListOffsets => self.apply(request, topics::list_offsets),
            ApiKey::OffsetForLeaderEpoch => self.apply(request, topics::offset_for_leader_epoch),
            ApiKey::DescribeProducers => self.apply(request, topics::describe_producers),
            ApiKey::CreateTopics => self.apply(request, topics::create),
            ApiKey::CreatePartitions => self.apply(request, topics::create_partitions),
            ApiKey::DeleteTopics => self.apply(request, topics::delete),
            ApiKey::DeleteRecords => self.apply(request, topics::delete_records),
            ApiKey::DescribeConfigs => self.apply(request, others::describe_configs),
            ApiKey::AlterConfigs => self.apply(request, others::alter_configs),
            ApiKey::IncrementalAlterConfigs => self.apply(request, others::incremental_alter_configs),
            ApiKey::FindCoordinator => self.apply(request, others::find_coordinator),
            ApiKey::ListGroups => self.apply(request, others::list_groups),
            ApiKey::DescribeGroups => self.apply(request, others::describe_groups),
            ApiKey::OffsetFetch => self.apply(request, others::offset_fetch),
            ApiKey::OffsetCommit => self.apply(request, others::offset_commit),
            ApiKey::InitProducerId => self.apply(request, others::init_producer_id),
            ApiKey::AddPartitionsToTxn => self.apply(request, others::add_partitions_to_txn),
            ApiKey::EndTxn => self.apply(request, others::end_txn),
            ApiKey::WriteTxnMarkers => self.apply(request, others::write_txn_markers),
            ApiKey::AlterPartitionReassignments => self.apply(request, others::reassign),
            ApiKey::DescribeAcls => self.apply(request, others::describe_acls),
            ApiKey::CreateAcls => self.apply(request, others::create_acls),
            ApiKey::DeleteAcls => self.apply(request, others::delete_acls),
            _ => None,
        }
    }

    fn apply<Q: Request + 'static>(
        &self,
        request: &mut dyn Any,
        rule: fn(&Access<'_>, &mut Q) -> Decision<Q::Response>,
    ) -> Option<Box<dyn Any>> {
        Some(Box::new(rule(self, request.downcast_mut()?)))
    }
}

/// Returns the error code for a forbidden resource of this type.
fn denial(resource_type: i8) -> i16 {
    let code = match resource_type {
        TOPIC => Code::TopicAuthorizationFailed,
        GROUP => Code::GroupAuthorizationFailed,
        TRANSACTIONAL_ID => Code::TransactionalIdAuthorizationFailed,
        _ => Code::ClusterAuthorizationFailed,
    };
    code.code()
}

/// Removes the forbidden parts of a request, and returns them.
fn take_forbidden<T>(parts: &mut Vec<T>, is_allowed: impl Fn(&T) -> bool) -> Vec<T> {
    parts.extract_if(.., |part| !is_allowed(part)).collect()
}
