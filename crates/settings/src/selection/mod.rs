//! Translates a selection of names and globs into ordinary link configs.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use api_model::error::InvalidRequest;
use api_model::{ConfigEntry, Selection};
use serde_json::json;

use crate::acl_filters;
use crate::filters::{FILTERS_MAX, Filter, FilterType, Filters};
use crate::key::Key;
use crate::link_keys::{
    ACL_FILTERS, ACL_SYNC_ENABLE, AUTO_CREATE_DETECT_TOOLS, AUTO_CREATE_ENABLE, AUTO_CREATE_FILTERS,
    OFFSET_GROUP_FILTERS, OFFSET_SYNC_ENABLE,
};
use crate::tool_topics;
use crate::validate::lookup::canonical_name;

/// The configs that `all` sets besides those for topics and groups.
const WITH_ALL: [(&str, &str); 2] =
    [(ACL_SYNC_ENABLE.name, "true"), (ACL_FILTERS.name, acl_filters::EXAMPLE)];

/// The configs that a selection sets.
#[derive(Debug, Default)]
pub struct SelectedConfigs {
    pub configs: Vec<ConfigEntry>,
    pub warnings: Vec<String>,
}

/// The part of a selection that concerns either topics or groups.
struct NameLists<'a> {
    noun: &'static str,
    switch: &'static Key,
    filters: &'static Key,
    parse: fn(&str) -> Result<Filters, String>,
    included: Option<Vec<Filter>>,
    excluded: Option<Vec<Filter>>,
    /// The keys that the request sets or deletes itself.
    overridden: &'a [&'a str],
}

/// Returns the configs of a new link, except those whose keys are `overridden`.
///
/// # Errors
/// Names the list that has an invalid glob.
pub fn for_new_link(selection: &Selection, overridden: &[&str]) -> Result<SelectedConfigs, InvalidRequest> {
    let mut selected = SelectedConfigs::default();
    for lists in NameLists::of(selection, overridden)? {
        let mut filters = lists.included.clone().unwrap_or_default();
        let mut excluded = lists.excluded.clone().unwrap_or_default();
        if selection.all && lists.is_of_topics() {
            excluded.extend(lists.tool_exclusions());
        }
        if filters.is_empty() && (selection.all || !excluded.is_empty()) {
            filters.extend(Filter::of_glob("*", FilterType::Include));
        }
        if !filters.is_empty() {
            selected.set(lists.switch.name, "true", overridden);
            selected.set_filters(&lists, &[filters, excluded].concat());
        }
    }
    for (name, value) in WITH_ALL.into_iter().filter(|_| selection.all) {
        selected.set(name, value, overridden);
    }
    Ok(selected)
}

/// Returns the changes to a link with the configs `current`. An exclusion alone never turns a task on.
///
/// # Errors
/// Refuses `all`, an invalid glob, and an exclusion on a link that includes nothing.
pub fn for_existing_link(
    selection: &Selection,
    overridden: &[&str],
    current: &BTreeMap<String, String>,
) -> Result<SelectedConfigs, InvalidRequest> {
    if selection.all {
        let problem = "is only for a new link; select the topics and groups with '*'";
        return Err(InvalidRequest::field("selection.all", problem));
    }
    let mut selected = SelectedConfigs::default();
    for lists in NameLists::of(selection, overridden)?.into_iter().filter(NameLists::is_given) {
        let NameLists { noun, switch, filters: key, .. } = lists;
        let stored = key.configured(current).map(lists.parse).transpose();
        let Filters(stored) = stored.map_err(|why| InvalidRequest::field(key.name, why))?.unwrap_or_default();
        let or_stored = |given: &Option<Vec<Filter>>, kind| {
            let stored = stored.iter().filter(|filter| filter.filter_type == kind);
            given.clone().unwrap_or_else(|| stored.cloned().collect())
        };
        let included = or_stored(&lists.included, FilterType::Include);
        match &lists.included {
            Some(given) => selected.set(switch.name, &(!given.is_empty()).to_string(), overridden),
            None if included.is_empty() => {
                let problem = format!(
                    "the link selects no {noun}s, so none can be excluded; to select all others, also give '*' as \
                     the {noun}s"
                );
                return Err(InvalidRequest::field(&format!("selection.exclude_{noun}s"), problem));
            }
            None if switch.is_enabled(current) || is_among(switch.name, overridden) => {}
            None => {
                selected.warnings.push(format!("{switch}: stays false, because only an exclusion was given"))
            }
        }
        let mut excluded = or_stored(&lists.excluded, FilterType::Exclude);
        if lists.is_of_topics() && AUTO_CREATE_DETECT_TOOLS.is_enabled(current) {
            if lists.excluded.is_none() {
                excluded.retain(|filter| tool_topics::exclusions().all(|of_tool| of_tool != filter));
            }
            excluded.extend(lists.tool_exclusions().filter(|filter| stored.contains(filter)));
        }
        let filters = [included, excluded].concat();
        selected.set_filters(&lists, &filters);
        if !is_among(key.name, overridden) {
            selected.warnings.extend(removal_warnings(key, &stored, &filters));
        }
    }
    Ok(selected)
}

