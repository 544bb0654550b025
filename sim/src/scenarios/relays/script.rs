//! The scripted run with a relay. It asks for what must be refused, and then takes the relay through each kind of
//! outage while it watches the API.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use crate::env::clusters::{ClusterSpec, DESTINATION, SOURCE};
use crate::env::relays;
use crate::faults::plan::FaultKind;
use crate::faults::relay::{Processes, RelayFault};
use crate::model::requests::{self, ApiRequest};
use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::stage::{Effect, STEP_TIMEOUT, Stage, mirror_name, wait_until};
use crate::scenarios::scripted::{NODES_MAX, TOPIC};

/// Producers write and faults may last for this long, which covers the whole script.
const BUSY: Duration = Duration::from_secs(120);
/// Longer than the silence after which RL-4 applies.
const OUTAGE: Duration = Duration::from_secs(30);
const QUERY_INTERVAL: Duration = Duration::from_secs(1);
/// A mirror continues within this time while one of two processes is lost.
const TAKEOVER_MAX: Duration = Duration::from_secs(12);

/// A cluster whose brokers the relay could reach, but does not allow.
const NOT_ALLOWED: ClusterSpec = ClusterSpec { name: "east", ..DESTINATION };

pub fn configure(options: &mut SimOptions) {
    options.nodes = NODES_MAX;
    options.relay_processes = relays::HOSTS.len();
    options.busy = BUSY;
}

pub async fn run(stage: &Stage) -> Result<()> {
    stage.start_mirror(TOPIC).await?;
    check_allow_list(stage).await?;
    check_no_link_onto_source(stage).await?;

    // The first token is revoked while it carries records.
    inject(stage, RelayFault::Replace);
    sleep(TAKEOVER_MAX).await;
    wait_for_new_records(stage, STEP_TIMEOUT).await?;

    inject(stage, RelayFault::freeze(Processes::One(0), TAKEOVER_MAX));
    wait_for_new_records(stage, TAKEOVER_MAX).await?;

    check_outage(stage, RelayFault::freeze(Processes::All, OUTAGE)).await?;
    check_outage(stage, RelayFault::Kill { processes: Processes::All, down_for: OUTAGE }).await
}

fn inject(stage: &Stage, fault: RelayFault) {
    stage.cause(Effect::Fault(FaultKind::Relay(fault)));
}

fn is_refused((status, body): &(u16, Value), reason: &str) -> bool {
    *status >= 400 && body["message"].as_str().is_some_and(|message| message.contains(reason))
}

async fn check_allow_list(stage: &Stage) -> Result<()> {
    let configs = BTreeMap::from([(relays::CONFIG_KEY.to_owned(), relays::NAME.to_owned())]);
    let response = stage.send(ApiRequest::create_cluster(&NOT_ALLOWED, &configs, true)).await?;
    ensure!(is_refused(&response, "--allow"), "a cluster outside the allow list got {response:?}");
    Ok(())
}

/// Asks for a link onto the source, and for a mirror on that link. RL-1 sees the mirror's writes if both are accepted.
async fn check_no_link_onto_source(stage: &Stage) -> Result<()> {
    let link = stage.send(ApiRequest::create_link(&DESTINATION, &SOURCE, &BTreeMap::new(), false)).await?;
    let target = format!("/kafka/v3/clusters/{0}/links/{1}-{0}/mirrors", SOURCE.name, DESTINATION.name);
    let mirror =
        stage.send(ApiRequest::post(target, json!({"source_topic_name": mirror_name(TOPIC)}))).await?;
    ensure!(
        is_refused(&link, relays::NAME) && mirror.0 == 404,
        "a link onto the source got {link:?}, and its mirror got {mirror:?}"
    );
    Ok(())
}

/// Waits until the mirror has a record that the source does not have yet.
async fn wait_for_new_records(stage: &Stage, limit: Duration) -> Result<()> {
    let end = stage.source.with(|state| state.partition(TOPIC, 0).map(|partition| partition.log.end()));
    let has_more = || stage.read_partition(TOPIC, 0, |partition| partition.log.end()) > end;
    wait_until("new records in the mirror", limit, has_more).await
}

/// Checks that the API shows an outage with the relay's name, and that mirroring resumes by itself.
async fn check_outage(stage: &Stage, fault: RelayFault) -> Result<()> {
    let end = Instant::now() + OUTAGE;
    inject(stage, fault);
    wait_for_status(stage, "SOURCE_UNAVAILABLE", end).await?;
    let target = format!("/kafka/v3/clusters/{1}/links/{0}-{1}", SOURCE.name, DESTINATION.name);
    let (_, link) = stage.send(ApiRequest::get(target)).await?;
    let names_relay = link["link_error_message"].as_str().is_some_and(|text| text.contains(relays::NAME));
    ensure!(names_relay, "the link's error does not name the relay: {link}");
    sleep_until(end).await;
    wait_for_new_records(stage, STEP_TIMEOUT).await?;
    wait_for_status(stage, "ACTIVE", Instant::now() + STEP_TIMEOUT).await
}

async fn wait_for_status(stage: &Stage, status: &str, deadline: Instant) -> Result<()> {
    loop {
        let (_, mirrors) = stage.send(ApiRequest::get(requests::MIRRORS)).await?;
        if mirrors["data"][0]["mirror_status"] == status {
            tracing::info!("script: saw the mirror {status}");
            return Ok(());
        }
        if Instant::now() >= deadline {
            bail!("the mirror did not become {status}: {mirrors}");
        }
        sleep(QUERY_INTERVAL).await;
    }
}
