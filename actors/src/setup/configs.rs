//! Gives a new mirror's topic its configs before the first record, whether the set-up creates the topic or finds it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::{MirrorKey, MirrorTopic};
use kafka::connection::Gate;
use kafka::topics::{self, CreateError};
use kafka::{Client, ErrorCode, creations};

use super::{BOUND_BEFORE_3_6, INVALID_CONFIG, SYNCED, Trouble};
use crate::catalog_port::CatalogPort;
use crate::observe::Observatory;
use crate::plane::LinkPlane;
use crate::start::{self, borrowed, upstream};
use crate::sync::configs::ALWAYS;
use crate::topic_configs::{self, LeftOut, Reasons, Values, alter, overrides, search};
use crate::{namesake, settings};

/// One broker has shown a change when this wait begins. The partition leaders mostly follow within milliseconds.
const CONFIGS_TAKE_EFFECT: Duration = Duration::from_secs(1);

/// Creates the topic, or only validates the request, without the synced and held configs that the destination refuses.
///
/// Returns the configs that were left out, and the topic's effective values if the destination reports them.
///
/// # Errors
/// A refusal that remains when configs are left out, or a request that got no answer.
pub(crate) async fn create(
    destination: &Client,
    mirror: &MirrorTopic,
    include: &BTreeSet<String>,
    validate_only: bool,
) -> Result<(Reasons, Values), CreateError> {
    let refusal = match request(destination, mirror, BTreeSet::new(), validate_only).await {
        Err(CreateError::Refused {
            code: code @ (INVALID_CONFIG | ErrorCode::POLICY_VIOLATION),
            message,
        }) => (code, message),
        other => return other.map(|effective| (Reasons::new(), effective)),
    };
    let may_be_left_out = |key: &&String| {
        SYNCED.contains(&key.as_str()) || include.contains(*key) || topic_configs::is_held(key)
    };
    let candidates = mirror.configs.keys().filter(may_be_left_out).cloned().collect();
    let validate = |left_out| request(destination, mirror, left_out, true);
    let (reasons, mut effective) = search::least_refused(candidates, refusal, validate).await?;
    if !validate_only {
        effective = request(destination, mirror, reasons.keys().cloned().collect(), false).await?;
    }
    Ok((reasons, effective))
}

/// Sends one creation. Brokers before 3.6 know one timestamp bound instead of two.
async fn request(
    destination: &Client,
    mirror: &MirrorTopic,
    left_out: BTreeSet<String>,
    validate_only: bool,
) -> Result<Values, CreateError> {
    let (name, partitions, factor) =
        (&mirror.name, mirror.partitions.len() as i32, mirror.replication_factor);
    let mut configs = mirror.configs.clone();
    configs.retain(|key, _| topic_configs::is_topic_config(key) && !left_out.contains(key));
    let is_new_bound = |key: &str| key.ends_with(".before.max.ms") || key.ends_with(".after.max.ms");
    let mut created = creations::create(destination, name, partitions, factor, &configs, validate_only).await;
    if matches!(&created, Err(CreateError::Refused { code: INVALID_CONFIG, message }) if message.contains("message.timestamp."))
    {
        configs.retain(|key, _| !is_new_bound(key));
        configs.insert(BOUND_BEFORE_3_6.0.into(), BOUND_BEFORE_3_6.1.into());
        created = creations::create(destination, name, partitions, factor, &configs, validate_only).await;
    }
    created.map(|created| created.configs)
}

/// Returns the keys that the mirror's link syncs beside those that are always synced.
pub(super) fn included(catalog: &dyn CatalogPort, key: &MirrorKey) -> BTreeSet<String> {
    let applied = catalog.applied();
    let link = applied.catalog.links.get(&key.link);
    settings::synced_topic_configs(link.map_or(&BTreeMap::new(), |link| &link.configs))
}

/// The last step of a set-up that concerns the topic.
pub(super) struct Configure<'a> {
    pub plane: &'a LinkPlane,
    pub catalog: &'a dyn CatalogPort,
    pub observatory: &'a Observatory,
    pub key: &'a MirrorKey,
    pub mirror: &'a MirrorTopic,
}

