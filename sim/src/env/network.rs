//! Connects Lockstep's Kafka client to the brokers over turmoil's simulated network.

use std::sync::Arc;

use kafka::auth::dial::NONCE_BYTES;
use kafka::client::{Dial, DialFuture};
use test_client::Bandwidth;

use crate::env::rng::SharedRng;

/// The host from which the operator sends its requests.
pub const OPERATOR_HOST: &str = "operator";

pub struct SimDial {
    rng: SharedRng,
    bandwidth: Bandwidth,
}

impl SimDial {
    pub fn new(rng: SharedRng, bandwidth: Bandwidth) -> Self {
        Self { rng, bandwidth }
    }
}

impl Dial for SimDial {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        let bandwidth = self.bandwidth.clone();
        Box::pin(async move {
            let found = turmoil::net::TcpStream::connect(&*address).await;
            match found {
                Ok(stream) => {
                    tracing::info!("dial: {address} is connected");
                    Ok(Box::new(bandwidth.limit(stream)) as runtime::stream::BoxedStream)
                }
                Err(error) => {
                    tracing::info!("dial: {address}: {}", error.kind());
                    Err(error)
                }
            }
        })
    }

    fn random(&self) -> [u8; NONCE_BYTES] {
        self.rng.with(|rng| rng.bytes())
    }
}
