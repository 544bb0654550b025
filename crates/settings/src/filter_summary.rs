//! Says in words what the JSON of a link's filters selects, and how it changes.

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text::{counted, list};

use crate::acl_filters::{self, AclFilters};
use crate::filters::{Filter, FilterType, Filters, check_lengths};
use crate::link_keys::{ACL_FILTERS, AUTO_CREATE_FILTERS, OFFSET_GROUP_FILTERS, SCHEMA_SUBJECT_FILTERS};
use crate::tool_topics;

/// Returns `None` unless the config holds valid filters.
pub fn of(key: &str, json: &str) -> Option<String> {
    check_lengths(json).ok()?;
    if key == AUTO_CREATE_FILTERS.name {
        Some(of_names("topics", Filters::parse_topics(json).ok()?))
    } else if key == OFFSET_GROUP_FILTERS.name {
        Some(of_names("groups", Filters::parse_groups(json).ok()?))
    } else if key == SCHEMA_SUBJECT_FILTERS.name {
        Some(of_names("subjects", Filters::parse_subjects(json).ok()?))
    } else if key == ACL_FILTERS.name {
        Some(of_acls(&AclFilters::parse(json).ok()?))
    } else {
        None
    }
}

/// Works like [`of`], but names every filter.
pub fn in_full(key: &str, json: &str) -> Option<String> {
    Some(joined(&entries(key, json)?).unwrap_or_else(|| "no filter".to_owned()))
}

/// Returns the filters that only `from` has, and those that only `to` has. Returns `None` unless both are valid.
pub fn difference(key: &str, from: &str, to: &str) -> Option<[Option<String>; 2]> {
    let (from, to) = (entries(key, from)?, entries(key, to)?);
    let only = |own: &[Entry], other: &[Entry]| {
        joined(&Vec::from_iter(own.iter().filter(|entry| !other.contains(entry)).cloned()))
    };
    Some([only(&from, &to), only(&to, &from)])
}

/// What a filter does, and what it matches.
type Entry = (FilterType, String);

fn entries(key: &str, json: &str) -> Option<Vec<Entry>> {
    if key == ACL_FILTERS.name {
        let filters = AclFilters::parse(json).ok()?;
        return Some(filters.shown().map(|filter| (FilterType::Include, filter)).collect());
    }
    check_lengths(json).ok()?;
    let Filters(mut filters) = Filters::of_key(key, json)?;
    let excludes_tools = remove_tools(&mut filters);
    let mut entries = Vec::from_iter(filters.iter().map(|filter| (filter.filter_type, filter.shown())));
    entries.extend(excludes_tools.then(|| (FilterType::Exclude, "the topics of known tools".to_owned())));
    Some(entries)
}

fn joined(entries: &[Entry]) -> Option<String> {
    let mut lists = Vec::new();
    for (wanted, verb) in [(FilterType::Include, "include"), (FilterType::Exclude, "exclude")] {
        let of_type = entries.iter().filter(|(filter_type, _)| *filter_type == wanted);
        let names = Vec::from_iter(of_type.map(|(_, name)| name.as_str()));
        if !names.is_empty() {
            lists.push(format!("{verb} {}", names.join(", ")));
        }
    }
    (!lists.is_empty()).then(|| lists.join("; "))
}

/// Removes the exclusions of the known tools and returns true, if the list has them all.
fn remove_tools(filters: &mut Vec<Filter>) -> bool {
    let has_all = tool_topics::exclusions().all(|of_tool| filters.contains(of_tool));
    if has_all {
        filters.retain(|filter| tool_topics::exclusions().all(|of_tool| of_tool != filter));
    }
    has_all
}

fn of_acls(filters: &AclFilters) -> String {
    match filters.len() {
        _ if AclFilters::parse(acl_filters::EXAMPLE).is_ok_and(|all| all == *filters) => {
            "all ACLs".to_owned()
        }
        count => counted(count, "filter"),
    }
}

