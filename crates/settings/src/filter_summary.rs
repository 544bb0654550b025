//! Says in a few words what the JSON of a link's filters selects.

use api_model::limits::MESSAGE_NAMES_MAX;

use crate::acl_filters::{self, AclFilters};
use crate::filters::{Filter, FilterType, Filters};
use crate::link_keys::{ACL_FILTERS, AUTO_CREATE_FILTERS, OFFSET_GROUP_FILTERS, SCHEMA_SUBJECT_FILTERS};
use crate::tool_topics;

/// Returns `None` unless the config holds valid filters.
pub fn of(key: &str, json: &str) -> Option<String> {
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

fn of_acls(filters: &AclFilters) -> String {
    match filters.len() {
        _ if AclFilters::parse(acl_filters::EXAMPLE).is_ok_and(|all| all == *filters) => {
            "all ACLs".to_owned()
        }
        1 => "1 filter".to_owned(),
        count => format!("{count} filters"),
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
    if tool_topics::exclusions().all(|of_tool| excluded.contains(of_tool)) {
        excluded.retain(|filter| tool_topics::exclusions().all(|of_tool| of_tool != filter));
        exceptions.push("those of known tools".to_owned());
    }
    exceptions.extend(listed(&excluded));
    if exceptions.is_empty() { selection } else { format!("{selection} except {}", exceptions.join(" and ")) }
}

fn listed(filters: &[Filter]) -> Option<String> {
    let names = Vec::from_iter(filters.iter().take(MESSAGE_NAMES_MAX).map(Filter::shown)).join(", ");
    match filters.len() {
        0 => None,
        1..=MESSAGE_NAMES_MAX => Some(names),
        count => Some(format!("{names} and {} more", count - MESSAGE_NAMES_MAX)),
    }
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
}
