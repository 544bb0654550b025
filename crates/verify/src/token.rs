//! Keeps a librdkafka client supplied with bearer tokens, from the same sources that a link uses.
//!
//! librdkafka asks for a token only while its consumer is polled, which the reader does not do while it waits
//! for metadata. The reader therefore renews the token itself before each wait.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use kafka::ClientConfig;
use kafka::client::Dial;
use rdkafka::client::{Client, ClientContext};
use tokio::runtime::Runtime;

const RENEWAL_PAUSE_MIN: Duration = Duration::from_secs(1);
const RENEWAL_PAUSE_MAX: Duration = Duration::from_secs(3600);

/// The config, dialer and runtime with which one cluster's tokens are fetched.
#[derive(Clone)]
pub struct TokenSource {
    pub config: ClientConfig,
    pub dial: Arc<dyn Dial>,
    pub runtime: Arc<Runtime>,
}

/// The token state of one librdkafka client.
pub struct TokenRenewal {
    source: TokenSource,
    expires_at: Cell<SystemTime>,
    due_at: Cell<Instant>,
}

impl TokenRenewal {
    pub fn new(source: TokenSource) -> Self {
        Self { source, expires_at: Cell::new(UNIX_EPOCH), due_at: Cell::new(Instant::now()) }
    }

    /// Gives `client` the current token if a renewal is due.
    ///
    /// # Errors
    /// Returns the reason of a failed renewal only if the client has no valid token left.
    pub fn renew_if_due<C: ClientContext>(&self, client: &Client<C>) -> Result<(), String> {
        if Instant::now() < self.due_at.get() {
            return Ok(());
        }
        let renewed = self.renew(client);
        let Ok(remaining) = self.expires_at.get().duration_since(SystemTime::now()) else { return renewed };
        self.due_at.set(Instant::now() + (remaining / 2).clamp(RENEWAL_PAUSE_MIN, RENEWAL_PAUSE_MAX));
        Ok(())
    }

    fn renew<C: ClientContext>(&self, client: &Client<C>) -> Result<(), String> {
        let TokenSource { config, dial, runtime } = &self.source;
        let bearer =
            runtime.block_on(kafka::bearer_token(config, dial.clone())).map_err(|e| e.to_string())?;
        let since_epoch = bearer.expires_at.duration_since(UNIX_EPOCH).unwrap_or_default();
        let expires_at_ms = i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX);
        librdkafka_token::set(
            client,
            bearer.token.reveal(),
            &bearer.principal,
            expires_at_ms,
            &bearer.extensions,
        )
        .map_err(|reason| format!("librdkafka rejects the bearer token: {reason}"))?;
        self.expires_at.set(bearer.expires_at);
        Ok(())
    }
}
