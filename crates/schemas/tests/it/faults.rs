//! Interruptions, bad responses and overload.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use schemas::{Error, Response};

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn a_pass_and_a_release_can_end_after_any_request() {
    for allowed in 0.. {
        let (pair, sent) = (Pair::new().filled(), Arc::new(AtomicUsize::new(0)));
        for remote in [&pair.source, &pair.destination] {
            let sent = sent.clone();
            remote.hook(move |_| {
                (sent.fetch_add(1, Ordering::Relaxed) >= allowed)
                    .then(|| Err(Error::Unavailable("cut".into())))
            });
        }
        let has_passed = pass(&mut pair.copier()).await.is_ok();
        let has_released = has_passed && pair.release(100).await.is_ok();
        pair.source.hook(|_| None);
        pair.destination.hook(|_| None);
        if !has_passed {
            assert_eq!(conflicts(&pair.sync().await), [], "after {allowed} requests");
        }
        assert_eq!(pair.destination.contents(), pair.source.contents(), "after {allowed} requests");
        let early = pair.destination.try_register("new", avro("new"));
        assert!(matches!(early, None | Some(101)), "id {early:?} after {allowed} requests");
        assert_eq!(pair.release(100).await, Ok(true));
        assert_eq!(pair.destination.register("new", avro("new")), 101);
        if has_released {
            assert!(allowed > 50, "only {allowed} requests were interrupted");
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_bad_response_of_the_source_changes_the_destination() {
    let pair = Pair::new().filled();
    pair.sync().await;
    let (writes, requests) = (pair.destination.writes(), pair.source.log.lock().len());
    for (status, body) in
        [(200, "[]"), (200, "{}"), (200, "[1,"), (404, "<html>"), (403, "{}"), (500, "\"down\"")]
    {
        for faulty in 0..requests {
            let mut numbers = 0..;
            pair.source.hook(move |_| (numbers.next() == Some(faulty)).then(|| answer(status, body)));
            let result = pass(&mut pair.copier()).await;
            assert_eq!(pair.destination.writes(), writes, "{status} {body} for request {faulty}: {result:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_subject_fails_the_pass_but_not_the_other_subjects() {
    let pair = Pair::new().filled();
    pair.source.hook(|line| line.contains("/subjects/a%2F").then(|| answer(500, "\"bad\\u001b[2J\"")));
    let error = pass(&mut pair.copier()).await.expect_err("one subject is missing").to_string();
    assert!(
        error.starts_with("1 of 6 subjects") && error.contains("bad") && !error.contains('\x1b'),
        "{error}"
    );
    assert_eq!(pair.destination.contents().len(), 5);
}

#[tokio::test(start_paused = true)]
async fn an_oversized_page_is_read_in_smaller_ones() {
    let pair = Pair::new().filled();
    pair.source.hook(|line| {
        let limit: usize = line.split_once("limit=")?.1.parse().expect("a number");
        (limit > 1).then(|| Err(Error::Invalid("too large".into())))
    });
    pair.sync().await;
    assert_eq!(pair.destination.contents(), pair.source.contents());
}

#[tokio::test(start_paused = true)]
async fn requests_keep_their_rate_and_obey_retry_after() {
    const REFUSED: usize = 20;
    let (pair, retry_after, mut numbers) = (Pair::new().filled(), Duration::from_secs(7), 0..);
    pair.destination.hook(move |_| {
        (numbers.next() == Some(REFUSED)).then(|| Ok(Response { status: 429, body: "".into(), retry_after }))
    });
    assert_eq!(pair.sync().await.versions, 7);
    let log = pair.destination.log.lock();
    assert!(log[REFUSED + 1].0 - log[REFUSED].0 >= retry_after);
    assert!(log.windows(12).all(|run| run[11].0 - run[0].0 >= Duration::from_secs(10) / RATE));
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_proxy_fails_the_pass_and_is_no_conflict() {
    let pair = Pair::new().filled();
    pair.destination.hook(|line| line.starts_with("POST").then(|| answer(404, "<html>")));
    pass(&mut pair.copier()).await.expect_err("a promotion must wait");
}
