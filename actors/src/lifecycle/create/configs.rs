//! Gives a new mirror's topic its configs before the first record, whether the set-up creates the topic or finds it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::{MirrorKey, MirrorTopic};
use kafka::api::create_topics::{self, CreatedTopic};
use kafka::api::topics::{self, TopicAdminError};
use kafka::net::connection::Gate;
use kafka::{Client, ErrorCode};
use settings::link_keys;
use settings::topic::{ALWAYS, SYNCED};

use super::SetupError;
use crate::clusters::link_clusters::LinkClusters;
use crate::clusters::topic_configs::{self, alter, search};
use crate::clusters::{chained_source, temporary_cleanup_policy, topic_id};
use crate::config::topic::left_out::{self, INVALID_CONFIG, LeftOut, Reasons};
use crate::config::topic::{self, BOUND_BEFORE_3_6, Values, overrides};
use crate::lifecycle::start_offset;
use crate::status::registry::StatusRegistry;
use crate::support::catalog_port::CatalogPort;

/// The time that partition leaders get to apply a config change that one broker has already shown. They
/// usually need only milliseconds.
const CONFIG_PROPAGATION_WAIT: Duration = Duration::from_secs(1);

/// Creates the topic, or only validates the request, without the synced and held configs that the destination
/// refuses.
///
/// Returns the configs that were left out, and the topic's effective values if the destination reports them.
///
/// # Errors
/// Returns a refusal that remains when configs are left out, or the error of a request that got no response.
pub(crate) async fn create(
    destination: &Client,
    mirror: &MirrorTopic,
    include: &BTreeSet<String>,
    validate_only: bool,
) -> Result<(Reasons, CreatedTopic), TopicAdminError> {
    let refusal = match request(destination, mirror, BTreeSet::new(), validate_only).await {
        Err(TopicAdminError::Refused {
            code: code @ (INVALID_CONFIG | ErrorCode::POLICY_VIOLATION),
            message,
        }) => (code, message),
        other => return other.map(|effective| (Reasons::new(), effective)),
    };
    let may_be_left_out =
        |key: &&String| SYNCED.contains(&key.as_str()) || include.contains(*key) || topic::is_held(key);
    let candidates = mirror.configs.keys().filter(may_be_left_out).cloned().collect();
    let validate = |left_out| request(destination, mirror, left_out, true);
    let (reasons, mut effective) = search::least_refused(candidates, refusal, validate).await?;
    if !validate_only {
        effective = request(destination, mirror, reasons.keys().cloned().collect(), false).await?;
    }
    Ok((reasons, effective))
}

/// Sends a CreateTopics request. It retries with the single timestamp bound if the brokers are older than
/// Kafka 3.6.
async fn request(
    destination: &Client,
    mirror: &MirrorTopic,
    left_out: BTreeSet<String>,
    validate_only: bool,
) -> Result<CreatedTopic, TopicAdminError> {
    let (name, partitions, factor) =
        (&mirror.name, mirror.partitions.len() as i32, mirror.replication_factor);
    let mut configs = mirror.configs.clone();
    configs.retain(|key, _| topic::is_topic_config(key) && !left_out.contains(key));
    let is_new_bound = |key: &str| key.ends_with(".before.max.ms") || key.ends_with(".after.max.ms");
    let mut created =
        create_topics::create(destination, name, partitions, factor, &configs, validate_only).await;
    if matches!(&created, Err(TopicAdminError::Refused { code: INVALID_CONFIG, message }) if message.contains("message.timestamp."))
    {
        configs.retain(|key, _| !is_new_bound(key));
        configs.insert(BOUND_BEFORE_3_6.0.into(), BOUND_BEFORE_3_6.1.into());
        created = create_topics::create(destination, name, partitions, factor, &configs, validate_only).await;
    }
    created
}

/// Returns the keys that the mirror's link syncs in addition to those that are always synced.
pub(super) fn included(catalog: &dyn CatalogPort, key: &MirrorKey) -> BTreeSet<String> {
    let applied = catalog.applied();
    let link = applied.catalog.links.get(&key.link);
    settings::topic::synced_topic_configs(link.map_or(&BTreeMap::new(), |link| &link.configs))
}

/// The set-up step that gives the topic its configs.
pub(super) struct ConfigureStep<'a> {
    pub clusters: &'a LinkClusters,
    pub catalog: &'a dyn CatalogPort,
    pub node_status: &'a StatusRegistry,
    pub key: &'a MirrorKey,
    pub mirror: &'a MirrorTopic,
}

