//! A link promises no cut to an application whose input is on another link.
//!
//! The link `shared` mirrors `clicks`. Each application has a transactional link with its output and its group.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tests::kafka::client::{Batching, write_records};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::transactions::TransactionalProducer;
use tests::load::{PROFILES, create_topics};
use tests::lockstep::fleet::Fleet;
use tests::support::scenario::Scenario;
use tests::verify::wire::Marker;
use tests::wait_until;

use super::operator::{Operator, TRANSACTIONAL, has_risk};

/// A cut follows a transaction within a second, and the groups are checked every 5 s.
const NOTICED_WITHIN: Duration = Duration::from_secs(40);
const WITHOUT_OFFSET: &str = "GROUP_WITHOUT_OFFSET";
const READS_CLICKS: &str = "topic 'clicks', which link 'shared' mirrors";

struct Application {
    link: &'static str,
    group: &'static str,
    input: &'static str,
    /// A part of the reason why the link is not consistent.
    reason: Option<&'static str>,
    is_group_synced: bool,
}

/// This application has committed only before its link was created.
const IDLE: Application = Application {
    link: "idle",
    group: "idle",
    input: "clicks",
    reason: Some("on link 'shared'"),
    is_group_synced: false,
};

const ACTIVE: [Application; 5] = [
    Application {
        link: "lone",
        group: "lone",
        input: "clicks",
        reason: Some(READS_CLICKS),
        is_group_synced: false,
    },
    Application {
        link: "both",
        group: "both",
        input: "clicks",
        reason: Some(READS_CLICKS),
        is_group_synced: true,
    },
    // The link `first` syncs the group with which `second` reads its output.
    Application {
        link: "first",
        group: "first",
        input: "first-in",
        reason: Some("topic 'second-out', which link 'second' mirrors"),
        is_group_synced: true,
    },
    Application {
        link: "second",
        group: "first-reader",
        input: "first-out",
        reason: Some("topic 'first-out', which link 'first' mirrors"),
        is_group_synced: true,
    },
    Application { link: "whole", group: "whole", input: "whole-in", reason: None, is_group_synced: true },
];

fn applications() -> impl Iterator<Item = &'static Application> {
    ACTIVE.iter().chain([&IDLE])
}

impl Application {
    fn output(&self) -> String {
        format!("{}-out", self.link)
    }

    fn process(&self, bootstrap: &str, input: &str, outcome: Marker) -> Result<()> {
        let mut producer = TransactionalProducer::new(bootstrap, &self.output(), self.link, PROFILES[1])?;
        producer.begin()?;
        producer.write_text(&self.output(), "key", "result")?;
        producer.send_offset(self.group, input, 1)?;
        producer.end(outcome).map(drop)
    }

    fn check(&self, protection: &Value) -> Result<()> {
        let cut = &protection["cut"];
        let has_verdict = cut["consistent"] == self.reason.is_none()
            && self.reason.is_none_or(|reason| cut["reason"].to_string().contains(reason));
        let mut risks = protection["risks"].as_array().into_iter().flatten();
        let risk = risks.find(|risk| risk["kind"] == WITHOUT_OFFSET);
        let risk = json!(risk.map(|risk| [&risk["severity"], &risk["groups"], &risk["topics"]]));
        let expected =
            if self.is_group_synced { Value::Null } else { json!(["WARNING", [self.group], [self.input]]) };
        ensure!(
            has_verdict && risk == expected,
            "'{}' has the cut {cut} and the group risk {risk}",
            self.link
        );
        Ok(())
    }
}

