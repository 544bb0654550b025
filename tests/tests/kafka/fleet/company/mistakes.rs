//! Lets an owner empty topics by mistake, and the operator rescue them. The ledger learns nothing of the mistakes, so the
//! judge expects every record and every position back.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use tests::kafka::client::delete_records;
use tests::support::scenario::Scenario;
use tests::wait_until;

use super::clients;
use super::names::{ARCHIVE, DESTINATION_GRANTS, HEARTBEATS, Name, ORDERS, WRITE_BLOCK_GRANT, is_compacted};
use super::operator::items;
use super::script::{Authorizer, Generator, Outage, Past, Step};
use super::{Company, FIRST_NODE, LIMIT, play_steps};

/// The manual says that a rescued group can repeat the work of this time.
const POSITIONS_AGE: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mistake {
    DeleteRecords,
    Recreation,
    ShortRetention,
    Deletion,
    /// A compacted topic gets the policy `delete`.
    OtherPolicy,
}

#[test]
fn rescued_topics_survive_a_failover() {
    Scenario::share("company", |scenario| {
        let past = Past {
            brokers: 1,
            authorizers: [Authorizer::Closed; 2],
            wants_consistent_cuts: false,
            has_high_offsets: false,
            third: None,
            topics: vec!["jobs", "shop.refunds", "pay.outbox"],
            ..Generator::new(scenario.seed()).past
        };
        let steps = [Step::Work, Step::Mistakes, Step::Work, Step::Check, Step::Failover(Outage::None)];
        play_steps(scenario, past, &steps)
    });
}

impl Company {
    pub fn make_and_undo_mistakes(&mut self) -> Result<()> {
        use Mistake::{DeleteRecords, Deletion, OtherPolicy, Recreation, ShortRetention};
        self.active().grant(&DESTINATION_GRANTS)?;
        self.active().grant(&[WRITE_BLOCK_GRANT])?;
        // A mirror with fillers cannot be rescued yet.
        let mirrors = format!("/kafka/v3/{}/mirrors", self.link_path());
        wait_until("no mirror holds fillers", LIMIT, || {
            let listed = self.get(&mirrors)?;
            ensure!(items(&listed["data"]).all(|row| row["mirror_status"] != "PENDING_SYNCHRONIZE"));
            Ok(())
        })?;
        self.check()?;
        thread::sleep(POSITIONS_AGE);
        let is_plain = |topic: &Name| {
            ![ORDERS, ARCHIVE, HEARTBEATS].contains(topic)
                && !is_compacted(topic)
                && self.ledger.topics[topic].partitions.iter().all(|log| log.kept().next().is_some())
        };
        let topics = self.ledger.topics.keys().copied().filter(is_plain);
        let mut mistakes = Vec::from_iter(topics.zip([DeleteRecords, Recreation, ShortRetention, Deletion]));
        let table = self.ledger.topics.keys().copied().find(|topic| is_compacted(topic));
        mistakes.extend(table.map(|table| (table, OtherPolicy)));
        if mistakes.is_empty() {
            return Ok(());
        }
        for &(topic, mistake) in &mistakes {
            eprintln!("    {mistake:?} in {topic}");
            self.make(topic, mistake)?;
        }
        let route = format!("/lockstep/v1/{}/rescue", self.link_path());
        let command = format!("link rescue {}", self.link());
        wait_until("every mistake is noticed", LIMIT, || {
            let listed = self.ask(&command)?;
            let is_listed =
                |topic: Name| items(&listed["topics"]).any(|row| row["source_topic_name"] == topic);
            ensure!(mistakes.iter().all(|(topic, _)| is_listed(topic)), "{listed:#}");
            Ok(())
        })?;
        for (topic, mistake) in &mistakes {
            match mistake {
                ShortRetention => self.configure(topic, "retention.ms=-1")?,
                OtherPolicy => self.configure(topic, "cleanup.policy=compact")?,
                DeleteRecords | Deletion | Recreation => {}
            }
        }
        let names = Vec::from_iter(mistakes.iter().map(|(topic, _)| *topic)).join(",");
        self.run(&format!("{command} --topics {names} --yes --wait=false"))?;
        thread::sleep(Duration::from_millis(self.next_serial() % 8 * 500));
        self.ledger.has_lost_node = true;
        self.fleet.kill(FIRST_NODE)?;
        wait_until("the rescue has ended", LIMIT * 2, || {
            let shown = self.get(&route)?;
            ensure!(shown["state"] != "RUNNING", "{shown:#}");
            Ok(())
        })?;
        let shown = self.get(&route)?;
        ensure!(shown["state"] == "DONE", "{shown:#}");
        Ok(())
    }

    fn make(&self, topic: Name, mistake: Mistake) -> Result<()> {
        let site = self.active();
        let ends = Vec::from_iter((0..).zip(clients::view(site)?[topic].iter().map(|log| log.end)));
        match mistake {
            Mistake::DeleteRecords => delete_records(&site.bootstrap(), topic, &ends),
            Mistake::Deletion => site.delete_topic(topic),
            Mistake::Recreation => site.delete_topic(topic).and_then(|()| site.create_topic(topic, 1)),
            Mistake::OtherPolicy => self.configure(topic, "cleanup.policy=delete"),
            Mistake::ShortRetention => {
                self.configure(topic, "retention.ms=1000")?;
                wait_until("the retention has emptied the topic", LIMIT, || {
                    ensure!(clients::view(site)?[topic].iter().all(|log| log.records.is_empty()));
                    Ok(())
                })
            }
        }
    }
}
