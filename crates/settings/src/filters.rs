//! Name filters that select the groups, topics or subjects of a sync, in Confluent's JSON format. An EXCLUDE
//! filter overrides an INCLUDE filter.

use std::collections::{BTreeMap, BTreeSet};

pub use catalog::defaults::EVERY_GROUP;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::link_keys::{AUTO_CREATE_FILTERS, OFFSET_GROUP_FILTERS, SCHEMA_SUBJECT_FILTERS};
use super::name_regex::{NameRegex, fixed_start, pattern_of_glob};

/// The filter JSON that matches every topic.
pub const EVERY_TOPIC: &str =
    r#"{"topicFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
/// The filter JSON that matches every subject.
pub const EVERY_SUBJECT: &str =
    r#"{"subjectFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;

/// The maximum number of filters in one config value.
pub const FILTERS_MAX: usize = 1_000;
/// The maximum number of REGEX filters among them.
pub const REGEX_FILTERS_MAX: usize = 100;
/// The maximum length of a new regular expression. Its compiled size does not limit the time that its parser takes.
const REGEX_BYTES_MAX: usize = 4_096;

/// A list of filters. An empty list matches nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filters(pub(crate) Vec<Filter>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct GroupFiltersJson {
    group_filters: Vec<Filter>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct TopicFiltersJson {
    topic_filters: Vec<Filter>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct SubjectFiltersJson {
    subject_filters: Vec<Filter>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Filter {
    pub name: String,
    pattern_type: PatternType,
    pub filter_type: FilterType,
    /// The compiled `name` of a REGEX filter.
    #[serde(skip)]
    regex: Option<NameRegex>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum PatternType {
    Literal,
    Prefixed,
    Regex,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum FilterType {
    Include,
    Exclude,
}

/// Refuses an expression that is too long, before anything compiles it. A stored one stays valid.
///
/// # Errors
/// Names the filter and the limit.
pub fn check_lengths(json: &str) -> Result<(), String> {
    let lists: std::collections::BTreeMap<String, Vec<Filter>> =
        serde_json::from_str(json).unwrap_or_default();
    let mut filters = lists.values().flatten().zip(1usize..);
    match filters.find(|(filter, _)| filter.is_regex() && filter.name.len() > REGEX_BYTES_MAX) {
        Some((filter, number)) => Err(format!(
            "the regular expression of filter {number} has {} bytes, and the limit is {REGEX_BYTES_MAX}; split it into \
             several filters",
            filter.name.len()
        )),
        None => Ok(()),
    }
}

impl Filters {
    /// Returns filters that include the names which match one of the globs.
    ///
    /// # Errors
    /// Returns the reason why a glob is invalid.
    pub fn of_globs(globs: &[String]) -> Result<Self, String> {
        let filters = globs.iter().map(|glob| Filter::of_glob(glob.trim(), FilterType::Include));
        filters.collect::<Result<_, _>>().map(Self)
    }

    /// Parses group filters.
    ///
    /// # Errors
    /// Returns a message that says why the JSON is invalid.
    pub fn parse_groups(json: &str) -> Result<Self, String> {
        let found = serde_json::from_str::<GroupFiltersJson>(json).map(|found| found.group_filters);
        Self::check(found, EVERY_GROUP, "group")
    }

    /// Parses topic filters.
    ///
    /// # Errors
    /// Returns a message that says why the JSON is invalid.
    pub fn parse_topics(json: &str) -> Result<Self, String> {
        let found = serde_json::from_str::<TopicFiltersJson>(json).map(|found| found.topic_filters);
        Self::check(found, EVERY_TOPIC, "topic")
    }

    /// Parses subject filters.
    ///
    /// # Errors
    /// Returns a message that says why the JSON is invalid.
    pub fn parse_subjects(json: &str) -> Result<Self, String> {
        let found = serde_json::from_str::<SubjectFiltersJson>(json).map(|found| found.subject_filters);
        Self::check(found, EVERY_SUBJECT, "subject")
    }

    /// Returns `None` unless the config holds valid name filters.
    pub(crate) fn of_key(key: &str, json: &str) -> Option<Self> {
        if key == AUTO_CREATE_FILTERS.name {
            Self::parse_topics(json).ok()
        } else if key == OFFSET_GROUP_FILTERS.name {
            Self::parse_groups(json).ok()
        } else if key == SCHEMA_SUBJECT_FILTERS.name {
            Self::parse_subjects(json).ok()
        } else {
            None
        }
    }

    fn check(found: serde_json::Result<Vec<Filter>>, form: &str, what: &str) -> Result<Self, String> {
        let mut filters = found.map_err(|error| format!("{error}; give it as {form}"))?;
        if filters.len() > FILTERS_MAX {
            return Err(format!(
                "{} filters were given, but at most {FILTERS_MAX} are allowed",
                filters.len()
            ));
        }
        if filters.iter().any(|filter| filter.name.is_empty()) {
            return Err(format!("a filter has an empty name; use '*' to match every {what}"));
        }
        if filters.iter().filter(|filter| filter.is_regex()).count() > REGEX_FILTERS_MAX {
            return Err(format!("at most {REGEX_FILTERS_MAX} filters may be REGEX; join some with '|'"));
        }
        for (filter, number) in filters.iter_mut().zip(1usize..).filter(|(filter, _)| filter.is_regex()) {
            let regex = NameRegex::new(&filter.name).map_err(|cause| {
                format!(
                    "filter {number} is not a supported regular expression: {cause}; use '.*' for any text, and \
                     an EXCLUDE filter instead of a look-ahead"
                )
            })?;
            filter.regex = Some(regex);
        }
        Ok(Self(filters))
    }

    /// Returns a warning for each filter whose `*` is probably meant as a wildcard, but is an ordinary
    /// character.
    pub fn warnings(&self) -> Vec<String> {
        let warning = |(filter, number): (&Filter, usize)| {
            let cause = match (filter.pattern_type, filter.name.as_str()) {
                (PatternType::Regex, name) => {
                    let is_in_name = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
                    return name.strip_suffix('*').filter(|rest| rest.ends_with(is_in_name)).map(|_| {
                        format!(
                            "filter {number} ends with a '*' that only repeats the character before it; in a \
                             REGEX, '.*' matches any text"
                        )
                    });
                }
                (PatternType::Literal, "*") => return None,
                (_, name) if !name.contains('*') => return None,
                (PatternType::Prefixed, "*") => "matches only names that begin with a star",
                _ => "has a '*' in its name, which matches only a star",
            };
            Some(format!(
                "filter {number} {cause}; to match all names, use '*' with LITERAL, and to match the \
                 beginning of a name, use PREFIXED without '*'"
            ))
        };
        self.0.iter().zip(1..).filter_map(warning).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has_regex(&self) -> bool {
        self.0.iter().any(Filter::is_regex)
    }

    pub fn includes(&self, name: &str) -> bool {
        self.of_type(FilterType::Include).any(|filter| filter.matches(name)) && !self.excludes(name)
    }

    /// Returns true if an EXCLUDE filter matches the name.
    pub fn excludes(&self, name: &str) -> bool {
        self.of_type(FilterType::Exclude).any(|filter| filter.matches(name))
    }

    /// Returns true if the name would be included even without a filter for all names.
    pub fn includes_specifically(&self, name: &str) -> bool {
        self.specific_includes().any(|filter| filter.matches(name)) && !self.excludes(name)
    }

    /// Returns true if any INCLUDE filter is narrower than the one for all names.
    pub fn has_specific_includes(&self) -> bool {
        self.specific_includes().next().is_some()
    }

    fn specific_includes(&self) -> impl Iterator<Item = &Filter> {
        self.of_type(FilterType::Include).filter(|filter| match filter.pattern_type {
            PatternType::Literal => filter.name != "*",
            PatternType::Prefixed => true,
            PatternType::Regex => filter.name != ".*",
        })
    }

    fn of_type(&self, wanted: FilterType) -> impl Iterator<Item = &Filter> {
        self.0.iter().filter(move |filter| filter.filter_type == wanted)
    }

    /// Works like [`Self::includes`] for a subject that may be written `:.CONTEXT:SUBJECT`. A filter can match it with or
    /// without its context.
    pub fn includes_subject(&self, subject: &str) -> bool {
        let qualified = subject.strip_prefix(":.").and_then(|rest| rest.split_once(':'));
        let name = qualified.map_or(subject, |(_, name)| name);
        let matching = |wanted| {
            self.0.iter().any(|filter| {
                filter.filter_type == wanted && (filter.matches(subject) || filter.matches(name))
            })
        };
        matching(FilterType::Include) && !matching(FilterType::Exclude)
    }

    /// Returns true if the filters include nothing but their [`literal_names`](Self::literal_names).
    pub fn has_only_literal_names(&self) -> bool {
        let mut including = self.0.iter().filter(|filter| filter.filter_type == FilterType::Include);
        including.all(|filter| filter.pattern_type == PatternType::Literal && filter.name != "*")
    }

    /// Returns the prefixes that filters include. The filter for all names has the empty prefix. A REGEX filter has
    /// the fixed start of its matches.
    pub fn included_prefixes(&self) -> impl Iterator<Item = String> {
        let included = self.0.iter().filter(|filter| filter.filter_type == FilterType::Include);
        included.filter_map(|filter| match filter.pattern_type {
            PatternType::Prefixed => Some(filter.name.clone()),
            PatternType::Literal => (filter.name == "*").then(String::new),
            PatternType::Regex => Some(fixed_start(&filter.name)),
        })
    }

    /// Returns the `name` of each INCLUDE filter that matches none of `names`.
    pub fn unmatched(&self, names: &BTreeSet<&str>) -> Vec<String> {
        let is_unmatched_pattern = |filter: &&Filter| match filter.pattern_type {
            PatternType::Literal => filter.name == "*" && names.is_empty(),
            PatternType::Prefixed => {
                !names.range(filter.name.as_str()..).next().is_some_and(|name| filter.matches(name))
            }
            PatternType::Regex => !names.iter().any(|name| filter.matches(name)),
        };
        let included = self.0.iter().filter(|filter| filter.filter_type == FilterType::Include);
        let patterns = included.filter(is_unmatched_pattern).map(|filter| filter.name.clone());
        self.literal_names()
            .filter(|name| !names.contains(*name))
            .map(str::to_owned)
            .chain(patterns)
            .collect()
    }

    /// Returns the names that LITERAL filters include explicitly, whether or not they exist.
    pub fn literal_names(&self) -> impl Iterator<Item = &str> {
        let by_name = |filter: &&Filter| {
            filter.filter_type == FilterType::Include
                && filter.pattern_type == PatternType::Literal
                && filter.name != "*"
        };
        let named = self.0.iter().filter(by_name).map(|filter| filter.name.as_str());
        named.filter(|name| self.includes(name))
    }
}

/// Returns the subject filters of a link, or `None` if the link syncs all subjects.
///
/// # Errors
/// Returns a message that names the key and says why the JSON is invalid.
pub fn subject_filters(configs: &BTreeMap<String, String>) -> Result<Option<Filters>, String> {
    let json = SCHEMA_SUBJECT_FILTERS.configured(configs).filter(|json| !json.is_empty());
    json.map(Filters::parse_subjects)
        .transpose()
        .map_err(|cause| format!("{SCHEMA_SUBJECT_FILTERS}: {cause}"))
}

/// Rewrites name filters into the form that nodes of every version parse: keywords are in upper case,
/// and `topicTypes` is removed. Returns the JSON, and a warning for each removed field. JSON that needs no
/// change or is invalid is returned as it is.
pub fn normalize(json: &str) -> (String, Vec<String>) {
    let Ok(given) = serde_json::from_str::<Value>(json) else { return (json.to_owned(), Vec::new()) };
    let (mut normal, mut warnings) = (given.clone(), Vec::new());
    let lists = normal.as_object_mut().into_iter().flat_map(|object| object.values_mut());
    let filters = lists.filter_map(Value::as_array_mut).flatten().filter_map(Value::as_object_mut);
    for (filter, number) in filters.take(FILTERS_MAX).zip(1usize..) {
        for field in ["patternType", "filterType"] {
            if let Some(Value::String(keyword)) = filter.get_mut(field) {
                keyword.make_ascii_uppercase();
            }
        }
        if filter.remove("topicTypes").is_some() {
            warnings.push(format!(
                "topicTypes of filter {number} has no effect in Lockstep and was ignored; the filter applies \
                 to all mirror topics of this link"
            ));
        }
    }
    (if normal == given { json.to_owned() } else { normal.to_string() }, warnings)
}

impl Filter {
    /// Returns the simplest filter that matches the same names as `glob`.
    pub fn of_glob(glob: &str, filter_type: FilterType) -> Result<Self, String> {
        let start = glob.trim_end_matches('*');
        let (name, pattern_type) = match start {
            _ if glob.is_empty() => return Err("a name is empty; use '*' to match every name".to_owned()),
            "" => ("*".to_owned(), PatternType::Literal),
            _ if start.contains(['*', '?']) => (pattern_of_glob(glob), PatternType::Regex),
            _ if start == glob => (glob.to_owned(), PatternType::Literal),
            _ => (start.to_owned(), PatternType::Prefixed),
        };
        let regex = (pattern_type == PatternType::Regex).then(|| NameRegex::new(&name)).transpose()?;
        Ok(Self { name, pattern_type, filter_type, regex })
    }

    /// Returns the filter as a quoted glob, or as a regular expression between slashes.
    pub fn shown(&self) -> String {
        match self.pattern_type {
            PatternType::Literal if self.name != "*" && self.name.contains('*') => {
                format!("literal '{}'", self.name)
            }
            PatternType::Literal => format!("'{}'", self.name),
            PatternType::Prefixed => format!("'{}*'", self.name),
            PatternType::Regex => format!("/{}/", self.name),
        }
    }

    fn is_regex(&self) -> bool {
        self.pattern_type == PatternType::Regex
    }

    pub fn matches(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.name == "*" || self.name == name,
            PatternType::Prefixed => name.starts_with(&self.name),
            PatternType::Regex => self.regex.as_ref().is_some_and(|regex| regex.matches(name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exclude_filter_overrides_an_include_filter() {
        let json = r#"{"groupFilters":[
            {"name":"*","patternType":"LITERAL","filterType":"INCLUDE"},
            {"name":"temp-","patternType":"PREFIXED","filterType":"EXCLUDE"}]}"#;
        let filters = Filters::parse_groups(json).expect("valid");
        assert_eq!(["app", "temp-1", "temp-"].map(|group| filters.includes(group)), [true, false, false]);
        assert!(!Filters::default().includes("app"), "an empty list matches nothing");
    }

    #[test]
    fn literal_names_omit_wildcards_prefixes_and_exclusions() {
        let json = r#"{"groupFilters":[
            {"name":"*","patternType":"LITERAL","filterType":"INCLUDE"},
            {"name":"app","patternType":"LITERAL","filterType":"INCLUDE"},
            {"name":"team-","patternType":"PREFIXED","filterType":"INCLUDE"},
            {"name":"gone","patternType":"LITERAL","filterType":"INCLUDE"},
            {"name":"gone","patternType":"LITERAL","filterType":"EXCLUDE"}]}"#;
        let filters = Filters::parse_groups(json).expect("valid");
        assert_eq!(filters.literal_names().collect::<Vec<_>>(), ["app"]);
    }

    #[test]
    fn topic_filters_use_their_own_json_key() {
        assert!(Filters::parse_topics(EVERY_TOPIC).expect("valid").includes("orders"));
        let message = Filters::parse_topics(EVERY_GROUP).expect_err("group filters are not topic filters");
        assert!(message.contains(r#"give it as {"topicFilters":[{"name":"*""#), "{message}");
    }

    #[test]
    fn keywords_in_any_case_and_topic_types_are_normalized() {
        let json = r#"{"groupFilters":[
            {"name":"*","patternType":"literal","filterType":"Include","topicTypes":["LOCAL_MIRROR"]}]}"#;
        let (normal, warnings) = normalize(json);
        assert_eq!(Filters::parse_groups(&normal), Filters::parse_groups(EVERY_GROUP));
        assert_eq!(warnings.len(), 1);
        assert_eq!(normalize(EVERY_TOPIC), (EVERY_TOPIC.to_owned(), Vec::new()));
    }

    #[test]
    fn a_star_that_is_no_wildcard_gets_a_warning() {
        for (name, pattern, count) in [
            ("*", "LITERAL", 0),
            ("pay", "PREFIXED", 0),
            ("*", "PREFIXED", 1),
            ("pay*", "LITERAL", 1),
            ("pay.*", "PREFIXED", 1),
            ("pay.*", "REGEX", 0),
            ("pay*", "REGEX", 1),
        ] {
            let json = EVERY_GROUP.replace('*', name).replace("LITERAL", pattern);
            assert_eq!(Filters::parse_groups(&json).expect("valid").warnings().len(), count, "{json}");
        }
    }

    #[test]
    fn regex_filters_include_and_exclude_whole_names() {
        let json = r#"{"topicFilters":[
            {"name":"app-[0-9]+.*","patternType":"REGEX","filterType":"INCLUDE"},
            {"name":"app-[a-z]","patternType":"REGEX","filterType":"INCLUDE"},
            {"name":".*-tmp","patternType":"REGEX","filterType":"EXCLUDE"}]}"#;
        let filters = Filters::parse_topics(json).expect("valid");
        assert_eq!(
            ["app-1", "app-1-tmp", "my-app-1"].map(|name| filters.includes(name)),
            [true, false, false]
        );
        assert!(filters.has_regex() && !filters.has_only_literal_names());
        assert_eq!(filters.included_prefixes().collect::<Vec<_>>(), ["app-", "app-"]);
        assert_eq!(filters.unmatched(&BTreeSet::from(["app-1"])), ["app-[a-z]"]);
        let message = Filters::parse_topics(&json.replace("[a-z]", "(?!x)")).expect_err("a look-ahead");
        assert!(message.starts_with("filter 2 is not a supported regular expression"), "{message}");
    }

    #[test]
    fn a_literal_name_is_no_prefix() {
        let json = r#"{"groupFilters":[{"name":"app","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
        let filters = Filters::parse_groups(json).expect("valid");
        assert_eq!(["app", "app-2"].map(|group| filters.includes(group)), [true, false]);
    }

    #[test]
    fn the_error_for_invalid_json_shows_the_expected_format() {
        for wrong in ["", "[]", r#"{"groupFilters":[{"name":"a"}]}"#, r#"{"groupFilters":[],"x":1}"#] {
            let message = Filters::parse_groups(wrong).expect_err(wrong);
            assert!(message.contains(r#"{"groupFilters":[{"name":"*""#), "{message}");
        }
        let unnamed = r#"{"groupFilters":[{"name":"","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
        assert!(Filters::parse_groups(unnamed).expect_err("no name").contains("'*' to match every group"));
    }
}
