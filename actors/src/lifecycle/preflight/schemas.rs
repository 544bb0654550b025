//! Warns that a schema registry must not run on the mirror of its topic.

/// The default topic of Confluent's Schema Registry and of Karapace.
const TOPIC: &str = "_schemas";

/// Returns the warning for a registry's topic, which may have the prefix of an earlier link.
pub(super) fn warning(source_topic: &str) -> Option<String> {
    (source_topic.rsplit(['.', '-']).next() == Some(TOPIC)).then(|| {
        format!(
            "'{source_topic}' looks like the topic of a schema registry. Confluent's registry writes to its topic when \
             it starts, even with leader.eligibility=false, and that write fails the mirror with FOREIGN_WRITE. Start \
             the destination's registry only after the mirror is promoted or failed over, or copy the schemas with \
             schema.sync.enable instead"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_registry_topic_gets_the_warning() {
        let warned =
            ["_schemas", "east._schemas", "table_schemas", "orders"].map(|name| warning(name).is_some());
        assert_eq!(warned, [true, true, false, false]);
    }
}
