//! Plays each mistake with a crash at every step of its notice and its rescue, and judges the result by the clusters alone.

use super::*;

/// The limit for the commands of one history. It only ends a history that would never finish.
const STEPS_MAX: usize = 60;

impl Standby {
    /// Waits until `has_ended`, and crashes once the catalog has applied that many commands. Returns true if it has crashed.
    async fn crash_at(&mut self, step: usize, has_ended: impl Fn(&catalog::Link) -> bool) -> bool {
        let (began, first, mut has_crashed) = (Instant::now(), self.api.catalog().index, false);
        let mut watch = self.api.consensus.watch();
        loop {
            let applied = watch.borrow_and_update().clone();
            let link = applied.catalog.link_on("west", "east-west").expect("the link");
            if has_ended(link) {
                return has_crashed;
            }
            assert!(
                began.elapsed() < Duration::from_secs(120),
                "step {step}: {:#}",
                self.get(RESCUE).await.body
            );
            if !has_crashed && applied.index >= first + step as u64 {
                self.crash().await;
                has_crashed = true;
            }
            let _ = tokio::time::timeout(Duration::from_secs(1), watch.changed()).await;
        }
    }
}

/// Within the delay, the source gets every mirrored record back, and no group skips one.
async fn is_rescued_despite_crash(mistake: Mistake, step: usize) -> bool {
    let mut standby = Standby::start(true).await;
    let (before, id) = (records(standby.west()), standby.west().topic_id(TOPIC));
    standby.make(mistake).await;
    let is_noticed = |link: &catalog::Link| {
        link.mirror_or_copy(TOPIC).is_some_and(|mirror| match mistake {
            Mistake::ShortRetention | Mistake::DeleteRecords => !mirror.delayed.purges.is_empty(),
            _ => link.deletion_deadline_ms(mirror).is_some(),
        })
    };
    let has_crashed_early = standby.crash_at(step, is_noticed).await;
    standby.put_configs_back();
    standby.begin(json!({"topics": ["*"], "discard": true})).await;
    let has_crashed = standby.crash_at(step, |link| link.running_rescue().is_none()).await;

    let context = format!("{mistake:?} with a crash at step {step}: {:#}", standby.get(RESCUE).await.body);
    assert_eq!(records(standby.east()), before, "{context}");
    assert_eq!(positions(standby.east()), [Some(READ); 2], "{context}");
    assert_eq!((standby.catalog().links.len(), denies(standby.east())), (1, Vec::new()), "{context}");
    standby.east().write_until(TOPIC, 0, RECORDS + 1);
    let began = Instant::now();
    let has_followed =
        || records(standby.west()) == records(standby.east()) && positions(standby.west()) == [Some(READ); 2];
    while !has_followed() && began.elapsed() < NOTICED_WITHIN * 4 {
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(
        (records(standby.west()), standby.west().topic_id(TOPIC)),
        (records(standby.east()), id),
        "{context}"
    );
    assert_eq!(positions(standby.west()), [Some(READ); 2], "{context}");
    has_crashed || has_crashed_early
}

async fn crash_at_every_step(mistake: Mistake) {
    for step in 0..STEPS_MAX {
        if !is_rescued_despite_crash(mistake, step).await {
            return assert!(step > 5, "a rescue has more than {step} steps");
        }
    }
    panic!("the rescue has no last step");
}

#[tokio::test(start_paused = true)]
async fn a_short_retention_is_rescued_whenever_the_node_crashes() {
    crash_at_every_step(Mistake::ShortRetention).await;
}

#[tokio::test(start_paused = true)]
async fn a_compaction_is_rescued_whenever_the_node_crashes() {
    crash_at_every_step(Mistake::Compaction).await;
}

#[tokio::test(start_paused = true)]
async fn deleted_records_are_rescued_whenever_the_node_crashes() {
    crash_at_every_step(Mistake::DeleteRecords).await;
}

#[tokio::test(start_paused = true)]
async fn a_deleted_topic_is_rescued_whenever_the_node_crashes() {
    crash_at_every_step(Mistake::Deletion).await;
}

#[tokio::test(start_paused = true)]
async fn a_recreated_topic_is_rescued_whenever_the_node_crashes() {
    crash_at_every_step(Mistake::Recreation).await;
}

/// After the delay, the standby keeps nothing that the change deletes, and a restart begins no delay again.
#[tokio::test(start_paused = true)]
async fn every_deletion_follows_after_the_delay_despite_crashes() {
    for mistake in MISTAKES.into_iter().filter(|mistake| *mistake != Mistake::Deletion) {
        let mut standby = Standby::with_short_delay().await;
        commit(standby.east(), RECORDS);
        sleep(NOTICED_WITHIN).await;
        let before = records(standby.west());
        standby.make(mistake).await;
        for _ in 0..2 {
            standby.crash().await;
            sleep(DELAY / 4).await;
            assert_eq!(records(standby.west()), before, "{mistake:?}");
        }
        standby.crash().await;
        sleep(DELAY / 2 + NOTICED_WITHIN * 2).await;
        assert_eq!(records(standby.west()), records(standby.east()), "{mistake:?}");
        for key in ["retention.ms", "cleanup.policy"] {
            assert_eq!(config(standby.west(), key), config(standby.east(), key), "{mistake:?}");
        }
    }
}