/// Adds the exclusions of topics and groups that `other` has and `configs` lacks.
pub fn add_exclusions(configs: &mut BTreeMap<String, String>, other: &BTreeMap<String, String>) {
    for (key, field) in
        [(AUTO_CREATE_FILTERS.name, "topicFilters"), (OFFSET_GROUP_FILTERS.name, "groupFilters")]
    {
        let (Some(own_json), Some(other_json)) = (configs.get_mut(key), other.get(key)) else { continue };
        let parsed = Filters::of_key(key, own_json).zip(Filters::of_key(key, other_json));
        let Some((Filters(mut own), Filters(others))) = parsed else { continue };
        let is_missing =
            |filter: &&Filter| filter.filter_type == FilterType::Exclude && !own.contains(filter);
        let missing = Vec::from_iter(others.iter().filter(is_missing).cloned());
        if !missing.is_empty() {
            own.extend(missing);
            *own_json = json!({ field: own }).to_string();
        }
        // The same filters in another order would look like a change.
        if own.iter().all(|filter| others.contains(filter))
            && others.iter().all(|filter| own.contains(filter))
        {
            own_json.clone_from(other_json);
        }
    }
}

/// Returns the exclusions of topics and groups that `before` has and `after` lacks. A copy cannot be recalled, so their
/// removal needs a confirmation. Filters that include nothing need no exclusion.
pub fn removed_exclusions(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Vec<String> {
    let mut removed = Vec::new();
    for (key, noun) in [(AUTO_CREATE_FILTERS, "topics"), (OFFSET_GROUP_FILTERS, "groups")] {
        // The node refuses such filters.
        if key.configured(after).is_some_and(|json| {
            key.configured(before) != Some(json) && crate::filters::check_lengths(json).is_err()
        }) {
            continue;
        }
        let [Filters(old), Filters(new)] = [before, after].map(|configs| {
            let json = key.configured(configs).or(catalog::defaults::of(key.name));
            json.and_then(|json| Filters::of_key(key.name, json)).unwrap_or_default()
        });
        if new.iter().any(|filter| filter.filter_type == FilterType::Include) {
            let gone = old
                .iter()
                .filter(|filter| filter.filter_type == FilterType::Exclude && !new.contains(filter));
            removed.extend(gone.map(|filter| format!("the {noun} {}", filter.shown())));
        }
    }
    removed
}

/// Names the filters that a list has replaced, for a user who meant to add to them.
fn removal_warnings(key: &Key, old: &[Filter], new: &[Filter]) -> Vec<String> {
    let warning = |(kind, word)| {
        let removed = old.iter().filter(|filter| filter.filter_type == kind && !new.contains(filter));
        let names: Vec<String> = removed.map(|filter| format!("'{}'", filter.name)).collect();
        (!names.is_empty())
            .then(|| format!("{key}: the new list replaces the filters that {word} {}", names.join(", ")))
    };
    [(FilterType::Include, "included"), (FilterType::Exclude, "excluded")]
        .into_iter()
        .filter_map(warning)
        .collect()
}

fn is_among(name: &str, keys: &[&str]) -> bool {
    keys.iter().any(|key| canonical_name(key) == name)
}

impl SelectedConfigs {
    /// Adds a config, unless its key is `overridden`.
    pub fn set(&mut self, name: &str, value: &str, overridden: &[&str]) {
        if !is_among(name, overridden) {
            self.configs.push(ConfigEntry { name: name.to_owned(), value: value.to_owned() });
        }
    }

    fn set_filters(&mut self, lists: &NameLists<'_>, filters: &[Filter]) {
        let NameLists { noun, filters: key, overridden, .. } = *lists;
        self.set(key.name, &json!({ format!("{noun}Filters"): filters }).to_string(), overridden);
        if lists.is_given() && is_among(key.name, overridden) {
            self.warnings.push(format!("{key}: overrides the selected and excluded {noun}s"));
        }
    }
}

impl<'a> NameLists<'a> {
    fn of(selection: &Selection, overridden: &'a [&'a str]) -> Result<[Self; 2], InvalidRequest> {
        let list = |field: &str, globs: &Option<Vec<String>>, kind, check| {
            let filters = globs.as_deref().map(|globs| filters_of(globs, kind, check)).transpose();
            filters.map_err(|why| InvalidRequest::field(&format!("selection.{field}"), why))
        };
        let (topic, group): (GlobCheck, GlobCheck) = (check_topic_glob, |_| Ok(()));
        let topics = Self {
            noun: "topic",
            switch: &AUTO_CREATE_ENABLE,
            filters: &AUTO_CREATE_FILTERS,
            parse: Filters::parse_topics,
            included: list("topics", &selection.topics, FilterType::Include, topic)?,
            excluded: list("exclude_topics", &selection.exclude_topics, FilterType::Exclude, topic)?,
            overridden,
        };
        if let Some(why) = topics.included.iter().flatten().find_map(tool_topics::never_selected) {
            return Err(InvalidRequest::field("selection.topics", why));
        }
        let groups = Self {
            noun: "group",
            switch: &OFFSET_SYNC_ENABLE,
            filters: &OFFSET_GROUP_FILTERS,
            parse: Filters::parse_groups,
            included: list("groups", &selection.groups, FilterType::Include, group)?,
            excluded: list("exclude_groups", &selection.exclude_groups, FilterType::Exclude, group)?,
            overridden,
        };
        Ok([topics, groups])
    }

    fn is_of_topics(&self) -> bool {
        self.filters.name == AUTO_CREATE_FILTERS.name
    }

    /// Returns the exclusions for known tools, except those that the lists repeat or contradict.
    fn tool_exclusions(&self) -> impl Iterator<Item = Filter> {
        let is_open = |filter: &&Filter| {
            !self.included.iter().flatten().any(|included| filter.matches(&included.name))
                && !self.excluded.iter().flatten().any(|excluded| excluded == *filter)
        };
        tool_topics::exclusions().filter(is_open).cloned()
    }

    fn is_given(&self) -> bool {
        self.included.is_some() || self.excluded.is_some()
    }
}

type GlobCheck = fn(&str) -> Result<(), String>;

fn filters_of(globs: &[String], kind: FilterType, check: GlobCheck) -> Result<Vec<Filter>, String> {
    if globs.len() > FILTERS_MAX {
        return Err(format!("has {} entries, and the limit is {FILTERS_MAX}; use globs", globs.len()));
    }
    globs.iter().map(|glob| check(glob).and_then(|()| Filter::of_glob(glob, kind))).collect()
}

/// Refuses a glob that would silently select nothing. It is usually meant as a regular expression.
fn check_topic_glob(glob: &str) -> Result<(), String> {
    match glob.chars().find(|c| !c.is_ascii_alphanumeric() && !"._-*?".contains(*c)) {
        Some(c) => Err(format!(
            "'{glob}' matches no topic, because of the '{c}'; the only wildcards are '*' and '?'"
        )),
        None if glob == ".*" => {
            Err("'.*' matches only names that begin with a dot; use '*' for all topics".to_owned())
        }
        None => Ok(()),
    }
}
