//! Tests the cuts of a transactional link with slow trims, config rules and open transactions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use broker::{ApiKey, Caller, Fault, Marker, Profile};
use catalog::cuts::{CutStep, Verdict};
use catalog::{Action, Link};
use data_path::clusters::capabilities::prepare_destination;
use data_path::config::topic::HELD;
use kafka::record::batch;
use kafka::{Client, ClientConfig};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse, FetchRequest};
use test_client::batch::{BatchIdentity, Record, TRANSACTIONAL, write_with};
use tokio::time::sleep;

use crate::SECOND;
use crate::budgets::revert;
use crate::clusters::{Clusters, TOPIC, append, mirror};
use crate::fake_consensus::{FakeCatalogPort, FakeConsensus};
use crate::world::{TestFleet, node};

async fn start(partitions: u32, profile: Profile) -> TestFleet {
    let clusters = Clusters::new(partitions, SECOND / 1_000);
    let world = TestFleet { consensus: FakeConsensus::new([node(1)].into_iter()), clusters };
    world.consensus.clock.get_or_init(|| world.clocks().wall);
    world.east.with(|state| state.keep_coordinator_logs());
    world.west.set_profile(profile);
    world.admit_nodes(1);
    for mut command in world.commands() {
        if let Action::CreateLink(link) = &mut command {
            link.configs.insert(Link::CONSISTENCY_KEY.into(), Link::TRANSACTIONAL.into());
        }
        if let Action::CreateMirror(mirror) = &mut command {
            mirror.configs.extend(HELD.map(|(key, value)| (key.to_owned(), value.to_owned())));
        }
        world.consensus.apply(command).expect("accepted");
    }
    let configs = BTreeMap::from([("bootstrap.servers".to_owned(), "west:9091".to_owned())]);
    let client = Client::new(ClientConfig::from_configs(&configs).expect("valid"), world.dial());
    let port = FakeCatalogPort { group: world.consensus.clone(), node: node(1) };
    prepare_destination(&client, &port, &link(&world), world.clocks().wall.now_ms()).await.expect("prepared");
    stage_all(&world.consensus);
    world.run_node(1, world.dial()).await;
    world
}

/// Puts the link's mirrors into its cut, as their first transactions would.
pub fn stage_all(consensus: &FakeConsensus) {
    let link = consensus.catalog().links[&mirror().link].clone();
    let step = CutStep::Enlist(link.mirrors.keys().cloned().collect());
    consensus
        .apply(Action::AdvanceCuts { link: link.id.clone(), term: link.cuts.term, step })
        .expect("accepted");
}

fn link(world: &TestFleet) -> Arc<Link> {
    world.consensus.catalog().links[&mirror().link].clone()
}

async fn wait_for_cut(world: &TestFleet) {
    for _ in 0..90 {
        if link(world).has_cut() {
            return;
        }
        sleep(SECOND).await;
    }
    panic!("the link has no cut: {:?}", link(world));
}

async fn land(world: &TestFleet) {
    world.consensus.apply(Action::LandOnCut { link: mirror().link }).expect("accepted");
    world.until("the landing", 100 * SECOND, || !link(world).is_landing()).await;
    let verdict = link(world).mirrors[TOPIC].cut.verdict.clone();
    assert!(matches!(verdict, Some(Verdict::Consistent { .. })), "{verdict:?}");
}

fn set_configs(world: &TestFleet, configs: BTreeMap<String, String>) {
    let action =
        Action::AlterLinkConfigs { link: mirror().link, expected: link(world).own_configs(), configs };
    world.consensus.apply(action).expect("accepted");
}

fn limit_staging_to_1_mib(world: &TestFleet) {
    let mut configs = link(world).configs.clone();
    configs.insert("failover.staging.max.bytes".into(), "1048576".into());
    set_configs(world, configs);
}

fn begin_term(world: &TestFleet) {
    let action =
        Action::AdvanceCuts { link: mirror().link, term: link(world).cuts.term, step: CutStep::Begin };
    world.consensus.apply(action).expect("accepted");
}

/// Writes one record of a transaction to partition 0.
fn open_transaction(world: &TestFleet, producer_id: i64) {
    write_in_transaction(world, producer_id, 0);
}

fn write_in_transaction(world: &TestFleet, producer_id: i64, base_sequence: i32) {
    let now_ms = world.east.with(|state| state.now_ms());
    let identity = BatchIdentity { producer_id, producer_epoch: 0, base_sequence };
    append(&world.east, 0, &write_with(TRANSACTIONAL, &[Record::new(now_ms, "open")], identity), now_ms);
}

