//! Mirrors from Apache Kafka to the cluster under test. Each topic must be exact, or be refused with the name of the
//! capability that it needs.

use anyhow::{Result, ensure};
use broker::Profile;
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{delete_records, own_topic_configs};
use tests::support::masking_proxy::MaskingProxy;
use tests::verify::wire::RawReader;
use tests::verify::{compare, stopped};

use super::case::{Case, RECORDS, WEST, check_refusal};

/// Without one of these, no link to the cluster can be created.
const REQUIRED: [&str; 3] = ["describe_configs", "create_topics", "idempotent_writes"];
/// Without one of these, a stop waits instead of fencing. Lockstep names the first that is missing.
const GUARDS: [&str; 3] = ["transactions", "producer_state", "log_end_offsets"];
/// Each missing capability of this list adds one weaker guarantee.
const WEAKENING: [&str; 5] =
    ["markers", "any_first_sequence", "delete_records", "alter_configs", "topic_ids"];

/// Lockstep reaches the destination at `address`, and must find that it lacks exactly the capabilities in `missing`.
pub fn check(mut case: Case, address: &str, missing: &[&str]) -> Result<()> {
    let first_missing = |names: &[&'static str]| names.iter().copied().find(|name| missing.contains(name));
    let source = MaskingProxy::start(&case.source, Profile::default(), None)?;
    let linked = case.link(&source.bootstrap(), address);
    if let Some(required) = first_missing(&REQUIRED) {
        check_refusal(linked, required)?;
        return case.check_missing(WEST, missing).map(drop);
    }
    linked?;

    let missing_guard = first_missing(&GUARDS);
    let (plain, failed_over, killed) =
        (case.topic("plain")?, case.topic("failed-over")?, case.topic("killed")?);
    let topics = [&*plain, &*failed_over, &*killed];
    topics.iter().try_for_each(|topic| case.mirror(&["create", topic]).map(drop))?;
    topics.iter().try_for_each(|topic| case.check_exact(topic))?;
    let transactional = check_gaps(&case, first_missing(&["markers"]).or(missing_guard))?;
    check_prefix(&case, first_missing(&["delete_records"]))?;
    case.check_offset_sync(&plain)?;
    let alters_configs = !missing.contains(&"alter_configs");
    if alters_configs {
        check_config_sync(&case, &plain)?;
    }

    case.kill_under_load(&plain)?;
    topics.iter().try_for_each(|topic| case.write(topic))?;
    topics.iter().try_for_each(|topic| case.check_exact(topic))?;
    let weaker = WEAKENING.into_iter().filter(|name| missing.contains(name)).chain(missing_guard);
    case.check_weaker_guarantees(&plain, "destination", &weaker.collect::<Vec<_>>())?;
    case.promote(&[&plain, &transactional], alters_configs)?;

    source.close();
    case.mirror(&["failover", &failed_over, "--yes"])?;
    case.check_stopped(&failed_over)?;
    check_failover_after_kill(&mut case, &killed, missing_guard.is_none())?;
    case.check_missing(WEST, missing)?;
    case.scenario.note(&format!("{} is a destination", case.name));
    case.node.sigterm()
}

/// Mirrors a topic with transactions, and returns its name. `obstacle` is the capability that rules out markers.
fn check_gaps(case: &Case, obstacle: Option<&str>) -> Result<String> {
    let topic = case.topic("transactional")?;
    case.write_transactions(&topic)?;
    if let Some(capability) = obstacle {
        check_refused(case, &topic, capability)?;
        case.node.cli(&["link", "update", case.name, "--config", "gap.fill=record"])?;
    }
    case.mirror(&["create", &topic])?;
    match obstacle {
        Some(_) => case.check_filled_with_records(&topic)?,
        None => case.check_exact(&topic)?,
    }
    Ok(topic)
}

/// Mirrors a topic that does not start at offset 0.
fn check_prefix(case: &Case, obstacle: Option<&str>) -> Result<()> {
    let topic = case.topic("trimmed")?;
    delete_records(&case.source, &topic, &[(0, i64::from(RECORDS / 2))])?;
    if let Some(capability) = obstacle {
        return check_refused(case, &topic, capability);
    }
    case.mirror(&["create", &topic])?;
    let (source, mirror) = case.caught_up(&topic)?;
    compare::records(&source, &mirror).map(drop)
}

fn check_refused(case: &Case, topic: &str, capability: &str) -> Result<()> {
    check_refusal(case.mirror(&["create", topic, "--dry-run"]), capability)?;
    check_refusal(case.mirror(&["create", topic]), capability)?;
    ensure!(RawReader::new(&case.destination)?.ends_if_exists(topic)?.is_none(), "{topic} was created");
    Ok(())
}

/// AlterConfigs replaces all configs of a topic, so this also checks that the other configs stay.
fn check_config_sync(case: &Case, topic: &str) -> Result<()> {
    let (key, value) = ("retention.ms", "1209600000");
    let mut expected = own_topic_configs(&case.destination, topic)?;
    expected.insert(key.to_owned(), value.to_owned());
    set_topic_config(&case.source, topic, key, value)?;
    case.wait(topic, "the changed config", || Ok(own_topic_configs(&case.destination, topic)? == expected))
}

/// The killed process cannot confirm that it has stopped writing, so the stop needs a fence or a wait.
fn check_failover_after_kill(case: &mut Case, topic: &str, can_fence: bool) -> Result<()> {
    case.kill_and_restart()?;
    case.mirror(&["failover", topic, "--yes"])?;
    let status = case.check_stopped(topic)?;
    let has_waited = status.to_string().contains("waited");
    ensure!(has_waited != can_fence, "a stop must wait exactly if it cannot fence: {status}");
    ensure!(has_waited || stopped::is_fenced(&status), "nothing has kept the former owner out: {status}");
    Ok(())
}
