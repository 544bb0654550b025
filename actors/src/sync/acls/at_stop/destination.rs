//! Reads and creates the destination's ACLs for a set of stops.

use std::collections::BTreeSet;

use access_rules::stop::destination::KnownAcls;
use catalog::Link;
use kafka::Connection;
use kafka::api::acls::Acl;
use kafka::authorizer::inquiry;

use crate::sync::acls::attempt::{Attempt, Failure, refuse_all};
use crate::sync::acls::authorizers::probe_acl;
use crate::sync::acls::read::read_topics;
use crate::sync::context::LinkContext;

pub struct Destination {
    /// The broker that listed the ACLs, or the reason why nothing can be written.
    pub connection: Result<Connection, String>,
    pub known: KnownAcls,
}

impl Destination {
    pub fn refusing(why: String) -> Self {
        Self::new(Err(why), BTreeSet::new())
    }

    fn new(connection: Result<Connection, String>, acls: BTreeSet<Acl>) -> Self {
        let known = KnownAcls { is_listed: connection.is_ok(), acls, ..KnownAcls::default() };
        Self { connection, known }
    }

    /// Reads the ACLs of the topics. It asks for the authorizer's rules only if they matter for the topics that are
    /// `getting_acls`, or for an address range.
    pub async fn read(
        context: &LinkContext,
        attempt: Attempt<'_>,
        link: &Link,
        topics: &[&str],
        getting_acls: &[&str],
        has_ranges: bool,
    ) -> Result<Self, Failure> {
        let read = async {
            let response = attempt.ask(read_topics(attempt.destination, topics, attempt.broker)).await?;
            let connection = response.connection;
            let mut found = Self::new(Ok(connection.clone()), response.described.acls);
            found.known.ignores_ranges =
                has_ranges && !attempt.ask(inquiry::knows_ranges(&connection)).await?;
            if getting_acls.iter().any(|topic| found.known.has_no_acl(topic)) {
                let known = &context.locks.authorizers.destination;
                let mut rules = attempt.ask(known.last_or_current(attempt.destination)).await?;
                if rules.may_be_open() {
                    rules = attempt
                        .ask(known.probe(&connection, &probe_acl(link, context.node), attempt.gate))
                        .await?;
                }
                found.known.relies_on_open_default =
                    rules.is_open() == Some(true) && rules.is_super_user == Some(false);
            }
            Ok(found)
        };
        match read.await {
            Err(Failure::Refused(why)) => Ok(Self::refusing(why)),
            result => result,
        }
    }

    /// Creates the ACLs, and adds each to `acls` or to `refusals`.
    pub async fn create(&mut self, attempt: Attempt<'_>, mut acls: BTreeSet<Acl>) -> Result<(), Failure> {
        let refusals = match &self.connection {
            Ok(connection) => attempt.create(connection, &acls).await?,
            Err(why) => refuse_all(&acls, why),
        };
        acls.retain(|acl| !refusals.contains_key(acl));
        self.known.acls.extend(acls);
        self.known.refusals.extend(refusals);
        Ok(())
    }
}
