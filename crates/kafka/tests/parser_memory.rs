//! Tests that a damaged response neither crashes the process nor reserves memory out of proportion to its
//! size. There is only one test, because allocations are counted for the whole process.

use kafka::net::frame::{FramePool, PREALLOCATED_BYTES_MAX, retained_bytes};
use peak_alloc::PeakAlloc;
use proptest::collection::vec;
use proptest::prelude::*;
use tokio::io::AsyncWriteExt;

#[path = "it/support/mod.rs"]
mod support;
use support::{PARSERS, any_body, damage, damaged, parse};

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

/// Returns the result of `run` and the peak number of bytes that it allocated.
fn growth_of<T>(run: impl FnOnce() -> T) -> (T, usize) {
    ALLOCATOR.reset_peak_usage();
    let before = ALLOCATOR.current_usage();
    let result = run();
    (result, ALLOCATOR.peak_usage().saturating_sub(before))
}

/// Returns the allowed memory growth for a frame. A decoded element is larger than its wire form. For
/// example, an empty config synonym takes 5 bytes on the wire and about 100 in memory. An error may also
/// allocate a backtrace.
fn growth_max(frame_bytes: usize) -> usize {
    64 * 1024 + 64 * frame_bytes
}

#[test]
fn no_parser_panics_or_reserves_beyond_what_arrived() {
    a_count_hidden_in_an_oversized_tagged_field();
    a_damaged_response();
    rubbish();
    a_frame();
}

/// The codec reads the 13 bytes of a snapshot id regardless of the declared length. It would read the rest of
/// the field as the next partition, which claims four billion aborted transactions.
fn a_count_hidden_in_an_oversized_tagged_field() {
    const PARTITION: [u8; 30] = [0; 30];
    let parser = PARSERS.iter().find(|parser| parser.name == "Fetch 13").expect("a parser");
    let hidden = [&[0; 13][..], &PARTITION, &[0xff, 0xff, 0xff, 0xff, 0x0f]].concat();
    let body = [
        &[0; 10][..],
        // One topic with its id and two partitions.
        &[2],
        &[0; 16],
        &[3],
        // The partition has no aborted transactions, no preferred replica, no records and one tagged field.
        &PARTITION,
        &[1, 0, 0, 0, 0, 1],
        &[1, 2, hidden.len() as u8],
        &hidden,
        &PARTITION,
        &[1, 0, 0, 0, 0, 1],
        // The second partition, the topic and the response have no tagged fields.
        &[0, 0, 0],
    ]
    .concat();
    let (found, growth) = growth_of(|| parse(parser, &body));
    assert_eq!(found, None, "the bounds check must fail");
    assert!(growth <= growth_max(body.len()), "{growth} bytes for {}", body.len());
}

fn any_response() -> impl Strategy<Value = (usize, Vec<u8>)> {
    (0..PARSERS.len())
        .prop_flat_map(|index| (Just(index), any_body(PARSERS[index].shape, PARSERS[index].version)))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5_000))]

    fn a_damaged_response((index, body) in any_response(), damages in vec(damage(), 1..4)) {
        let parser = &PARSERS[index];
        let body = damaged(body, &damages);
        let (_, growth) = growth_of(|| parse(parser, &body));
        prop_assert!(growth <= growth_max(body.len()), "{}: {growth} bytes for {}", parser.name, body.len());
    }

    fn rubbish(index in 0..PARSERS.len(), body in vec(any::<u8>(), 0..300)) {
        let parser = &PARSERS[index];
        let (_, growth) = growth_of(|| parse(parser, &body));
        prop_assert!(growth <= growth_max(body.len()), "{}: {growth} bytes for {}", parser.name, body.len());
    }
}

fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().expect("a runtime").block_on(future)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    /// The frame arrives in chunks of any size, and its declared length may be wrong. A buffer up to the
    /// preallocation limit is allocated in full, although its pages stay untouched until bytes arrive. A
    /// larger buffer takes at most twice the bytes that have arrived.
    fn a_frame(
        arrives in 0usize..600_000,
        claimed_beyond in prop_oneof![
            Just(0usize),
            1..PREALLOCATED_BYTES_MAX,
            PREALLOCATED_BYTES_MAX..2_000_000_000usize,
        ],
        piece in 1usize..100_000,
    ) {
        let bytes: Vec<u8> = (0..arrives).map(|at| (at % 251) as u8).collect();
        let (found, growth) = growth_of(|| run(async {
            let (mut near, mut far) = tokio::io::duplex(piece);
            let pool = FramePool::new(0);
            let send = async move { near.write_all(&bytes).await.map(|()| bytes) };
            let (sent, found) = tokio::join!(send, pool.read(&mut far, arrives + claimed_beyond));
            found.map(|frame| frame == sent.expect("the duplex stream accepts all bytes"))
        }));
        match claimed_beyond {
            0 => prop_assert!(found.expect("the whole frame")),
            _ => prop_assert_eq!(found.expect_err("cut short").kind(), std::io::ErrorKind::UnexpectedEof),
        }
        let buffer = match retained_bytes(arrives + claimed_beyond) {
            whole if whole <= PREALLOCATED_BYTES_MAX => whole,
            _ => arrives + 512 * 1024,
        };
        prop_assert!(growth <= arrives + buffer + 64 * 1024 + piece, "{growth} bytes for {arrives}");
    }
}
