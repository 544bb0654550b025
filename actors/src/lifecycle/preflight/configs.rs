//! Predicts which configs a new mirror's topic will not get, and refuses a mirror that would lose records because of that.

use std::collections::BTreeSet;

use data_path::clusters::topic_configs::{alter, search};
use data_path::config::topic::left_out::{self, Effect, LeftOut, Reason, Reasons};
use data_path::config::topic::{self, Changes, POLICY, Values, retention};
use kafka::{Client, ErrorCode};
use settings::link_keys::TOPIC_CONFIG_SYNC_INCLUDE;

use super::{MirrorPlan, MirrorRequest, PreflightError, unreachable};

/// Returns the configs that a topic would not get if it were created with `wanted`.
///
/// `effective` holds the values that the destination predicts. It is empty without the DESCRIBE_CONFIGS
/// permission, and then only the set-up can check the result.
pub(super) fn left_out_of_new_topic(
    wanted: &Values,
    include: &BTreeSet<String>,
    mut reasons: Reasons,
    effective: &Values,
) -> Vec<LeftOut> {
    let mut changes: Changes = wanted.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
    for (key, value) in topic::difference(wanted, effective) {
        // Other keys are not compared, because brokers may normalize the value that the user gave.
        let is_compared = key == POLICY || include.contains(&key) || topic::is_held(&key);
        if is_compared && effective.contains_key(&key) {
            reasons.entry(key.clone()).or_insert(Reason::Ignored);
            changes.insert(key, value);
        }
    }
    left_out::assess_left_out(effective, &changes, reasons)
}

/// Returns the configs among `wanted` and the held configs that an existing topic would not get. It changes nothing.
pub(super) async fn left_out_of_existing_topic(
    destination: &Client,
    cluster: &str,
    topic: &str,
    before: Values,
    wanted: &Values,
) -> Result<Vec<LeftOut>, PreflightError> {
    let changes = topic::difference(wanted, &before);
    let altered = alter::apply(destination, topic, before, changes, None).await;
    let altered = altered.map_err(|e| unreachable(cluster, &e))?;
    if let Some(reason) = altered.reasons.values().find(|reason| reason.is_retriable()) {
        let message = format!("the configs of topic '{topic}' could not be validated: {reason}");
        return Err(PreflightError::Unreachable { cluster: cluster.to_owned(), message });
    }
    Ok(altered.left_out(&topic::changed(&altered.before, &altered.accepted())))
}

/// Refuses the mirror if it cannot do without one of the configs in `left_out`. Otherwise it records them in the plan.
pub(super) fn accept(
    plan: &mut MirrorPlan,
    request: &MirrorRequest,
    cluster: &str,
    left_out: Vec<LeftOut>,
) -> Result<(), PreflightError> {
    let is_unmet_request =
        |config: &&LeftOut| request.configs.contains_key(&config.key) && config.effect != Effect::SameValue;
    if let Some(config) = left_out.iter().find(is_unmet_request) {
        return Err(refusal(
            cluster,
            &[config],
            format!("{config} Choose another value, or leave the key out."),
        ));
    }
    let blocking: Vec<&LeftOut> = left_out.iter().filter(|config| config.blocks_first_record()).collect();
    if !blocking.is_empty() {
        return Err(refusal(cluster, &blocking, explain_for_creation(&plan.mirror_topic, &blocking)));
    }
    for LeftOut { key, .. } in &left_out {
        // The catalog needs the policy and the user's values even if the topic gets them by default.
        if key != POLICY && !request.configs.contains_key(key) {
            plan.topic_configs.remove(key);
        }
    }
    plan.left_out = left_out;
    Ok(())
}

/// Refuses a reversal if the former source cannot get the configs that it needs as a mirror.
pub(super) async fn check_reversal(
    destination: &Client,
    cluster: &str,
    topic: &str,
    before: Values,
    wanted: &Values,
) -> Result<(), PreflightError> {
    let left_out = left_out_of_existing_topic(destination, cluster, topic, before, wanted).await?;
    let blocking: Vec<&LeftOut> = left_out.iter().filter(|config| config.blocks_first_record()).collect();
    if blocking.is_empty() {
        return Ok(());
    }
    let message = format!("topic '{topic}' cannot be a mirror. {}", left_out::explain(blocking.clone()));
    Err(refusal(cluster, &blocking, message))
}

/// Adds the next step to the refusal of a policy that caps a retention limit and also requires the limit to be set.
pub(super) fn with_next_step(code: ErrorCode, message: String, request: &MirrorRequest) -> String {
    let is_capped = |key: &&str| search::mentions_key(&message, key) && !request.configs.contains_key(*key);
    match retention::LIMITS.into_iter().find(is_capped) {
        Some(key) if code == ErrorCode::POLICY_VIOLATION => format!(
            "{message}. To accept another value than the source's, create the mirror with --config \
             {key}=VALUE."
        ),
        _ => message,
    }
}

fn explain_for_creation(topic: &str, blocking: &[&LeftOut]) -> String {
    let (limits, others): (Vec<&LeftOut>, Vec<&LeftOut>) =
        blocking.iter().partition(|config| config.can_be_accepted());
    let mut sentences = vec![format!("topic '{topic}' cannot be mirrored.")];
    sentences.extend((!others.is_empty()).then(|| left_out::explain(others)));
    sentences.extend(limits.iter().map(ToString::to_string));
    if !limits.is_empty() {
        let pair =
            |config: &&LeftOut| format!("{}={}", config.key, config.actual.as_deref().unwrap_or_default());
        let keys: Vec<&str> = limits.iter().map(|config| config.key.as_str()).collect();
        sentences.push(format!(
            "To accept that, create the mirror with --config {} or leave {} out of the link's \
             {TOPIC_CONFIG_SYNC_INCLUDE}. Otherwise allow the source's value at the destination.",
            limits.iter().map(pair).collect::<Vec<_>>().join(","),
            keys.join(" and ")
        ));
    }
    sentences.join(" ")
}

fn refusal(cluster: &str, causes: &[&LeftOut], message: String) -> PreflightError {
    match causes.iter().any(|config| config.reason.is_unauthorized()) {
        true => PreflightError::Unauthorized { cluster: cluster.to_owned(), message },
        false => {
            PreflightError::Invalid { field: "configs".into(), message: format!("{cluster}: {message}") }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(pairs: &[(&str, &str)]) -> Values {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn the_error_for_shorter_limits_names_the_config_that_accepts_them() {
        let wanted = values(&[(POLICY, "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")]);
        let effective = values(&[(POLICY, "delete"), ("retention.ms", "7"), ("retention.bytes", "9")]);
        let include = wanted.keys().cloned().collect();
        let left_out = left_out_of_new_topic(&wanted, &include, Reasons::new(), &effective);
        assert!(
            left_out.iter().all(|config| config.reason == Reason::Ignored && config.blocks_first_record())
        );
        let message = explain_for_creation("orders", &left_out.iter().collect::<Vec<_>>());
        assert!(message.contains(" --config retention.bytes=9,retention.ms=7 "), "{message}");
        assert_eq!(
            left_out_of_new_topic(&wanted, &include, Reasons::new(), &Values::new()),
            [],
            "nothing was predicted"
        );
    }
}
