//! Compares the needs of an operation with a cluster's answers. Only a proved lack of a required need refuses a topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text;
use catalog::Capabilities;
use kafka::api::acls::{Operation, ResourceType};
use kafka::authorizer::Resource;

use super::probe::Evidence;
use super::{Necessity, Need, Needs, Requirement, Side, TOPIC_DELETION_KEY, Target, Topic};

/// One cluster, and what is known of it.
#[derive(Clone, Copy)]
pub struct Answers<'a> {
    pub name: &'a str,
    pub side: Side,
    pub capabilities: &'a Capabilities,
    pub evidence: &'a Evidence,
}

/// The reasons why one topic cannot take part.
#[derive(Clone, Debug, Default)]
struct Refusal {
    /// Each completes the phrase "Lockstep lacks".
    grants: BTreeSet<Arc<str>>,
    others: BTreeSet<Arc<str>>,
}

#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// The refusals, by the names that the operation's plan gives its topics.
    refusals: BTreeMap<Arc<str>, Refusal>,
    /// The missing grants that refuse nothing.
    optional_grants: BTreeSet<String>,
    warnings: BTreeSet<String>,
    /// The sentence that says how to get the missing grants.
    grant_advice: String,
}

impl Verdict {
    pub fn new(grant_advice: String) -> Self {
        Self { grant_advice, ..Self::default() }
    }

    pub fn refusal(&self, topic: &str) -> Option<String> {
        let Refusal { grants, others } = self.refusals.get(topic)?;
        let mut sentences: Vec<String> = others.iter().map(ToString::to_string).collect();
        sentences.extend(self.lacks(grants.iter().map(|grant| &**grant).collect()));
        Some(sentences.join(". "))
    }

    pub fn refusals(&self) -> impl Iterator<Item = (&str, String)> {
        self.refusals.keys().filter_map(|topic| Some((&**topic, self.refusal(topic)?)))
    }

    pub fn warnings(&self) -> Vec<String> {
        let grants = self.lacks(self.optional_grants.iter().map(String::as_str).collect());
        grants.into_iter().chain(self.warnings.iter().cloned()).collect()
    }

    fn lacks(&self, grants: Vec<&str>) -> Option<String> {
        (!grants.is_empty()).then(|| format!("Lockstep lacks {}. {}", grants.join("; "), self.grant_advice))
    }

    pub fn warn(&mut self, warning: String) {
        self.warnings.insert(warning);
    }

