//! What an ACL of the source is called at the destination of a link with a prefix, and the other way round: it is about
//! the mirrors of the topics that it is about there.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::Link;
use kafka::acls::{Acl, PatternType, ResourceType};

use super::mirrors::EVERY_NAME;

/// What the names of a link's mirror topics and groups begin with; empty: names are the same at both ends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Prefix {
    topics: String,
    groups: String,
}

impl Prefix {
    pub fn of(configs: &BTreeMap<String, String>) -> Self {
        let topics = configs.get(Link::PREFIX_KEY).map(|value| value.trim().to_owned()).unwrap_or_default();
        Self { topics, groups: Link::group_prefix(configs).to_owned() }
    }

    pub fn at_destination(&self, at_source: &BTreeSet<Acl>) -> BTreeSet<Acl> {
        at_source.iter().map(|acl| renamed(acl, self.name_at_destination(acl))).collect()
    }

    /// None: it is about topics or groups that aren't the link's.
    pub fn at_source<'a>(&self, acl: &'a Acl) -> Option<Cow<'a, Acl>> {
        let prefix = self.of_resource(acl);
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

    fn of_resource(&self, acl: &Acl) -> &str {
        match acl.resource_type {
            ResourceType::Topic => &self.topics,
            ResourceType::Group => &self.groups,
            _ => "",
        }
    }

    fn name_at_destination(&self, acl: &Acl) -> (PatternType, Arc<str>) {
        let prefix = self.of_resource(acl);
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
    use crate::sync::acls::fixture::{acl, acls};

    fn prefix(of: &str) -> Prefix {
        Prefix::of(&BTreeMap::from([(Link::PREFIX_KEY.to_owned(), of.to_owned())]))
    }

    #[test]
    fn what_is_about_topics_is_about_their_mirrors_and_back() {
        let east = prefix("east.");
        for (there, here) in [
            ("READ TOPIC LITERAL orders", "READ TOPIC LITERAL east.orders"),
            ("READ TOPIC PREFIXED or", "READ TOPIC PREFIXED east.or"),
            ("READ TOPIC LITERAL *", "READ TOPIC PREFIXED east."),
            ("READ TOPIC PREFIXED *", "READ TOPIC PREFIXED east.*"),
            ("READ GROUP LITERAL orders", "READ GROUP LITERAL orders"),
            ("ALTER CLUSTER LITERAL kafka-cluster", "ALTER CLUSTER LITERAL kafka-cluster"),
        ] {
            let [there, here] = [there, here].map(|what| format!("ALLOW User:a {what} *"));
            assert_eq!(east.at_destination(&acls(&[&there])), acls(&[&here]));
            assert_eq!(east.at_source(&acl(&here)).as_deref(), Some(&acl(&there)));
            assert_eq!(prefix("").at_destination(&acls(&[&there])), acls(&[&there]));
            assert_eq!(prefix("").at_source(&acl(&here)).as_deref(), Some(&acl(&here)));
        }
    }

    #[test]
    fn rights_on_groups_go_with_their_names() {
        let keys = [(Link::PREFIX_KEY, "east."), (Link::GROUP_PREFIX_KEY, "true")];
        let east = Prefix::of(&keys.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
        let [there, here] =
            ["app", "east.app"].map(|name| format!("ALLOW User:a READ GROUP LITERAL {name} *"));
        assert_eq!(east.at_destination(&acls(&[&there])), acls(&[&here]));
        assert_eq!(east.at_source(&acl(&here)).as_deref(), Some(&acl(&there)));
        assert_eq!(east.at_source(&acl(&there)), None, "a group of the destination's own");
    }

    #[test]
    fn what_is_about_other_topics_of_the_destination_too_has_nothing_to_do_with_the_source() {
        for other in ["LITERAL orders", "LITERAL *", "PREFIXED eas", "LITERAL east."] {
            assert_eq!(prefix("east.").at_source(&acl(&format!("ALLOW User:a READ TOPIC {other} *"))), None);
        }
    }
}
