//! Gives the company a third cluster, south, as another site of the hub west or as the end of a chain.

use anyhow::{Context, Result, anyhow};
use tests::kafka::client::{Batching, write_records};
use tests::support::scenario::Scenario;
use tests::verify::wire::RawReader;

use super::access::{self, Right, Rights};
use super::check::{poll, verdict};
use super::judge::{self, Occasion};
use super::names::{DESTINATION_GRANTS, NEW_USERS, Name, ORDERS, PARTNER, SOURCE_GRANTS};
use super::operator::{items, text};
use super::script::{Authorizer, Generator, Past, Step, Third};
use super::site::Site;
use super::{Company, SOUTH, WEST, clients, play_steps};

const PARTNER_GRANTS: [Name; 2] =
    ["ALLOW User:partner ALL CLUSTER LITERAL kafka-cluster", "ALLOW User:partner READ TOPIC LITERAL *"];
const PARTNER_TOPIC: Name = "parcels";
const PARTNER_MIRROR: Name = "south.parcels";
const PARTNER_RECORDS: u32 = 10;
const CHAIN_PATH: &str = "clusters/south/links/chain";

fn plain_past(scenario: &Scenario, third: Third) -> Past {
    Past {
        brokers: 1,
        authorizers: [Authorizer::Closed; 2],
        excludes_local_topics: true,
        wants_consistent_cuts: false,
        has_high_offsets: false,
        third: Some(third),
        ..Generator::new(scenario.seed()).past
    }
}

#[test]
fn a_hub_keeps_its_sites_apart_through_reversed_waves_and_a_drill() {
    Scenario::share("company", |scenario| {
        let steps = [
            Step::ReversedWave("pay."),
            Step::Drill { exports: true },
            Step::Check,
            Step::Promote { blocks_writes: false, reverses: false },
        ];
        play_steps(scenario, plain_past(scenario, Third::HubSite), &steps)
    });
}

#[test]
fn the_end_of_a_chain_has_the_origins_grants_and_counts_its_records() {
    Scenario::share("company", |scenario| {
        play_steps(scenario, plain_past(scenario, Third::ChainEnd), &[Step::Chain])
    });
}

impl Company {
    fn start_south(&mut self, grants: &[Name]) -> Result<Site> {
        let south = Site::start(&self.past, SOUTH, &self.directory)?;
        south.grant(grants)?;
        self.register(&south)?;
        Ok(south)
    }

    pub fn add_hub_site(&mut self) -> Result<()> {
        let south = self.start_south(&[&SOURCE_GRANTS[..], &PARTNER_GRANTS].concat())?;
        south.create_topic(PARTNER_TOPIC, 1)?;
        write_records(&south.bootstrap(), PARTNER_TOPIC, 0, PARTNER_RECORDS, Batching::Large)?;
        self.hub_site = Some(south);
        self.run("link create south-west --source south --destination west --all --config cluster.link.prefix=south.")
    }

    /// The partner may read its own mirror in the hub, and nothing else there.
    pub fn hub_findings(&self) -> Result<Vec<String>> {
        if self.hub_site.is_none() {
            return Ok(Vec::new());
        }
        let hub = &self.sites[WEST];
        let topics = Vec::from_iter(self.ledger.topics.keys().copied().chain([PARTNER_MIRROR]));
        let found = access::rights(hub, &[PARTNER], &topics)?;
        let granted = Rights::from([Right { user: PARTNER, operation: "READ", resource: PARTNER_MIRROR }]);
        let mut findings = Vec::from_iter(
            (&found ^ &granted).iter().map(|right| format!("the hub is wrong about the {right:?}")),
        );
        let end = RawReader::new(&hub.bootstrap())?.log_end(PARTNER_MIRROR, 0).ok();
        if end != Some(PARTNER_RECORDS.into()) {
            findings.push(format!("{PARTNER_MIRROR} ends at {end:?}"));
        }
        Ok(findings)
    }

    /// South is judged by what the clients have done in the active cluster, which its link never reads.
    pub fn fail_over_a_chain(&mut self) -> Result<()> {
        self.check()?;
        self.stop_shop()?;
        let south = self.start_south(&DESTINATION_GRANTS)?;
        NEW_USERS.iter().try_for_each(|user| south.add_user(user))?;
        let standby = self.standby().name;
        self.run(&format!("link create chain --source {standby} --destination south --all"))?;
        poll(|| {
            let protection = self.get(&format!("/kafka/v3/{CHAIN_PATH}"))?["protection"].take();
            if protection["level"] != "PROTECTED" {
                let risks = Vec::from_iter(items(&protection["risks"]).map(|risk| text(&risk["message"])));
                return Ok(Err(anyhow!("the chain is {} with {risks:?}", protection["level"])));
            }
            Ok(verdict(
                &judge::destination(&self.ledger, &clients::view(&south)?, Occasion::Check),
                &protection,
            ))
        })??;
        self.ledger.confirm();

        let first_plan = self.ask(&format!("link failover {} --dry-run", self.link()))?;
        self.set_paused(true)?;
        self.write(&[ORDERS])?;
        let plan = self.ask("link failover chain --dry-run")?;
        let result = self.operate_on(CHAIN_PATH, "link failover chain")?;
        let loss = result.pointer("/protection/loss/offsets").context("the result states no loss")?.as_u64();
        let mut findings =
            judge::destination(&self.ledger, &clients::view(&south)?, Occasion::Failover { loss });
        // Each hop's plan announces the differences that its own two clusters cause.
        let (before, after) = (self.rights(self.active())?, self.rights(&south)?);
        let unsaid_by_first = judge::access(&before, &after, &first_plan);
        findings.extend(
            judge::access(&before, &after, &plan)
                .into_iter()
                .filter(|finding| unsaid_by_first.contains(finding)),
        );
        self.conclude(findings, &plan, &result)?;
        self.start_shop()
    }
}