impl ConfigureStep<'_> {
    /// Sets the topic's configs and reads them back. `synced` is the result of [`Self::synced_values`].
    ///
    /// # Errors
    /// Returns [`SetupError::Retriable`] while the topic would delete records that its source keeps, or would
    /// not be an exact copy. A change to the destination's policy, an ACL or the link fixes that without a
    /// new mirror.
    pub async fn run(
        &self,
        synced: Values,
        policy_mode: start_offset::CleanupPolicyMode,
        gate: &Gate,
    ) -> Result<(), SetupError> {
        let (destination, name) = (self.clusters.destination(), &*self.mirror.name);
        let before = topic::values(&topics::topic_configs(destination, name).await?);
        let mut required = synced;
        if policy_mode == start_offset::CleanupPolicyMode::TemporaryDelete {
            required.extend(
                temporary_cleanup_policy::CONFIGS.map(|(key, value)| (key.to_owned(), value.to_owned())),
            );
        }
        let mut wanted = self.mirror.configs.clone();
        wanted.extend(required.clone());
        let mut changes = topic::difference(&wanted, &before);
        changes.extend(topic::widen_bounds(&before));
        let altered = alter::apply(destination, name, before, changes, Some(gate)).await?;
        let has_changed = !altered.accepted().is_empty();
        let altered = BTreeMap::from([(name.to_owned(), altered)]);
        let Some(actual) = alter::read_back(destination, &altered).await?.remove(name) else {
            return Err(SetupError::Retriable(format!(
                "the configs of topic '{name}' could not be read back"
            )));
        };
        let mut left_out = altered[name].left_out(&actual);
        for config in &left_out {
            tracing::warn!(topic = name, config = %config, "the mirror topic did not get a config");
        }
        // A key that the link does not sync is the user's choice, and does not block the mirror.
        left_out.retain(|config| required.contains_key(&config.key) || topic::is_held(&config.key));
        let blocked = blocked(name, &left_out, policy_mode);
        self.node_status.set_left_out(self.key, left_out);
        if let Some(message) = blocked {
            return Err(SetupError::Retriable(message));
        }
        if has_changed {
            tokio::time::sleep(CONFIG_PROPAGATION_WAIT).await;
        }
        Ok(())
    }

    /// Returns the current values of the synced keys. The source may have changed them since the mirror was requested.
    pub async fn synced_values(&self) -> Result<Values, SetupError> {
        let Self { clusters, catalog, key, mirror, .. } = *self;
        let (source, topic) = (clusters.source(), &*mirror.source_topic);
        let at_source = |error| SetupError::Retriable(format!("source: {error}"));
        let mut configs = topic_configs::source::read(source, topic).await.map_err(at_source)?;
        // The retention of another topic with the same name could delete the only copy of the records.
        if topic_id::has_changed(source, topic, mirror.source_topic_id).await.map_err(at_source)? {
            return Err(super::source_recreated(mirror));
        }
        let applied = catalog.applied();
        if let Some(link) = applied.catalog.links.get(&key.link) {
            chained_source::undo_temporary_configs(&applied.catalog, link, topic, &mut configs);
        }
        overrides::apply(&mirror.configs, &mut configs);
        let include = included(catalog, key);
        configs.retain(|key, _| ALWAYS.contains(&key.as_str()) || include.contains(key));
        Ok(topic::values(&configs))
    }
}

/// Returns what the mirror waits for, if a config that was left out blocks its first record.
fn blocked(
    topic: &str,
    left_out: &[LeftOut],
    policy_mode: start_offset::CleanupPolicyMode,
) -> Option<String> {
    let blocking: Vec<&LeftOut> = left_out.iter().filter(|config| config.blocks_first_record()).collect();
    let is_temporary =
        |config: &&LeftOut| temporary_cleanup_policy::CONFIGS.iter().any(|(key, _)| *key == config.key);
    if policy_mode == start_offset::CleanupPolicyMode::TemporaryDelete
        && let Some(LeftOut { key, reason, .. }) = blocking.iter().copied().find(is_temporary)
    {
        return Some(format!(
            "the configs of topic '{topic}'. The topic needs cleanup.policy=compact,delete and unlimited retention while \
             its first offsets are filled, and {key} cannot be set ({reason}). Allow that at the destination, or raise \
             the link's {} to fill the offsets with markers.",
            link_keys::GAP_FILL_MARKERS_MAX
        ));
    }
    (!blocking.is_empty()).then(|| format!("the configs of topic '{topic}'. {}", left_out::explain(blocking)))
}
