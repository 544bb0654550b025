//! Fails over to Apache Kafka behind a proxy that closes each connection with a Fetch.

use anyhow::{Result, ensure};
use broker::Profile;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::support::masking_proxy::MaskingProxy;
use tests::support::scenario::Scenario;
use tests::verify::stopped;

use super::roles::case::{Case, EAST, WEST};

#[test]
fn the_doctor_warns_and_a_failover_ends_at_the_right_offsets() {
    Scenario::share("dropped-fetches", |scenario| {
        let east = KafkaCluster::start(KafkaConfig::single(EAST, scenario.directory()))?;
        let west = KafkaCluster::start(KafkaConfig::single(WEST, scenario.directory()))?;
        let proxy = MaskingProxy::start(&west.bootstrap(), Profile::default(), None)?;
        let mut case = Case::start(scenario, "dr", &east.bootstrap(), &west.bootstrap())?;
        case.link(&east.bootstrap(), &proxy.bootstrap())?;
        let topics = [case.topic("unfenced")?, case.topic("fenced")?, case.topic("transactional")?];
        case.write_transactions(&topics[2])?;
        for topic in &topics {
            case.mirror(&["create", topic])?;
            case.check_exact(topic)?;
        }
        check_output(&case, "doctor --link dr", &["READY"])?;

        proxy.drop_fetches();
        check_output(&case, "doctor --link dr", &["UNCERTAIN", "serves no Fetch"])?;
        let said = ["to serve a Fetch", "were not compared"];
        check_output(&case, "mirror failover dr.unfenced --link dr --yes --wait=90s", &said)?;
        case.kill_and_restart()?;
        check_output(&case, "link failover dr --yes --wait=90s", &["were not compared"])?;
        for (topic, is_fenced) in topics.iter().zip([false, true, true]) {
            let status = case.check_stopped(topic)?;
            ensure!(stopped::is_fenced(&status) == is_fenced, "{status}");
            ensure!(status["stop_result"]["complete"] == false, "{status}");
        }
        case.node.sigterm()
    });
}

fn check_output(case: &Case, command: &str, phrases: &[&str]) -> Result<()> {
    let output = case.node.cli_output(&Vec::from_iter(command.split(' ')))?;
    let text = [output.stdout, output.stderr].concat();
    case.scenario.note(&format!("{command}\n{text}"));
    let unwrapped = Vec::from_iter(text.split_whitespace()).join(" ");
    ensure!(
        output.status.success() && phrases.iter().all(|phrase| unwrapped.contains(phrase)),
        "not {phrases:?}: {text}"
    );
    Ok(())
}
