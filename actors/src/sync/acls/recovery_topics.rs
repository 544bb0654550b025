//! Reads who may change the topic of a recovery record (ADR 31).

use std::collections::BTreeSet;

use access_rules::record::from_binding;
use access_rules::scope::Scope;
use catalog::recovery::LinkRecord;
use kafka::api::acls::Operation::Write;
use kafka::api::acls::{Acl, ResourceType};
use kafka::authorizer::inquiry::{self, OPEN_KEY, Usage};
use kafka::authorizer::{Authorizer, Requester, Resource};
use kafka::{Client, Error, ErrorCode};

use super::read::read;

/// What the destination's ACLs say about one record.
pub struct RecordAccess {
    /// The principals that may write to the record's topic now.
    pub writers: BTreeSet<String>,
    /// A sentence about the writers that no ACL names.
    pub other_writers: String,
    /// The record's ACLs that the destination is not known to have.
    pub missing_acls: BTreeSet<Acl>,
}

impl RecordAccess {
    /// An error becomes part of the result, because a recovery must not depend on the right to list ACLs.
    pub async fn read(destination: &Client, topic: &str, record: &LinkRecord) -> Self {
        let mut access = Self {
            writers: BTreeSet::new(),
            other_writers: String::new(),
            missing_acls: record.acls().filter_map(from_binding).collect(),
        };
        access.other_writers = match access.compare(destination, topic).await {
            Ok(sentence) => sentence,
            Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {
                "Every client can write the record, because the cluster has no authorizer.".into()
            }
            Err(error) => format!("The writers are unknown, because the ACLs cannot be read: {error}"),
        };
        access
    }

    async fn compare(&mut self, destination: &Client, topic: &str) -> Result<String, Error> {
        let acls = read(destination, &Scope::All, 0).await?.described.acls;
        self.missing_acls.retain(|acl| !acls.contains(acl));
        let rules = inquiry::rules(destination, &acls, Usage::Reading).await?;
        let authorizer = Authorizer::new(&rules, &acls);
        let topic = Resource::literal(ResourceType::Topic, topic);
        for acl in authorizer.applying(&topic) {
            if authorizer.allows(Requester::of(acl), Write, &topic) == Some(true) {
                self.writers.insert(acl.principal.to_string());
            }
        }
        Ok(match authorizer.allows(Requester::STRANGER, Write, &topic) {
            Some(true) => "Every user can write the record.".into(),
            None => format!(
                "Super users can write the record, and so can every user if the brokers set {OPEN_KEY}."
            ),
            Some(false) => "Super users, and users who can change ACLs, can write the record too.".into(),
        })
    }
}
