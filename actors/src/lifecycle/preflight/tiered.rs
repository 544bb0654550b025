//! Warns when a topic that its source keeps in remote storage will lie whole on the destination's disks.

use data_path::config::topic::Values;

/// The configs that move a topic's older segments to remote storage: Apache Kafka's, Confluent's and Redpanda's.
const ENABLE_KEYS: [&str; 3] = ["remote.storage.enable", "confluent.tier.enable", "redpanda.remote.write"];

pub(super) fn enabled_by(configs: &Values) -> Option<&'static str> {
    ENABLE_KEYS
        .into_iter()
        .find(|key| configs.get(*key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true")))
}

pub(super) fn warning(source: &Values, mirror: &Values) -> Option<String> {
    let key = enabled_by(source).filter(|_| enabled_by(mirror).is_none())?;
    Some(format!(
        "the source topic uses tiered storage ({key}=true). Unless the destination tiers topics by default, all its \
         records will lie on the destination's disks. Create the mirror with --config remote.storage.enable=true, or \
         limit it with retention.ms, retention.bytes or mirror.start.offset.spec"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_untiered_mirror_of_a_tiered_topic_gets_the_warning() {
        let [on, off] = ["true", "false"].map(|value| Values::from([(ENABLE_KEYS[0].into(), value.into())]));
        assert!(warning(&on, &off).is_some() && warning(&on, &Values::new()).is_some());
        assert_eq!([warning(&on, &on), warning(&off, &off)], [None, None]);
    }
}