    pub fn refuse<'a>(&mut self, topics: impl Iterator<Item = &'a Arc<str>>, why: &str) {
        let why: Arc<str> = why.into();
        for topic in topics {
            self.refusals.entry(topic.clone()).or_default().others.insert(why.clone());
        }
    }

    /// Adds what one cluster lacks for these topics. The plan names each topic as on the side `named_by`.
    pub fn add(&mut self, needs: &Needs, topics: &[Topic], named_by: Side, answers: Answers<'_>) {
        let Answers { name, side, capabilities, evidence } = answers;
        let planned: PlannedNames<'_> =
            topics.iter().map(|topic| (&**topic.name(side), topic.name(named_by))).collect();
        // A permission with several purposes is named once, with its strongest.
        let mut ordered: Vec<&Need> = needs.at(side).collect();
        ordered.sort_by_key(|need| std::cmp::Reverse(need.necessity));
        let mut seen = BTreeSet::new();
        for need in ordered {
            let purpose = need.rule.purpose;
            let lack = match need.rule.requirement {
                Requirement::Grant(target, operations) => {
                    let mut alike: BTreeMap<_, Vec<&Resource>> = BTreeMap::new();
                    for (resource, necessity) in &need.resources {
                        let mut missing = operations.to_vec();
                        missing.retain(|operation| evidence.is_allowed(resource, *operation) == Some(false));
                        missing.retain(|operation| seen.insert((resource, *operation)));
                        if !missing.is_empty() {
                            alike.entry((*necessity, missing, resource.prefix())).or_default().push(resource);
                        }
                    }
                    for ((necessity, operations, _), resources) in alike {
                        let missing = MissingGrant { cluster: name, purpose, target, operations, resources };
                        self.add_grant(&missing, necessity, &planned);
                    }
                    None
                }
                Requirement::Capabilities(needed) => capabilities
                    .first_lacking(needed)
                    .and_then(|lacking| capabilities.explain(&format!("cluster '{name}'"), lacking))
                    .map(|why| match need.rule.required_by {
                        [super::Step::WriteBlock] => format!("{why}, and Lockstep cannot {purpose}"),
                        _ => why,
                    }),
                Requirement::TopicDeletion => self.check_deletion(answers, purpose),
                Requirement::TopicPolicy => None,
            };
            match lack {
                Some(why) if need.necessity == Necessity::Required => {
                    self.refuse(planned.values().copied(), &why)
                }
                Some(why) => self.warn(why),
                None => {}
            }
        }
        if let Some(why) = &evidence.failure {
            self.warn(format!("not all of Lockstep's permissions in '{name}' were checked: {why}"));
        }
    }

    fn add_grant(&mut self, missing: &MissingGrant<'_>, necessity: Necessity, planned: &PlannedNames<'_>) {
        if necessity != Necessity::Required {
            self.optional_grants.insert(missing.phrase(&describe(&missing.resources, MESSAGE_NAMES_MAX)));
            return;
        }
        // Topics with the same lack get the same words, so that they share a line of the plan.
        let (resources, refused): (String, Vec<_>) = if missing.target == Target::Topics {
            let topics = missing.resources.iter().filter_map(|topic| planned.get(topic.name.as_str()));
            ("the topic".to_owned(), topics.collect())
        } else {
            (describe(&missing.resources, MESSAGE_NAMES_MAX), planned.values().collect())
        };
        let phrase: Arc<str> = missing.phrase(&resources).into();
        for topic in refused {
            self.refusals.entry(Arc::clone(topic)).or_default().grants.insert(phrase.clone());
        }
    }

    fn check_deletion(
        &mut self,
        Answers { name, evidence, .. }: Answers<'_>,
        purpose: &str,
    ) -> Option<String> {
        let Some(deletes_topics) = evidence.deletes_topics else {
            self.warn(format!(
                "it is not known whether '{name}' has {TOPIC_DELETION_KEY}=true, which Lockstep needs to {purpose}"
            ));
            return None;
        };
        (!deletes_topics).then(|| {
            format!(
                "'{name}' has {TOPIC_DELETION_KEY}=false, so Lockstep cannot {purpose}; set it to true on the brokers \
                 and controllers and restart them, or skip the topic"
            )
        })
    }
}

/// The name of each topic in the plan, by its name in one cluster.
type PlannedNames<'a> = BTreeMap<&'a str, &'a Arc<str>>;

struct MissingGrant<'a> {
    cluster: &'a str,
    purpose: &'a str,
    target: Target,
    operations: Vec<Operation>,
    resources: Vec<&'a Resource>,
}

impl MissingGrant<'_> {
    fn phrase(&self, resources: &str) -> String {
        format!("{} on {resources} in '{}' (to {})", list(&self.operations), self.cluster, self.purpose)
    }
}

/// Returns text such as `READ, WRITE`.
pub fn list(operations: &[Operation]) -> String {
    Vec::from_iter(operations.iter().map(|operation| operation.name())).join(", ")
}

/// Describes resources of one type and pattern type.
pub fn describe(resources: &[&Resource], names_max: usize) -> String {
    let Some(first) = resources.first().filter(|first| first.kind != ResourceType::Cluster) else {
        return "the cluster resource".to_owned();
    };
    let noun = first.kind.name().to_ascii_lowercase().replace('_', " ");
    let names = resources.iter().map(|resource| &resource.name);
    match first.prefix() {
        Some("") => format!("all {noun}s"),
        Some(_) => text::named(&format!("{noun} pattern"), names.map(|name| format!("{name}*")), names_max),
        None => text::named(&noun, names, names_max),
    }
}