/// The marker has the next epoch, as with transaction version 2.
fn abort(world: &TestFleet, producer_id: i64) {
    world.east.with(|state| {
        let now_ms = state.now_ms();
        let rules = state.topic(TOPIC).expect("a topic").configs.rules();
        let log = &mut state.partition_mut(TOPIC, 0).expect("a partition").log;
        let marker = Marker { producer_id, producer_epoch: 1, commit: false, coordinator_epoch: 0 };
        let end = log.end();
        log.append_marker(marker, &rules, 0, now_ms, end).expect("appended");
    });
}

/// Returns the offsets of the records in the mirror's partition 0.
fn mirrored(world: &TestFleet) -> Vec<i64> {
    world.west.with(|state| {
        let log = &state.partition(TOPIC, 0).expect("a partition").log;
        let headers = log.batches().flat_map(|stored| batch::all(&stored.bytes)).map(|batch| batch.header);
        let visible = headers.filter(|header| !header.is_control());
        visible.flat_map(|header| header.base_offset..header.next_offset()).collect()
    })
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn trims_share_their_requests_and_a_slow_one_ends_no_term() {
    const PARTITIONS: u32 = 30;
    let world = start(PARTITIONS, Profile::default()).await;
    wait_for_cut(&world).await;
    let term = link(&world).cuts.term;
    let write_for = async |seconds| {
        for _ in 0..seconds {
            world.write_once();
            sleep(SECOND).await;
        }
    };
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = requests.clone();
    let timeouts = world.west.interceptors().add(move |_: &Caller, _: &DeleteRecordsRequest| {
        counted.fetch_add(1, Ordering::Relaxed);
        Fault::ApplyThenAnswer(Box::new(|mut response: DeleteRecordsResponse| {
            for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                partition.error_code = kafka::ErrorCode::REQUEST_TIMED_OUT.0;
            }
            response
        }))
    });
    write_for(8).await;
    let requests = requests.load(Ordering::Relaxed);
    assert!((1..PARTITIONS as usize).contains(&requests), "{requests} requests");
    assert_eq!(link(&world).cuts.term, term, "a slow follower has ended the term");

    world.west.interceptors().remove(timeouts);
    world.west.interceptors().add(|_: &Caller, _: &DeleteRecordsRequest| Fault::Delay(60 * SECOND));
    write_for(3).await;
    sleep(45 * SECOND).await;
    write_for(1).await;
    world.wait_until_exact(3 * SECOND).await;
    assert_eq!(link(&world).cuts.term, term, "a trim without a response has ended the term");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn many_partitions_share_their_reads_and_take_turns_with_their_trims() {
    const PARTITIONS: usize = 200;
    let world = start(PARTITIONS as u32, Profile::default()).await;
    wait_for_cut(&world).await;
    world.write_once();
    sleep(2 * SECOND).await;
    let fetches = Arc::new(AtomicUsize::new(0));
    let counted = fetches.clone();
    world.west.interceptors().add(move |_: &Caller, _: &FetchRequest| {
        counted.fetch_add(1, Ordering::Relaxed);
        Fault::Pass
    });
    let trimmed = Arc::new(AtomicUsize::new(0));
    let counted = trimmed.clone();
    world.west.interceptors().add(move |_: &Caller, request: &DeleteRecordsRequest| {
        counted.fetch_add(request.topics[0].partitions.len(), Ordering::Relaxed);
        Fault::Pass
    });
    world.write_once();
    sleep(3 * SECOND).await;
    world.assert_exact();
    assert!(fetches.load(Ordering::Relaxed) < PARTITIONS / 8, "{fetches:?} fetches");
    assert!(trimmed.load(Ordering::Relaxed) < PARTITIONS / 2, "{trimmed:?} partitions were trimmed");
    world.until("all trims", 20 * SECOND, || trimmed.load(Ordering::Relaxed) == PARTITIONS).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn every_profile_lands_on_a_cut() {
    for name in Profile::NAMES {
        println!("{name}");
        let world = start(1, Profile::named(name).expect("a profile")).await;
        wait_for_cut(&world).await;
        for _ in 0..2 {
            world.write_once();
            sleep(6 * SECOND).await;
        }
        world.wait_until_exact(10 * SECOND).await;
        land(&world).await;
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn without_trims_old_staged_records_expire_and_are_neither_counted_nor_read_again() {
    let world = start(1, Profile::default().without(&[ApiKey::DeleteRecords])).await;
    wait_for_cut(&world).await;
    limit_staging_to_1_mib(&world);
    let staging = link(&world).mirrors[TOPIC].cut.staging_topic.clone().expect("a held mirror");
    world.west.with(|state| {
        assert_eq!(state.topic(&staging).expect("a topic").configs.get("retention.ms"), "86400000");
    });
    let producer = world.produce_to(vec![0], 0, 400);
    sleep(10 * SECOND).await;
    begin_term(&world);
    sleep(3 * SECOND).await;
    producer.abort();
    world.wait_until_exact(3 * SECOND).await;
    assert_eq!(link(&world).mirrors[TOPIC].cut.staging_topic, Some(staging));
    world.west.interceptors().add(|_: &Caller, request: &FetchRequest| {
        let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
        let reads_old_records = partitions.any(|partition| partition.fetch_offset < 100);
        if reads_old_records { Fault::Drop } else { Fault::Pass }
    });
    land(&world).await;
}

/// The mirror cannot read its staging topic until the abort is known only from a seal.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_abort_outlasts_every_change_before_its_records_are_mirrored() {
    for change in ["term", "owner", "failover", "consistency"] {
        println!("{change}");
        let world = start(1, Profile::default()).await;
        wait_for_cut(&world).await;
        world.write_once();
        sleep(SECOND).await;
        let stall = world.west.interceptors().add(|_: &Caller, _: &FetchRequest| Fault::Delay(8 * SECOND));
        world.write_once();
        open_transaction(&world, 7);
        world.write_once();
        sleep(2 * SECOND).await;
        abort(&world, 7);
        world.write_once();
        sleep(2 * SECOND).await;
        assert_eq!(link(&world).mirrors[TOPIC].cut_outcomes[&0].aborted.len(), 1);
        assert_eq!(world.mirror_end(0), 10);
        world.west.interceptors().remove(stall);
        match change {
            "term" => begin_term(&world),
            "owner" => world.reassign(0, 1),
            "failover" => land(&world).await,
            _ => set_configs(&world, BTreeMap::new()),
        }
        world.until("the mirror has caught up", 60 * SECOND, || world.mirror_end(0) >= 42).await;
        assert_eq!(mirrored(&world), Vec::from_iter((0..20).chain(21..31).chain(32..42)));
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_cut_waits_for_open_transactions_whose_ranges_do_not_fit_into_a_seal() {
    let world = start(1, Profile::default()).await;
    wait_for_cut(&world).await;
    let term = link(&world).cuts.term;
    for sequence in 0..33_000 {
        write_in_transaction(&world, 7, sequence);
        write_in_transaction(&world, 8, sequence);
    }
    world.write_once();
    world.until("the wait is reported", 30 * SECOND, || link(&world).cuts.transaction_wait().is_some()).await;
    abort(&world, 7);
    let sealed_end = || link(&world).mirrors[TOPIC].sealed_partition(0).map(|sealed| sealed.end);
    world.until("a newer cut", 5 * SECOND, || sealed_end() == Some(66_010)).await;
    assert_eq!(link(&world).cuts.term, term);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_open_transaction_holds_back_only_its_partition() {
    let world = start(2, Profile::default()).await;
    wait_for_cut(&world).await;
    open_transaction(&world, 7);
    sleep(SECOND).await;
    world.write_once();
    sleep(3 * SECOND).await;
    assert_eq!([world.mirror_end(0), world.mirror_end(1)], [0, 10]);
    sleep(15 * SECOND).await;
    assert_eq!(link(&world).cuts.obstacle, None);
    abort(&world, 7);
    world.until("the mirror has caught up", 30 * SECOND, || world.is_caught_up()).await;
    assert_eq!(mirrored(&world), Vec::from_iter(1..11));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_hanging_transaction_holds_back_neither_the_first_cut_nor_that_of_a_new_term() {
    let world = start(2, Profile::default()).await;
    world.until("the hold", 30 * SECOND, || link(&world).held_mirrors().next().is_some()).await;
    open_transaction(&world, 7);
    for end in [10, 20] {
        world.write_once();
        world.until("the other partition", 15 * SECOND, || world.mirror_end(1) == end).await;
        begin_term(&world);
    }
    assert!(world.mirror_end(0) == 0 && link(&world).has_cut());
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_failover_copies_neither_an_open_transaction_nor_one_that_has_aborted_behind_it() {
    let world = start(1, Profile::default()).await;
    wait_for_cut(&world).await;
    open_transaction(&world, 7);
    open_transaction(&world, 8);
    sleep(3 * SECOND).await;
    abort(&world, 8);
    world.write_once();
    sleep(3 * SECOND).await;
    land(&world).await;
    assert_eq!(mirrored(&world), Vec::from_iter(3..13), "{:#?}", link(&world));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_hanging_transaction_does_not_fill_the_staging_topics() {
    let world = start(1, Profile::default()).await;
    limit_staging_to_1_mib(&world);
    wait_for_cut(&world).await;
    let term = link(&world).cuts.term;
    open_transaction(&world, 7);
    let producer = world.produce_to(vec![0], 0, 400);
    sleep(8 * SECOND).await;
    producer.abort();
    sleep(30 * SECOND).await;
    let cuts = link(&world).cuts.clone();
    assert!(cuts.term == term && cuts.transaction_wait().is_some(), "{cuts:?}");
    land(&world).await;
    assert_eq!(mirrored(&world).first(), Some(&1));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_idle_partition_lands_after_its_last_chunk_has_expired() {
    for has_later_chunk in [false, true] {
        let world = start(1, Profile::default().without(&[ApiKey::DeleteRecords])).await;
        wait_for_cut(&world).await;
        world.write_once();
        world.wait_until_exact(10 * SECOND).await;
        let staging = link(&world).mirrors[TOPIC].cut.staging_topic.clone().expect("a held mirror");
        world.west.with(|state| state.partition_mut(&staging, 0).expect("a partition").log.raise_start(1));
        begin_term(&world);
        sleep(3 * SECOND).await;
        if has_later_chunk {
            open_transaction(&world, 7);
            sleep(3 * SECOND).await;
        }
        land(&world).await;
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_mirror_joins_the_cut_although_long_transactions_always_overlap() {
    let world = start(1, Profile::default()).await;
    world.write_once();
    open_transaction(&world, 1);
    for producer_id in 2..9 {
        open_transaction(&world, producer_id);
        sleep(20 * SECOND).await;
        abort(&world, producer_id - 1);
    }
    assert!(link(&world).has_cut(), "{:#?}", link(&world));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_revert_copies_a_topic_again_only_if_the_cut_has_left_a_gap() {
    use catalog::failback::FailbackMode::{Restore, Reverse};
    let world = start(1, Profile::default()).await;
    for mode in [Reverse, Restore] {
        wait_for_cut(&world).await;
        if mode == Restore {
            open_transaction(&world, 7);
        }
        world.write_once();
        sleep(5 * SECOND).await;
        revert::fail_over(&world).await;
        if mode == Restore {
            abort(&world, 7);
        }
        let plans = revert::plan(&world).await;
        assert_eq!(plans[0].command.mode, mode, "{:#?}", link(&world));
        assert!(plans[0].partitions().iter().all(|lost| lost.offsets() == 0), "{plans:?}");
        revert::start(&world, &plans, false);
        revert::until_done(&world).await;
    }
    wait_for_cut(&world).await;
    world.until("the mirror has caught up", 30 * SECOND, || world.is_caught_up()).await;
    assert_eq!(mirrored(&world), Vec::from_iter((0..10).chain(11..21)));
    assert_eq!(world.consensus.catalog().cut_defect(&link(&world)), None);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_revert_counts_the_records_behind_a_transaction_that_is_open_at_the_source() {
    let world = start(1, Profile::default()).await;
    wait_for_cut(&world).await;
    world.write_once();
    sleep(5 * SECOND).await;
    open_transaction(&world, 7);
    world.write_once();
    sleep(5 * SECOND).await;
    revert::fail_over(&world).await;
    let plans = revert::plan(&world).await;
    assert_eq!(plans[0].overlaps[0].mirrored, 0..11, "{plans:?}");
    revert::start(&world, &plans, false);
    sleep(10 * SECOND).await;
    abort(&world, 7);
    revert::until_done(&world).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_revert_deletes_no_topic_that_has_an_open_transaction() {
    let world = start(1, Profile::default()).await;
    wait_for_cut(&world).await;
    world.write_once();
    sleep(5 * SECOND).await;
    revert::fail_over(&world).await;
    let now_ms = world.west.with(|state| state.now_ms());
    let identity = BatchIdentity { producer_id: 777_777, producer_epoch: 0, base_sequence: 0 };
    append(&world.west, 0, &write_with(TRANSACTIONAL, &[Record::new(now_ms, "open")], identity), now_ms);
    sleep(SECOND).await;
    let refusal = revert::try_plan(&world).await.remove(0).expect_err("refused");
    assert!(refusal.contains("a transaction is open from offset"), "{refusal}");
}
