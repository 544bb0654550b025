//! Moves a link in three waves under random faults. Two groups follow the first wave late, and one of them has
//! committed at the destination meanwhile.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::applications::blocked_topics;
use super::script::{AFTER_QUIET_MS, AT_ONCE_MS, AWAY, HOME, Script, check_outcome};
use crate::env::clusters::Side;
use crate::model::expected_failures::Excuse;
use crate::model::requests::ApiRequest;
use crate::scenarios::scripted::stage::WATCH_TIME;
use crate::scenarios::scripted::steps::{FORWARD, eventually};
use crate::workload::offset_commit::commit;

pub const SEEDS: Range<u64> = 23_000_000_000..24_000_000_000;
const FIRST: &str = "shop";
const SECOND: &str = "stock";
/// This topic is created after the first wave.
const THIRD: &str = "mail";
const LATE_GROUP: &str = "late";
const MOVED_GROUP: &str = "moved";
const OWN_OFFSET: i64 = 1;
const LAST_OFFSET: i64 = 2;
/// After this time the catalog has a resting offset, and CT-3 allows no change to be in flight.
const SETTLE_TIME: Duration = Duration::from_secs(30);

pub fn seed_of(run: u64) -> u64 {
    SEEDS.start + run % (SEEDS.end - SEEDS.start)
}

impl Script<'_> {
    pub(super) async fn move_in_waves(&mut self) -> Result<()> {
        for topic in [FIRST, SECOND] {
            self.applications.create_topic(HOME, topic, 2).await?;
        }
        for _ in 0..LAST_OFFSET {
            self.applications.work(HOME).await?;
        }
        for group in [LATE_GROUP, MOVED_GROUP] {
            commit_in_first(HOME, group, 0).await?;
        }
        self.wait_in_step(FORWARD, HOME).await?;
        sleep(SETTLE_TIME).await;
        if self.rng.percent(40) {
            self.cancel_wave().await.context("cancel a wave")?;
        }
        self.wave(FIRST, false).await.context("the first wave")?;
        let blocked = blocked_topics(self.stage, HOME);
        ensure!(blocked == BTreeSet::from([FIRST.to_owned()]), "the wave has blocked {blocked:?}");
        self.applications.create_topic(HOME, THIRD, 1).await?;
        self.follow_late().await.context("the late groups")?;
        let reverses = self.rng.percent(50);
        self.wave(SECOND, reverses).await.context("the second wave")?;
        self.wave(THIRD, false).await.context("the third wave")?;
        let started = self.start_promotion(json!({})).await?;
        ensure!(started["operation"]["wave"].is_null(), "a wave counts as the whole link: {started}");
        self.stage.wait_ended(FORWARD, &started, "DONE").await?;
        self.applications.check(AWAY, true)
    }

    async fn start_promotion(&self, body: Value) -> Result<Value> {
        self.stage.start_operation(FORWARD, "promote", Some(body)).await
    }

    async fn cancel_wave(&mut self) -> Result<()> {
        self.start_promotion(json!({"topics": [SECOND], "block_writes": true})).await?;
        let started = self.start_promotion(json!({"cancel": true})).await?;
        self.schedule_faults(0..=200);
        self.stage.wait_ended(FORWARD, &started, "CANCELLED").await?;
        self.wait_in_step(FORWARD, HOME).await
    }

    async fn wave(&mut self, topic: &str, reverses: bool) -> Result<()> {
        self.applications.write(HOME, topic).await?;
        let started = self
            .start_promotion(json!({"topics": [topic], "block_writes": true, "reverse": reverses}))
            .await?;
        let within = if self.rng.percent(30) { AT_ONCE_MS } else { AFTER_QUIET_MS };
        self.schedule_faults(within);
        let row = self.stage.wait_ended(FORWARD, &started, "DONE").await?;
        check_outcome(&row, if reverses { "REVERSED" } else { "STOPPED" }, [topic.to_owned()].into())?;
        self.applications.write(AWAY, topic).await
    }

    async fn follow_late(&self) -> Result<()> {
        commit_in_first(AWAY, MOVED_GROUP, OWN_OFFSET).await?;
        sleep(SETTLE_TIME).await;
        for (group, expected) in [(LATE_GROUP, LAST_OFFSET), (MOVED_GROUP, OWN_OFFSET)] {
            commit_in_first(HOME, group, LAST_OFFSET).await?;
            sleep(WATCH_TIME).await;
            self.stage.excuse(Excuse::LateGroup(group.to_owned()));
            let target = format!("/lockstep/v1/{FORWARD}/consumer-offsets:sync-late");
            let request = ApiRequest::post(target, json!({"consumer_group_id": group}));
            let result =
                eventually("the late group is synced", async || self.stage.call(request.clone()).await)
                    .await?;
            // CT-3 judges the commit before the script does.
            sleep(WATCH_TIME).await;
            let found = self
                .stage
                .destination
                .with(|state| Some(state.groups.get(group)?.offsets.get(FIRST, 0)?.offset));
            ensure!(found == Some(expected), "{group} is at {found:?}, not at {expected}: {result}");
        }
        Ok(())
    }
}

async fn commit_in_first(side: Side, group: &'static str, offset: i64) -> Result<()> {
    let key = (FIRST.to_owned(), 0);
    eventually("a commit is acknowledged", async || commit(side, group, &key, offset).await).await
}
