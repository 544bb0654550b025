//! Finds the readers to whom an empty topic at the destination would give the source's records.
//!
//! Both clusters may have got the topic and its ACLs in advance. A reader that only the destination names shows that the
//! topic was meant for other records.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::acls::AclState;
use catalog::{Catalog, Link};
use kafka::api::acls::{Acl, Operation, Permission, ResourceType};
use kafka::authorizer::{Authorizer, Requester, Resource, Rules, concerns};

use crate::grants::is_literal_for;
use crate::record;
use crate::settings::AclSettings;

/// One empty topic that auto-create would use.
#[derive(Clone, Copy)]
pub struct EmptyTopic<'a> {
    pub catalog: &'a Catalog,
    pub link: &'a Link,
    pub source_topic: &'a str,
    /// At least the destination's ACLs that apply to the topic.
    pub at_destination: &'a Authorizer<'a>,
}

impl<'a> EmptyTopic<'a> {
    /// Returns the destination's own grants that name the topic, and that admit a reader whom no operator has accepted.
    pub fn own_grants(self, settings: &AclSettings) -> Vec<&'a Acl> {
        let name = self.link.mirror_name(self.source_topic);
        let topic = Resource::literal(ResourceType::Topic, &name);
        let is_own_grant = |acl: &&Acl| {
            acl.permission == Permission::Allow
                && concerns(acl, Operation::Read)
                && is_literal_for(acl, &name)
                && !settings.accepts_reader(&acl.principal)
                && record::state(self.catalog, &self.link.id, &record::binding(acl)).is_none()
                && self.at_destination.allows(Requester::of(acl), Operation::Read, &topic) != Some(false)
        };
        self.at_destination.applying(&topic).filter(is_own_grant).collect()
    }

    /// Returns the principals of those grants whom the source is not known to admit. `at_source` needs only the ACLs that
    /// apply to the source topic.
    pub fn new_readers(
        self,
        settings: &AclSettings,
        rules: &Rules,
        at_source: &[&Acl],
    ) -> BTreeSet<Arc<str>> {
        // A source topic that is itself a mirror lacks its origin's grants of ALL.
        let upstream = self.catalog.routes().previous_hop(self.link, self.source_topic);
        let recorded =
            upstream.map(|hop| record::recorded_for(self.catalog, &hop.link.id, self.source_topic));
        let withheld = recorded.iter().flatten().filter(|(_, state)| **state == AclState::Withheld);
        let source = Authorizer::new(rules, at_source.iter().copied().chain(withheld.map(|(acl, _)| acl)));
        let topic = Resource::literal(ResourceType::Topic, self.source_topic);
        let mut grants = self.own_grants(settings);
        grants.retain(|acl| source.allows(Requester::of(acl), Operation::Read, &topic) != Some(true));
        grants.into_iter().map(|acl| acl.principal.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use settings::link_keys::ACL_ACCEPTED_READERS;

    use super::*;
    use crate::fixture::acls;

    const OWNER: &str = "ALLOW User:owner READ TOPIC LITERAL alerts *";

    fn readers(at_source: &[&str], at_destination: &[&str], accepted: &str) -> String {
        let rules = Rules { configured_open: Some(false), ..Rules::default() };
        let settings = AclSettings::configured(&[(ACL_ACCEPTED_READERS.name.into(), accepted.into())].into());
        let (at_source, at_destination) = (acls(at_source), acls(at_destination));
        let topic = EmptyTopic {
            catalog: &Catalog::default(),
            link: &Link::default(),
            source_topic: "alerts",
            at_destination: &Authorizer::new(&rules, &at_destination),
        };
        Vec::from_iter(topic.new_readers(&settings, &rules, &Vec::from_iter(&at_source))).join(" ")
    }

    #[test]
    fn only_a_literal_grant_that_nothing_explains_admits_a_new_reader() {
        assert_eq!(readers(&[], &[OWNER], ""), "User:owner");
        assert_eq!(readers(&[], &["ALLOW User:owner ALL TOPIC LITERAL alerts *"], ""), "User:owner");
        assert_eq!(readers(&[OWNER, "DENY User:owner ALL TOPIC PREFIXED a *"], &[OWNER], ""), "User:owner");
        assert_eq!(readers(&[OWNER], &[OWNER], ""), "", "both clusters were prepared");
        assert_eq!(readers(&["ALLOW User:* ALL TOPIC PREFIXED al *"], &[OWNER], ""), "");
        assert_eq!(readers(&[], &[OWNER], "User:owner"), "");
        assert_eq!(readers(&[], &[OWNER, "DENY User:owner READ TOPIC LITERAL * *"], ""), "");
        for other in ["WRITE TOPIC LITERAL alerts", "READ TOPIC PREFIXED alerts", "READ TOPIC LITERAL *"] {
            assert_eq!(readers(&[], &[&format!("ALLOW User:owner {other} *")], ""), "", "{other}");
        }
    }
}
