//! A connection whose reader panics is closed at once.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use kafka::net::connection::{Connection, ConnectionOptions};
use kafka::net::frame::FramePool;
use tokio::io::{AsyncRead, ReadBuf};

struct PanickingReader;

impl AsyncRead for PanickingReader {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        panic!("injected")
    }
}

#[tokio::test]
async fn a_request_fails_with_the_cause_when_the_reader_panics() {
    let options = ConnectionOptions {
        client_id: "test".into(),
        request_timeout: Duration::from_secs(10),
        frames: FramePool::new(1 << 20),
    };
    let stream = Box::new(tokio::io::join(PanickingReader, tokio::io::sink()));
    let error =
        Connection::open(stream, "broker:9092".into(), &options).await.map(drop).expect_err("no response");
    assert!(error.to_string().contains("panicked"), "{error}");
}
