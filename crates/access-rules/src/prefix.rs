//! Translates ACL resource names between the source and the destination of a link with a prefix. A translated
//! ACL applies to the mirrors of the topics that the original applies to.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::Link;
use kafka::api::acls::{Acl, AclQuery, PatternType, ResourceType};

use crate::grants::EVERY_NAME;

/// The prefixes of a link's mirror topics and groups. With an empty prefix, names are the same in both
/// clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourcePrefixes {
    topics: String,
    groups: String,
}

impl ResourcePrefixes {
    pub fn of(configs: &BTreeMap<String, String>) -> Self {
        let topics = configs.get(Link::PREFIX_KEY).map(|value| value.trim().to_owned()).unwrap_or_default();
        Self { topics, groups: Link::group_prefix(configs).to_owned() }
    }

    pub fn at_destination(&self, at_source: &BTreeSet<Acl>) -> BTreeSet<Acl> {
        at_source.iter().map(|acl| self.one_at_destination(acl)).collect()
    }

    pub fn one_at_destination(&self, acl: &Acl) -> Acl {
        renamed(acl, self.name_at_destination(acl))
    }

    /// Returns the source's form of a destination ACL, or `None` if the ACL applies to topics or groups
    /// outside the link's prefix.
    pub fn at_source<'a>(&self, acl: &'a Acl) -> Option<Cow<'a, Acl>> {
        let prefix = self.prefix_for(acl.resource_type);
        if prefix.is_empty() {
            return Some(Cow::Borrowed(acl));
        }
        let name = acl.resource_name.strip_prefix(prefix)?;
        let name = match (acl.pattern_type, name) {
            (PatternType::Prefixed, "") => (PatternType::Literal, EVERY_NAME.into()),
            (_, "") => return None,
            (pattern_type, name) => (pattern_type, name.into()),
        };
        Some(Cow::Owned(renamed(acl, name)))
    }

    /// Returns the queries that match the destination's form of the ACLs that `query` matches at the source.
    pub fn queries_at_destination(&self, query: &AclQuery) -> BTreeSet<AclQuery> {
        let kinds =
            ResourceType::EVERY.iter().filter(|kind| query.resource_type.is_none_or(|only| only == **kind));
        let renamed = |kind: &ResourceType| {
            let covering =
                query.covering.as_ref().map(|name| format!("{}{name}", self.prefix_for(*kind)).into());
            AclQuery { covering, ..query.clone() }
        };
        kinds.map(renamed).collect()
    }

    /// Returns the source's name of a destination topic, or `None` if the topic is outside the link's prefix.
    pub fn topic_at_source<'a>(&self, topic: &'a str) -> Option<&'a str> {
        topic.strip_prefix(&self.topics)
    }

    /// Returns true if the link has a prefix and the ACL does not get it, so that the ACL applies to resources which the
    /// destination shares with others.
    pub fn leaves_unchanged(&self, acl: &Acl) -> bool {
        !self.topics.is_empty() && self.prefix_for(acl.resource_type).is_empty()
    }

    /// Returns how often the name of a destination ACL contains the prefix that the link gives it.
    pub fn repetitions(&self, acl: &Acl) -> usize {
        match self.prefix_for(acl.resource_type) {
            "" => 0,
            prefix => acl.resource_name.matches(prefix).count(),
        }
    }

    fn prefix_for(&self, resource_type: ResourceType) -> &str {
        match resource_type {
            ResourceType::Topic => &self.topics,
            ResourceType::Group => &self.groups,
            _ => "",
        }
    }

    fn name_at_destination(&self, acl: &Acl) -> (PatternType, Arc<str>) {
        let prefix = self.prefix_for(acl.resource_type);
        match (acl.pattern_type, &*acl.resource_name) {
            _ if prefix.is_empty() => (acl.pattern_type, acl.resource_name.clone()),
            (PatternType::Literal, EVERY_NAME) => (PatternType::Prefixed, prefix.into()),
            (pattern_type, name) => (pattern_type, format!("{prefix}{name}").into()),
        }
    }
}

fn renamed(acl: &Acl, (pattern_type, resource_name): (PatternType, Arc<str>)) -> Acl {
    Acl { pattern_type, resource_name, ..acl.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{acl, acls};

    fn prefix(of: &str) -> ResourcePrefixes {
        ResourcePrefixes::of(&BTreeMap::from([(Link::PREFIX_KEY.to_owned(), of.to_owned())]))
    }

    #[test]
    fn topic_acls_are_translated_in_both_directions() {
        let east = prefix("east.");
        for (source_acl, destination_acl) in [
            ("READ TOPIC LITERAL orders", "READ TOPIC LITERAL east.orders"),
            ("READ TOPIC PREFIXED or", "READ TOPIC PREFIXED east.or"),
            ("READ TOPIC LITERAL *", "READ TOPIC PREFIXED east."),
            ("READ TOPIC PREFIXED *", "READ TOPIC PREFIXED east.*"),
            ("READ GROUP LITERAL orders", "READ GROUP LITERAL orders"),
            ("ALTER CLUSTER LITERAL kafka-cluster", "ALTER CLUSTER LITERAL kafka-cluster"),
        ] {
            let [there, here] = [source_acl, destination_acl].map(|what| format!("ALLOW User:a {what} *"));
            assert_eq!(east.at_destination(&acls(&[&there])), acls(&[&here]));
            assert_eq!(east.at_source(&acl(&here)).as_deref(), Some(&acl(&there)));
            assert_eq!(prefix("").at_destination(&acls(&[&there])), acls(&[&there]));
            assert_eq!(prefix("").at_source(&acl(&here)).as_deref(), Some(&acl(&here)));
        }
    }

    #[test]
    fn group_acls_get_the_group_prefix() {
        let keys = [(Link::PREFIX_KEY, "east."), (Link::GROUP_PREFIX_KEY, "true")];
        let east = ResourcePrefixes::of(&keys.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
        let [source_acl, destination_acl] =
            ["app", "east.app"].map(|name| format!("ALLOW User:a READ GROUP LITERAL {name} *"));
        assert_eq!(east.at_destination(&acls(&[&source_acl])), acls(&[&destination_acl]));
        assert_eq!(east.at_source(&acl(&destination_acl)).as_deref(), Some(&acl(&source_acl)));
        assert_eq!(east.at_source(&acl(&source_acl)), None, "the group is outside the link's prefix");
    }

    #[test]
    fn acls_outside_the_prefix_have_no_source_form() {
        for other in ["LITERAL orders", "LITERAL *", "PREFIXED eas", "LITERAL east."] {
            assert_eq!(prefix("east.").at_source(&acl(&format!("ALLOW User:a READ TOPIC {other} *"))), None);
        }
    }
}
