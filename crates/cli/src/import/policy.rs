//! The replication policy of a flow, which names its mirror topics and withholds some topics.

use regex::escape;
use settings::link_keys::TOPIC_PREFIX;

use super::flow::{Flow, mapped_to};

pub const PACKAGE: &str = "org.apache.kafka.connect.mirror.";
/// An alias or a separator becomes part of topic names, so Kafka's limit on those applies.
pub const NAME_BYTES_MAX: usize = 249;
/// Before Kafka 4, every policy withholds these topics, whatever `topics.exclude` says (KAFKA-17200).
pub const INTERNAL_BEFORE_KAFKA_4: &str = r".*[\-\.]internal";

pub struct Policy {
    pub prefix: String,
    /// The patterns of the topics that the link leaves out, whatever the flow lists.
    pub excluded: Vec<String>,
}

impl Policy {
    pub fn read(flow: &mut Flow<'_>) -> Self {
        let (keys, outcome) = (flow.keys, mapped_to(TOPIC_PREFIX.name));
        let keeps_names = keeps_names(flow, &outcome);
        let mut part = |name: &str, default: &str| match flow.take(&[name], &outcome) {
            Some((value, label)) if value.len() > NAME_BYTES_MAX => {
                flow.settings
                    .refusals
                    .push(format!("{label}: must have at most {NAME_BYTES_MAX} characters"));
                String::new()
            }
            found => found.map_or(default.to_owned(), |(value, _)| value),
        };
        let source = part("source.cluster.alias", &keys.source);
        let target = part("target.cluster.alias", &keys.target);
        let separator = part("replication.policy.separator", ".");
        let between = escape(&separator);
        let is_used_inside = flow.flag(
            "replication.policy.internal.topic.separator.enabled",
            true,
            "mapped to the topic filters",
        );
        let inside = if is_used_inside { &between } else { r"\." };
        let mut aliases = flow.settings.aliases.clone();
        aliases.extend([source.clone(), target.clone()]);
        let aliases = aliases.iter().map(|alias| escape(alias)).collect::<Vec<_>>().join("|");
        let mut excluded = vec![
            // MirrorMaker 2 copies its heartbeats, but they mean nothing without it.
            format!("(({aliases}){between})*heartbeats"),
            format!(".*{inside}checkpoints{inside}internal"),
            format!("mm2.*{inside}internal"),
            "__.*".to_owned(),
            r"\..*".to_owned(),
        ];
        if keys.kafka_major.is_some_and(|major| major < 4) {
            excluded.push(INTERNAL_BEFORE_KAFKA_4.to_owned());
        }
        if keeps_names {
            return Self { prefix: String::new(), excluded };
        }
        // The default policy splits a name at the separator, and withholds the topic if a part is the target's alias.
        let can_be_a_part =
            if separator.is_empty() { target.len() == 1 } else { !target.contains(&separator) };
        excluded.extend(can_be_a_part.then(|| format!("(.*{between})?{}{between}.+", escape(&target))));
        Self { prefix: source + &separator, excluded }
    }
}

fn keeps_names(flow: &mut Flow<'_>, outcome: &str) -> bool {
    let Some((class, label)) = flow.take(&["replication.policy.class"], outcome) else { return false };
    match class.strip_prefix(PACKAGE).or(class.strip_prefix("io.strimzi.kafka.connect.mirror.")) {
        Some("DefaultReplicationPolicy") => false,
        Some("IdentityReplicationPolicy" | "LegacyReplicationPolicy") => true,
        _ => {
            flow.settings.refusals.push(format!(
                "{label}: Lockstep cannot tell how this class names topics; if it keeps their names, replace it with \
                 {PACKAGE}IdentityReplicationPolicy; if it adds a prefix, do the same and then set {TOPIC_PREFIX} in \
                 the imported link"
            ));
            false
        }
    }
}
