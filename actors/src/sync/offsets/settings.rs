//! Configuration keys of the group-offset sync. Read anew by each round: a change of theirs disturbs no mirror.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::Link;

use super::plan::Policy;
use crate::sync::filters::Filters;

pub const ENABLE: &str = "consumer.offset.sync.enable";
pub const MS: &str = "consumer.offset.sync.ms";
pub const FILTERS: &str = "consumer.offset.group.filters";
pub const POLICY: &str = "consumer.offset.sync.policy";

pub const POLICIES: [&str; 2] = ["no-rewind", "source"];

/// Of this sync.
pub const KEYS: [&str; 4] = [ENABLE, MS, FILTERS, POLICY];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetSettings {
    pub every: Duration,
    pub filters: Filters,
    pub policy: Policy,
    /// Before a group's name at the destination. Filters go by the source's names.
    prefix: String,
}

impl OffsetSettings {
    /// None where it isn't enabled. Values were checked when they were set.
    pub fn of(configs: &BTreeMap<String, String>) -> Option<Self> {
        let get = |key| configs.get(key).map(|value| value.trim());
        if !get(ENABLE).is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return None;
        }
        let every = get(MS).and_then(|value| value.parse().ok()).unwrap_or(crate::defaults::OFFSET_SYNC_MS);
        Some(Self {
            every: Duration::from_millis(every),
            filters: get(FILTERS).and_then(|json| Filters::of_groups(json).ok()).unwrap_or_default(),
            policy: match get(POLICY).is_some_and(|value| value.eq_ignore_ascii_case("source")) {
                true => Policy::Source,
                false => Policy::NoRewind,
            },
            prefix: Link::group_prefix(configs).to_owned(),
        })
    }

    /// What a group of the source is called at the destination.
    pub fn at_destination(&self, group: &str) -> String {
        format!("{}{group}", self.prefix)
    }

    /// Which group of the source this one of the destination follows, if it follows one.
    pub fn at_source<'a>(&self, group: &'a str) -> Option<&'a str> {
        group.strip_prefix(&self.prefix).filter(|group| self.filters.includes(group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_synced_unless_it_is_enabled_and_every_policy_is_one() {
        let configs =
            |of: &[(&str, &str)]| of.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        assert_eq!(OffsetSettings::of(&configs(&[(MS, "5")])), None);
        assert_eq!(OffsetSettings::of(&configs(&[(ENABLE, "false")])), None);
        let of =
            |policy| OffsetSettings::of(&configs(&[(ENABLE, "TRUE"), (POLICY, policy)])).expect("enabled");
        assert_eq!(POLICIES.map(|policy| of(policy).policy), [Policy::NoRewind, Policy::Source]);
        assert_eq!(of("Source").policy, Policy::Source);
        assert_eq!(of("source").every, Duration::from_secs(1));
    }

    #[test]
    fn groups_get_the_links_prefix_only_when_it_says_so() {
        let filters = r#"{"groupFilters":[{"name":"app","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
        let of = |enable| {
            let keys = [
                (ENABLE, "true"),
                (FILTERS, filters),
                (Link::PREFIX_KEY, "east."),
                (Link::GROUP_PREFIX_KEY, enable),
            ];
            OffsetSettings::of(&keys.map(|(k, v)| (k.to_owned(), v.to_owned())).into()).expect("enabled")
        };
        assert_eq!(["false", "true"].map(|enable| of(enable).at_destination("app")), ["app", "east.app"]);
        let followed = ["east.app", "app", "east.other"].map(|group| of("true").at_source(group));
        assert_eq!(followed, [Some("app"), None, None]);
    }
}