/// Checks an assessment of every link, and reports all that are wrong.
fn check_all(assess: impl Fn(&str) -> Result<Value>) -> Result<()> {
    let results = applications().map(|application| application.check(&assess(application.link)?));
    let errors: Vec<_> = results.filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

/// A link that asks for cuts gets its new topics before a wider link, but has no whole cut while that link has an older one.
fn check_beside_wide_link(operator: &Operator, east: &str) -> Result<()> {
    let old = ["pay-old".to_owned()];
    let new = ["pay-new".to_owned()];
    let often = "--config metadata.max.age.ms=1000";
    create_topics(east, &old, 1, &[])?;
    operator.run(&format!("link create wide --source east --destination west --topics p* {often}"))?;
    operator.wait_active("wide", &old)?;
    operator.run("link create pay --source east --destination west --topics pay* --groups pay* --config failover.consistency=transactional")?;
    create_topics(east, &new, 1, &[])?;
    operator.wait_active("pay", &new)?;
    let mut producer = TransactionalProducer::new(east, &new[0], "pay", PROFILES[1])?;
    producer.begin()?;
    producer.write_text(&new[0], "key", "result")?;
    producer.end(Marker::Commit)?;
    wait_until("the older topic spoils the cut", NOTICED_WITHIN, || {
        let protection = operator.protection("pay")?;
        let reason = "the link selects topic 'pay-old', which link 'wide' mirrors";
        ensure!(
            protection["cut"]["reason"] == reason && !has_risk(&protection, "TOPIC_NOT_MIRRORED"),
            "{protection:#}"
        );
        Ok(())
    })?;
    operator.run("mirror delete pay-old --link wide --delete-topic --yes")?;
    operator.wait_active("pay", &old)?;
    operator.wait_cut_since("pay", Instant::now())?;
    let protection = operator.protection("wide")?;
    ensure!(!has_risk(&protection, "TOPIC_NOT_MIRRORED"), "{protection:#}");
    Ok(())
}

#[test]
fn an_offset_outside_the_cut_makes_the_link_not_consistent() {
    Scenario::share("shared-input", |scenario| {
        let parent = scenario.directory();
        let operator = Operator { fleet: Fleet::bootstrap(parent, 1, false)? };
        let start = |name| {
            let cluster = KafkaCluster::start(KafkaConfig::single(name, parent))?;
            operator.run(&format!("cluster create {name} --bootstrap-server {}", cluster.bootstrap()))?;
            anyhow::Ok(cluster)
        };
        let mut source = start("east")?;
        let _destination = start("west")?;
        let east = source.bootstrap();
        let mut topics: Vec<_> = applications().map(Application::output).collect();
        topics.extend(["clicks", "first-in", "whole-in"].map(String::from));
        create_topics(&east, &topics, 1, &[])?;
        for topic in &topics {
            write_records(&east, topic, 0, 2, Batching::Large)?;
        }
        IDLE.process(&east, IDLE.input, Marker::Commit)?;
        operator.run("link create shared --source east --destination west --topics clicks --groups both")?;
        applications().try_for_each(|application| operator.create_link(application.link, TRANSACTIONAL))?;
        for application in &ACTIVE {
            operator.wait_active(application.link, &[application.output()])?;
        }
        scenario.note("the links run");

        for application in &ACTIVE {
            // An aborted transaction commits no offset, so it must not count.
            application.process(&east, "idle-out", Marker::Abort)?;
            application.process(&east, application.input, Marker::Commit)?;
        }
        operator.wait_cut_since("whole", Instant::now())?;
        // A link looks at the transactions of others only while it has a cut of its own.
        wait_until("'first' has a cut", NOTICED_WITHIN, || {
            let cut = operator.protection("first")?["cut"].take();
            ensure!(cut["age_ms"].is_number(), "{cut}");
            Ok(())
        })?;
        ACTIVE[3].process(&east, ACTIVE[3].input, Marker::Commit)?;
        wait_until("the links have their verdicts", NOTICED_WITHIN, || {
            check_all(|link| operator.protection(link))
        })?;
        check_all(|link| {
            let output = operator.fleet.any()?.cli_output(&["doctor", "--link", link, "-o", "json"])?;
            Ok(serde_json::from_str::<Value>(&output.stdout)?["protection"].take())
        })?;
        scenario.note("the assessments and doctor agree");

        for (groups, is_at_risk) in [("both,idle", false), ("both", true)] {
            operator.run(&format!("link update shared --groups {groups}"))?;
            wait_until(&format!("the risk follows the groups {groups}"), NOTICED_WITHIN, || {
                let protection = operator.protection(IDLE.link)?;
                ensure!(has_risk(&protection, WITHOUT_OFFSET) == is_at_risk, "{protection:#}");
                ensure!(protection["cut"]["consistent"] != is_at_risk, "{protection:#}");
                Ok(())
            })?;
        }

        check_beside_wide_link(&operator, &east)?;

        source.kill(1)?;
        for link in ["shared"].into_iter().chain(applications().map(|application| application.link)) {
            operator.run(&format!("link failover {link} --yes --wait=false"))?;
        }
        check_all(|link| operator.wait_done(link))
    });
}
