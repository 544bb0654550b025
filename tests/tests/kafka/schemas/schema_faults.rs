//! Tests registries that send bad responses, are slow or ask for a pause.

use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;
use test_registry::Response;
use tests::support::scenario::Scenario;

use super::fixture::{Fixture, LIMIT, SYNC_ON};

const RETRY_AFTER: Duration = Duration::from_secs(4);
const SLOW_LIST: Duration = Duration::from_secs(1);

#[test]
fn a_bad_response_gives_a_clear_error_and_deletes_nothing() {
    Scenario::share("schema-bad-responses", |scenario| {
        let fixture = Fixture::mirroring(scenario, &[])?;
        let (east, west, link) = (&fixture.east, &fixture.west, fixture.link());
        let cases = [
            (200, "<html>Sign in</html>".to_owned(), "JSON"),
            (200, r#"[{"subject":"orders-value","#.to_owned(), "JSON"),
            (200, r#"{"subjects":[]}"#.to_owned(), "JSON"),
            (200, format!("[{}]", " ".repeat(9 << 20)), "more than 8388608 bytes"),
            (404, "<html>Not found</html>".to_owned(), "404"),
            (500, format!(r#"{{"error_code":50001,"message":"\u001b[2J{}"}}"#, "x".repeat(100_000)), "500"),
        ];
        for (status, body, text) in cases {
            east.server.set_hook(move |_, _| Some(Response::new(status, body.clone())));
            link.wait_error(&["source", text])?;
            let shown = fixture.run("link describe east-west")?;
            ensure!(shown.contains(text) && !shown.contains('\u{1b}') && shown.len() < 20_000, "{shown:?}");
            west.check_copy_of(east, "")?;
            east.server.clear_hook();
            fixture.wait_copied()?;
        }

        scenario.note("only the lists of live versions fail");
        east.server.set_hook(|request, handle| {
            let is_live_list =
                request.path_and_query.trim_end_matches("?deleted=false").ends_with("/versions");
            Some(if is_live_list { Response::new(404, "<html>Not found</html>") } else { handle() })
        });
        link.wait_error(&["source", "404"])?;
        west.check_copy_of(east, "")?;
        ensure!(!fixture.node.log_text()?.contains("panicked"));
        Ok(())
    });
}

/// A slow machine can only lengthen the pause, so it cannot fail this test.
#[test]
fn no_request_follows_before_retry_after_has_passed() {
    Scenario::share("schema-retry-after", |scenario| {
        let fixture = Fixture::start(scenario)?;
        fixture.east.seed()?;
        let (sender, arrivals) = mpsc::channel();
        // The first requests to the destination are sequential, so no other request is in flight.
        fixture.west.server.set_hook(move |_, _| {
            sender.send(Instant::now()).ok();
            Some(Response::new(429, "{}").with_header("Retry-After", &RETRY_AFTER.as_secs().to_string()))
        });
        fixture.run(&format!("link update east-west --no-validate {SYNC_ON}"))?;
        let (first, second) = (arrivals.recv_timeout(LIMIT)?, arrivals.recv_timeout(LIMIT)?);
        ensure!(second - first >= RETRY_AFTER, "the next request came after {:?}", second - first);
        fixture.west.server.clear_hook();
        fixture.wait_copied()
    });
}

/// A slow machine can only lengthen the rest, so it cannot fail this test.
#[test]
fn a_source_that_lists_slowly_gets_large_pages_and_a_rest() {
    Scenario::share("schema-slow-lists", |scenario| {
        let fixture = Fixture::mirroring(scenario, &[])?;
        let (sender, arrivals) = mpsc::channel();
        fixture.east.server.set_hook(move |request, handle| {
            let path = &request.path_and_query;
            if path.contains("latestOnly=true")
                && path.contains("deleted=false")
                && path.contains("offset=0&")
            {
                sender.send((Instant::now(), path.clone())).ok();
                thread::sleep(SLOW_LIST);
            }
            Some(handle())
        });
        let (first, path) = arrivals.recv_timeout(LIMIT)?;
        ensure!(path.ends_with("limit=1000"), "{path}");
        let (second, _) = arrivals.recv_timeout(LIMIT)?;
        ensure!(second - first >= 5 * SLOW_LIST, "the next list came after {:?}", second - first);
        Ok(())
    });
}