fn of_names(plural: &str, Filters(filters): Filters) -> String {
    let (included, mut excluded): (Vec<_>, Vec<_>) =
        filters.into_iter().partition(|filter| filter.filter_type == FilterType::Include);
    let is_all = Filter::of_glob("*", FilterType::Include).is_ok_and(|all| included.contains(&all));
    let selection = match listed(&included) {
        None => return format!("no {plural}"),
        Some(_) if is_all => format!("all {plural}"),
        Some(names) => names,
    };
    let mut exceptions = Vec::new();
    if remove_tools(&mut excluded) {
        exceptions.push("those of known tools".to_owned());
    }
    exceptions.extend(listed(&excluded));
    if exceptions.is_empty() { selection } else { format!("{selection} except {}", exceptions.join(" and ")) }
}

fn listed(filters: &[Filter]) -> Option<String> {
    (!filters.is_empty()).then(|| list(filters.iter().map(Filter::shown), MESSAGE_NAMES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(included: &[&str], tools: usize) -> String {
        let include = |glob: &&str| Filter::of_glob(glob, FilterType::Include).unwrap();
        let mut filters = Vec::from_iter(included.iter().map(include));
        filters.push(Filter::of_glob("tmp-*", FilterType::Exclude).unwrap());
        filters.extend(tool_topics::exclusions().take(tools).cloned());
        of(AUTO_CREATE_FILTERS.name, &serde_json::json!({"topicFilters": filters}).to_string()).unwrap()
    }

    #[test]
    fn a_summary_names_what_the_user_has_chosen() {
        assert_eq!(summary(&["*"], usize::MAX), "all topics except those of known tools and 'tmp-*'");
        assert_eq!(summary(&["a", "*b"], 1), "'a', /.*b/ except 'tmp-*', '__amazon_msk_canary*'");
        assert_eq!(summary(&[], 0), "no topics");
        assert!(summary(&["a"; 100], 0).ends_with("'a' and 92 more except 'tmp-*'"));
        assert_eq!(of(ACL_FILTERS.name, acl_filters::EXAMPLE).unwrap(), "all ACLs");
        assert_eq!(of(ACL_FILTERS.name, "{"), None);
    }

    #[test]
    fn a_change_shows_only_its_filters() {
        let key = AUTO_CREATE_FILTERS.name;
        let json = |excluded: &str| {
            let mut filters = vec![Filter::of_glob("*", FilterType::Include).unwrap()];
            filters
                .extend(excluded.split(',').map(|glob| Filter::of_glob(glob, FilterType::Exclude).unwrap()));
            filters.extend(tool_topics::exclusions().cloned());
            serde_json::json!({"topicFilters": filters}).to_string()
        };
        let (from, to) = (json("a,b*"), json("b*,c"));
        assert_eq!(in_full(key, &from).unwrap(), "include '*'; exclude 'a', 'b*', the topics of known tools");
        let changed = [Some("exclude 'a'".to_owned()), Some("exclude 'c'".to_owned())];
        assert_eq!(difference(key, &from, &to), Some(changed));
        assert_eq!(difference(key, &from, &json("b*,a")), Some([None, None]));
        let star = from.replace(r#""a""#, r#""a*""#);
        assert_eq!(
            difference(key, &json("a*,b*"), &star).unwrap()[1].as_deref(),
            Some("exclude literal 'a*'")
        );
        assert_eq!((difference(key, &from, "{"), in_full("gap.fill", &from)), (None, None));
    }

    #[test]
    fn an_acl_filter_shows_each_field_that_it_sets() {
        let json = r#"{"aclFilters":[{"resourceFilter":{"resourceType":"topic","patternType":"prefixed","name":"a"},
            "accessFilter":{"principal":"User:b","host":"::1","operation":"read","permissionType":"allow"}},
            {"resourceFilter":{},"accessFilter":{}}]}"#;
        let expected =
            "include ACLs (ALLOW READ TOPIC PREFIXED name 'a' principal 'User:b' host '::1'), all ACLs";
        assert_eq!(in_full(ACL_FILTERS.name, json).unwrap(), expected);
    }
}
