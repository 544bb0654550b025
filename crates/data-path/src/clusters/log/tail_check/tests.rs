use std::sync::Arc;

use kafka::ClientConfig;
use kafka::client::{Client, TcpDial};
use kafka::record::filler::filler_batch;

use super::*;
use crate::clusters::log::batch_compare::tests::{batch_at, batch_with};

const PRODUCER: ProducerIdentity = ProducerIdentity { producer_id: 7, producer_epoch: 0 };
const WRITER: WriterIdentity<'_> =
    WriterIdentity { producer: PRODUCER, fill: None, adopted_end: 0, is_repaired: false };

fn writer_error(tail: &RawBatch) -> String {
    check_writer(Some(tail), WRITER).expect_err("the batch is foreign or displaced")
}

#[test]
fn an_own_batch_at_its_offset_is_a_valid_tail() {
    assert_eq!(check_writer(Some(&batch_at(20, 20, 7)), WRITER), Ok(()));
    let wrapped = (1 << 31) + 20;
    assert_eq!(check_writer(Some(&batch_at(wrapped, wrapped, 7)), WRITER), Ok(()));
    assert_eq!(check_writer(None, WRITER), Ok(()));
}

#[test]
fn a_foreign_batch_at_the_end_is_detected() {
    assert!(writer_error(&batch_at(20, 20, 8)).contains("has producer id 8, but Lockstep's is 7"));
}

#[test]
fn batches_from_before_adoption_are_not_foreign_writes() {
    let writer = WriterIdentity { adopted_end: 30, ..WRITER };
    assert_eq!(check_writer(Some(&batch_at(20, 5, 8)), writer), Ok(()));
    check_writer(Some(&batch_at(21, 5, 8)), writer).expect_err("written after the topic became a mirror");
}

/// A resumed mirror that ends in a displaced batch of Lockstep's must fail with the real cause instead of
/// being retried forever.
#[test]
fn a_displaced_own_batch_is_detected() {
    assert!(
        writer_error(&batch_at(25, 20, 7))
            .contains("Lockstep's batch with sequence 20 is at offsets 25 to 34")
    );
}

#[test]
fn after_gap_fills_lagging_sequences_and_own_markers_are_accepted() {
    const CONTROL: i16 = 0x30;
    let fill = Fill { producer_id: 70, next_epoch: 3, earlier: vec![60] };
    let writer = WriterIdentity { fill: Some(&fill), ..WRITER };
    assert_eq!(check_writer(Some(&batch_at(25, 20, 7)), writer), Ok(()));
    assert_eq!(check_writer(Some(&batch_with(CONTROL, 20, 70)), writer), Ok(()));
    assert_eq!(
        check_writer(Some(&batch_with(CONTROL, 20, 60)), writer),
        Ok(()),
        "a marker of an earlier fill id"
    );
    check_writer(Some(&batch_with(CONTROL, 20, 71)), writer).expect_err("a marker of another producer");
    check_writer(Some(&batch_at(20, 20, 70)), writer).expect_err("a fill id never writes records");
    check_writer(Some(&batch_with(CONTROL, 20, 70)), WRITER).expect_err("this mirror has no filled gaps");
}

/// On a compacted topic, a failed read of the source must not be mistaken for a difference caused by
/// compaction.
#[test]
fn only_a_mismatch_of_a_batch_without_records_can_come_from_compaction() {
    const CONTROL: i16 = 0x30;
    let failed = TailError::Mismatch {
        error: MirrorError::DestinationLogDiverged,
        offset: 20,
        message: String::new(),
    };
    let retried = TailError::Retriable(String::new());
    let (marker, records) = (batch_with(CONTROL, 20, 70), batch_at(20, 20, 7));
    let lacks = [(&marker, &failed), (&marker, &retried), (&records, &failed)];
    assert_eq!(lacks.map(|(batch, why)| lacks_a_record(batch, why)), [true, false, false]);
}

/// A mirror whose last record is just below the source's log start, inside the same batch, must not stay
/// parked.
#[tokio::test]
async fn a_tail_below_the_log_start_is_compared_with_the_batch_that_spans_it() {
    let settings = |endpoints| broker::Settings::new("east", endpoints, 7);
    let ip = std::net::Ipv4Addr::LOCALHOST.into();
    let east = broker::TcpCluster::listen(ip, &[0], settings, broker::system_clock()).await.expect("ports");
    let ten = filler_batch(0, 10, false).rewrite_header(-1, -1, -1);
    let topic_id = east.cluster.with(|state| {
        let configs = broker::TopicConfigs::default();
        let rules = configs.rules();
        state.create_topic("orders", 1, 1, configs);
        let log = &mut state.partition_mut("orders", 0).expect("created").log;
        log.append(&[&ten.head[..], &ten.payload].concat(), &rules, 0, 1).expect("appended");
        log.raise_start(5);
        state.topic("orders").expect("created").id
    });
    let configs = [("bootstrap.servers".to_owned(), east.bootstrap.clone())].into();
    let client = Client::new(ClientConfig::from_configs(&configs).expect("configs"), Arc::new(TcpDial));
    let connection = client.control(1).await.expect("a connection");
    let partition = TopicPartition { topic: "orders".into(), partition: 0 };
    let run_check = async |has_keys, high_watermark, end_offset| {
        let (mirror, ends) =
            (filler_batch(0, 2, has_keys), LogEnds { start_offset: 5, high_watermark, end_offset });
        verify(&client, &connection, &partition, topic_id, ends, 0, Some(&mirror)).await
    };
    run_check(false, 10, 10).await.expect("the batch's first two records");
    assert!(matches!(run_check(true, 10, 10).await, Err(TailError::Mismatch { offset: 0, .. })));
    // This simulates a source without topic ids that was recreated, or a source that lost its only disk.
    let shorter = run_check(false, 1, 1).await;
    let Err(TailError::Mismatch { error, offset, .. }) = shorter else { panic!("{shorter:?}") };
    assert_eq!((error, offset), (MirrorError::UnexpectedTruncation, 1));
    let unreplicated = run_check(false, 1, 10).await;
    assert!(matches!(unreplicated, Err(TailError::Retriable(_))), "{unreplicated:?}");
}

