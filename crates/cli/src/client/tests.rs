//! Tests of the client against fake nodes.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener};

use super::paths::{Query, escaped};
use super::*;

/// Starts a fake node that returns this response to every request, and returns its address.
pub fn node(status: &'static str, body: &'static str) -> String {
    node_with(vec![(status, body)])
}

/// Works like [`node`], with responses that take turns.
fn node_with(responses: Vec<(&'static str, &'static str)>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = listener.local_addr().expect("an address").to_string();
    std::thread::spawn(move || {
        for (stream, (status, body)) in listener.incoming().zip(responses.iter().cycle()) {
            let Ok(mut stream) = stream else { return };
            let _ = stream.read(&mut [0; 4_096]);
            let length = body.len();
            let _ = write!(
                stream,
                "HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}"
            );
            // The request body may arrive after the headers. Closing a connection with unread bytes
            // resets it, and the client then loses the response.
            let _ = stream.shutdown(Shutdown::Write);
            let _ = std::io::copy(&mut stream, &mut std::io::sink());
        }
    });
    url
}

#[test]
fn credentials_follow_no_redirect_and_are_not_shown() {
    let moved = node("302 Found\r\nlocation: /elsewhere", "");
    let failure = Client::new(&[format!("ci:dummy@{moved}")]).get("/").expect_err("a redirect");
    assert_eq!(failure.message, "the address responded with a redirect (302 Found)");
    for url in ["http://ci:dummy@127.0.0.1:1", "ftp://ci:dummy@127.0.0.1:1"] {
        let failure = Client::new(&[url.to_owned()]).post("/", &()).expect_err("no node");
        assert!(failure.message.contains("://127.0.0.1:1") && !failure.message.contains("dummy"));
    }
}

#[test]
fn request_goes_to_next_node_only_if_it_was_not_applied() {
    let no_leader = node("503 Service Unavailable", r#"{"error_code":503,"message":"no Raft leader"}"#);
    let in_doubt = node("503 Service Unavailable", r#"{"error_code":50301,"message":"in doubt"}"#);
    let healthy = node("200 OK", r#"{"done":true}"#);
    let send_to = |urls: &[&String]| {
        let urls: Vec<String> = urls.iter().map(|url| (*url).clone()).collect();
        let client = Client::new(&urls);
        let text_of = |response: Result<Value, Failure>| match response {
            Ok(value) => value.to_string(),
            Err(failure) => failure.message,
        };
        [text_of(client.get("/")), text_of(client.post("/", &()))]
    };
    assert_eq!(send_to(&[&no_leader, &healthy]), [r#"{"done":true}"#; 2]);
    assert_eq!(send_to(&[&in_doubt, &healthy])[1], "in doubt", "the request may have been applied");
    assert_eq!(send_to(&[&no_leader]), ["no Raft leader"; 2]);
    let unreachable = "127.0.0.1:1".to_owned();
    assert_eq!(send_to(&[&no_leader, &unreachable]), ["no Raft leader"; 2]);
    assert!(
        send_to(&[&unreachable])[0].starts_with("cannot reach any node"),
        "{:?}",
        send_to(&[&unreachable])
    );
}

#[test]
fn names_are_escaped_as_one_path_segment() {
    assert_eq!(escaped("a/../b?c d"), "a%2F..%2Fb%3Fc%20d");
}

#[test]
fn a_response_keeps_the_fields_and_states_of_a_newer_node() {
    let page = r#"{"data":[{"name":"east","cluster_id":"e","state":"NEWER","configs":[],"capabilities":[],"added":1}]}"#;
    let clusters = Client::new(&[node("200 OK", page)]).clusters().expect("a list");
    assert_eq!(clusters[0].state.name(), "NEWER");
    assert_eq!(clusters.json, serde_json::from_str::<Value>(page).expect("JSON")["data"]);
}

#[test]
fn a_failed_batch_keeps_the_results_of_the_earlier_ones() {
    let done = r#"{"data":[{"mirror_topic_name":"a","partition_level_truncation_data":[]}]}"#;
    let url = node_with(vec![("200 OK", done), ("409 Conflict", r#"{"error_code":409,"message":"no"}"#)]);
    let (link, topics) = (LinkName::new("l", "west"), vec!["a".to_owned(); 1_001]);
    let rows = Client::new(&[url]).alter_named_mirrors(&link, MirrorAction::Pause, &topics, false);
    let errors = Vec::from_iter(rows.expect("rows").body.into_iter().map(|row| row.error_message));
    assert_eq!(errors, [None, Some("no".to_owned())]);
}

#[test]
fn a_query_omits_what_is_unset() {
    let query =
        Query::dry_run(false).flag("half", false).optional("a", None::<&str>).optional("b", Some("x&y"));
    assert_eq!(query.to_string(), "?validate_only=false&b=x%26y");
}

#[test]
fn only_an_operation_with_an_unknown_outcome_may_have_started() {
    let refuses = node("503 Service Unavailable", r#"{"error_code":503,"message":"no Raft leader"}"#);
    let times_out = node("503 Service Unavailable", r#"{"error_code":50301,"message":"timed out"}"#);
    let breaks = node("not a status", "");
    let may_have_started = |urls: &[String]| {
        let result = Client::new(urls)
            .start_operation(&LinkName::new("l", "west"), &LinkOperation::Failover { block_writes: None });
        result.expect_err("a failure").hint.is_some_and(|hint| hint.contains("may have started"))
    };
    assert!(may_have_started(&[times_out]));
    assert!(may_have_started(&[breaks, refuses.clone()]));
    assert!(!may_have_started(&[refuses]));
}

#[test]
fn a_rebuilt_cluster_is_not_called_temporary() {
    let body = r#"{"error_code":503,"message":"east: expected cluster id a, but the brokers report b"}"#;
    let client = Client::new(&[node("503 Service Unavailable", body)]);
    let result =
        client.start_operation(&LinkName::new("l", "west"), &LinkOperation::Failover { block_writes: None });
    let hint = result.expect_err("a failure").hint.expect("a hint");
    assert!(hint.contains("docs/come-back.md") && !hint.contains("temporary"), "{hint}");
}
