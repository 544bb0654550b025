//! Tests the first request of a connection against brokers that refuse ApiVersions 0.

use std::time::Duration;

use kafka::Error;
use kafka::api::versions;
use kafka::net::connection::{Connection, ConnectionOptions};
use kafka::net::frame::FramePool;
use kafka_protocol::messages::ApiVersionsResponse;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::protocol::Encodable;
use tokio::io::AsyncReadExt;

use crate::gates::write_response;

/// Connects to a broker that accepts only one version of ApiVersions, and may name it when it refuses another.
async fn open(accepted: i16, names_it: bool) -> Result<Connection, Error> {
    let (near, mut far) = tokio::io::duplex(1024);
    tokio::spawn(async move {
        let only = |key, version| {
            ApiVersion::default().with_api_key(key).with_min_version(version).with_max_version(version)
        };
        while let Ok(length) = far.read_i32().await {
            let mut request = vec![0; length as usize];
            far.read_exact(&mut request).await.expect("a request");
            let (code, keys, version) = match i16::from_be_bytes([request[2], request[3]]) == accepted {
                true => (0, vec![only(3, 7)], accepted),
                false => (35, Vec::from_iter(names_it.then(|| only(18, accepted))), 0),
            };
            let mut body = Vec::new();
            let response = ApiVersionsResponse::default().with_error_code(code).with_api_keys(keys);
            response.encode(&mut body, version).expect("encoded");
            write_response(&mut far, i32::from_be_bytes(request[4..8].try_into().expect("4 bytes")), &body)
                .await;
        }
    });
    let options = ConnectionOptions {
        client_id: "test".into(),
        request_timeout: Duration::from_secs(10),
        frames: FramePool::new(1 << 20),
    };
    Connection::open(Box::new(near), "broker:9092".into(), &options).await
}

#[tokio::test]
async fn the_broker_is_asked_again_in_a_version_that_it_accepts() {
    for (accepted, names_it) in [(0, true), (1, true), (2, true), (3, true), (2, false)] {
        let connection = open(accepted, names_it).await.unwrap_or_else(|error| panic!("{accepted}: {error}"));
        assert_eq!(versions::offered(&connection), [(3, (7, 7))].into());
    }
}

#[tokio::test]
async fn a_broker_without_a_common_version_is_refused_with_both_ranges() {
    let error = open(9, true).await.map(drop).expect_err("no common version").to_string();
    assert_eq!(
        error,
        "broker:9092 supports ApiVersions only in versions 9 to 9; lockstep needs version 0 to 3"
    );
}