/// Checks `mirror` against a source with the offsets 0 to 29, which returns nothing for a fetch at `hidden`.
async fn verify_with_hidden(
    policy: &str,
    hidden: std::ops::Range<i64>,
    mirror: RawBatch,
) -> Result<(), TailError> {
    use kafka_protocol::messages::{FetchRequest, FetchResponse};

    let settings = |endpoints| broker::Settings::new("east", endpoints, 7);
    let ip = std::net::Ipv4Addr::LOCALHOST.into();
    let east = broker::TcpCluster::listen(ip, &[0], settings, broker::system_clock()).await.expect("ports");
    let topic_id = east.cluster.with(|state| {
        let mut configs = broker::TopicConfigs::default();
        let rules = configs.rules();
        configs.set("cleanup.policy", policy).expect("a policy");
        state.create_topic("orders", 1, 1, configs);
        let log = &mut state.partition_mut("orders", 0).expect("created").log;
        for offset in [0, 10, 20] {
            let ten = filler_batch(offset, 10, false).rewrite_header(-1, -1, -1);
            log.append(&[ten.head, ten.payload].concat(), &rules, 0, 1).expect("appended");
        }
        state.topic("orders").expect("created").id
    });
    east.cluster.interceptors().add(move |_: &broker::Caller, request: &FetchRequest| {
        if !hidden.contains(&request.topics[0].partitions[0].fetch_offset) {
            return broker::Fault::Pass;
        }
        broker::Fault::ApplyThenAnswer(Box::new(|mut response: FetchResponse| {
            response.responses[0].partitions[0].records = Some(Bytes::new());
            response
        }))
    });
    let configs = [("bootstrap.servers".to_owned(), east.bootstrap.clone())].into();
    let client = Client::new(ClientConfig::from_configs(&configs).expect("configs"), Arc::new(TcpDial));
    let connection = client.control(1).await.expect("a connection");
    let partition = TopicPartition { topic: "orders".into(), partition: 0 };
    let ends = LogEnds { start_offset: 0, high_watermark: 30, end_offset: 30 };
    verify(&client, &connection, &partition, topic_id, ends, 0, Some(&mirror)).await
}

#[tokio::test]
async fn a_compacted_source_whose_last_offsets_are_gone_is_compared_as_far_as_it_has_records() {
    verify_with_hidden("compact", 20..30, filler_batch(20, 10, false)).await.expect("nothing to compare");
    verify_with_hidden("compact", 20..30, filler_batch(10, 20, false)).await.expect("equal first records");
    let differs = verify_with_hidden("compact", 20..30, filler_batch(10, 20, true)).await;
    assert!(matches!(differs, Err(TailError::Mismatch { offset: 10, .. })), "{differs:?}");
}

#[tokio::test]
async fn an_empty_response_proves_nothing_without_compaction_or_before_a_later_batch() {
    for (policy, hidden) in [("delete", 10..30), ("compact", 10..20)] {
        let checked = verify_with_hidden(policy, hidden, filler_batch(10, 10, false)).await;
        assert!(matches!(checked, Err(TailError::Retriable(_))), "{policy}: {checked:?}");
    }
}

fn failure(first: i64, end_offset: i64, last_sequence: Option<i32>) -> (i64, String) {
    let ends = LogEnds { start_offset: 0, high_watermark: end_offset, end_offset };
    let state = last_sequence.map(|last_sequence| ProducerState {
        producer_id: 7,
        producer_epoch: 0,
        last_sequence,
        last_timestamp_ms: 1,
        is_in_transaction: false,
    });
    match foreign_write("…", first, ends, state.as_ref()) {
        TailError::Mismatch { error: MirrorError::ForeignWrite, offset, message } => (offset, message),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_foreign_write_reports_foreign_and_displaced_counts() {
    let message_for = |first, end, last| {
        let (offset, message) = failure(first, end, last);
        assert_eq!(offset, first);
        message
    };
    let message = message_for(20, 35, Some(29));
    assert!(message.contains("15 offsets starting at 20"), "{message}");
    assert!(message.contains("(5 foreign records and 10 displaced mirrored records)"), "{message}");
    assert!(message_for(20, 25, Some(19)).contains("(5 foreign records and 0 displaced"));
    let wrap = (1 << 31) - 5;
    assert!(message_for(wrap, wrap + 15, Some(4)).contains("(5 foreign records and 10 displaced"));
    assert!(message_for(20, 25, None).contains("displaced mirrored records is unknown"));
}