impl Configure<'_> {
    /// Sets the topic's configs and reads them back. `synced` is the result of [`Self::synced_values`].
    ///
    /// # Errors
    /// [`Trouble::Passing`] while the topic would delete records that its source keeps, or would not be an exact copy. A
    /// change of the destination's policy, of a grant or of the link cures that without a new mirror.
    pub async fn run(&self, synced: Values, way: start::Way, gate: &Gate) -> Result<(), Trouble> {
        let (destination, name) = (self.plane.destination(), &*self.mirror.name);
        let before = topic_configs::values(&topics::topic_configs(destination, name).await?);
        let mut required = synced;
        if way == start::Way::Borrowing {
            required.extend(borrowed::CONFIGS.map(|(key, value)| (key.to_owned(), value.to_owned())));
        }
        let mut wanted = self.mirror.configs.clone();
        wanted.extend(required.clone());
        let changes = topic_configs::difference(&wanted, &before);
        let altered = alter::apply(destination, name, before, changes, Some(gate)).await?;
        let has_changed = !altered.accepted().is_empty();
        let altered = BTreeMap::from([(name.to_owned(), altered)]);
        let Some(actual) = alter::read_back(destination, &altered).await?.remove(name) else {
            return Err(Trouble::Passing(format!("the configs of topic '{name}' could not be read back")));
        };
        let mut left_out = altered[name].left_out(&actual);
        for config in &left_out {
            tracing::warn!(topic = name, config = %config, "the mirror topic did not get a config");
        }
        // A key that the link does not sync is a person's choice.
        left_out.retain(|config| required.contains_key(&config.key) || topic_configs::is_held(&config.key));
        let blocked = blocked(name, &left_out, way);
        self.observatory.set_left_out(self.key, left_out);
        if let Some(message) = blocked {
            return Err(Trouble::Passing(message));
        }
        if has_changed {
            tokio::time::sleep(CONFIGS_TAKE_EFFECT).await;
        }
        Ok(())
    }

    /// Returns the current values of the synced keys. The source may have changed them since the mirror was requested.
    pub async fn synced_values(&self) -> Result<Values, Trouble> {
        let Self { plane, catalog, key, mirror, .. } = *self;
        let (source, topic) = (plane.source(), &*mirror.source_topic);
        let at_source = |error| Trouble::Passing(format!("source: {error}"));
        let mut configs = topics::topic_configs(source, topic).await.map_err(at_source)?;
        // The retention of another topic with the same name could delete the only copy of the records.
        if namesake::took_over(source, topic, mirror.source_topic_id).await.map_err(at_source)? {
            return Err(super::another_source(mirror));
        }
        let applied = catalog.applied();
        if let Some(link) = applied.catalog.links.get(&key.link) {
            upstream::with_its_own(&applied.catalog, link, topic, &mut configs);
        }
        overrides::apply(&mirror.configs, &mut configs);
        let include = included(catalog, key);
        configs.retain(|key, _| ALWAYS.contains(&key.as_str()) || include.contains(key));
        Ok(topic_configs::values(&configs))
    }
}

/// Returns what the mirror waits for, if a config that was left out blocks its first record.
fn blocked(topic: &str, left_out: &[LeftOut], way: start::Way) -> Option<String> {
    let blocking: Vec<&LeftOut> = left_out.iter().filter(|config| config.blocks_first_record()).collect();
    let is_borrowed = |config: &&LeftOut| borrowed::CONFIGS.iter().any(|(key, _)| *key == config.key);
    if way == start::Way::Borrowing
        && let Some(LeftOut { key, reason, .. }) = blocking.iter().copied().find(is_borrowed)
    {
        return Some(format!(
            "the configs of topic '{topic}'. The topic needs cleanup.policy=compact,delete and unlimited retention while \
             its first offsets are filled, and {key} cannot be set ({reason}). Allow that at the destination, or raise \
             the link's {} to fill the offsets with markers.",
            borrowed::MARKERS_MAX
        ));
    }
    (!blocking.is_empty())
        .then(|| format!("the configs of topic '{topic}'. {}", topic_configs::explain(blocking)))
}
