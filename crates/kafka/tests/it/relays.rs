//! Tests that a client with a relay dials only through it, and sends only reads.

use std::sync::Arc;
use std::time::Duration;

use kafka::client::{Dial, DialFuture};
use kafka::net::connection::Api;
use kafka::{Client, ClientConfig, Error};
use tokio::sync::mpsc;

use crate::gates::{read_request, write_response};

static PRODUCE: Api = Api { key: 0, name: "Produce", versions: &[(8, false, &[])] };
static FETCH: Api = Api { key: 1, name: "Fetch", versions: &[(8, false, &[])] };

/// An ApiVersions v0 response that offers Produce 8 and Fetch 8.
const VERSIONS: [u8; 18] = [0, 0, 0, 0, 0, 2, 0, 0, 0, 8, 0, 8, 0, 1, 0, 8, 0, 8];

/// Reports the body of each request after ApiVersions.
struct Relay(mpsc::Sender<Vec<u8>>);

impl Dial for Relay {
    fn dial(&self, _: Arc<str>) -> DialFuture {
        panic!("the client dialled directly")
    }

    fn dial_through(&self, relay: Arc<str>, address: Arc<str>) -> DialFuture {
        assert_eq!((&*relay, &*address), ("dc", "broker:9092"));
        let ((near, mut far), bodies) = (tokio::io::duplex(1_024), self.0.clone());
        tokio::spawn(async move {
            let (id, _) = read_request(&mut far).await.expect("ApiVersions");
            write_response(&mut far, id, &VERSIONS).await;
            while let Ok((_, body)) = read_request(&mut far).await {
                bodies.send(body).await.expect("the test is running");
            }
        });
        Box::pin(async { Ok(Box::new(near) as _) })
    }
}

#[tokio::test]
async fn a_write_through_a_relay_is_never_sent() {
    let configs = [("bootstrap.servers", "broker:9092"), ("connection.relay", "dc")];
    let config =
        ClientConfig::from_configs(&configs.map(|(key, value)| (key.into(), value.into())).into()).unwrap();
    let (bodies, mut received) = mpsc::channel(10);
    let client = Client::new(config, Arc::new(Relay(bodies)));
    let connection = client.any_broker().await.unwrap();
    let start =
        |api, body: &'static str| connection.start(api, vec![body.into()], 100, Duration::from_secs(60));
    let refused = start(&PRODUCE, "write").await.err();
    assert!(
        matches!(&refused, Some(Error::Config(error)) if error.message.contains("relay 'dc'")),
        "{refused:?}"
    );
    let _pending = start(&FETCH, "read").await.unwrap();
    assert_eq!(received.recv().await.unwrap(), b"read");
}
