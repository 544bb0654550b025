//! The network path of one connection, with the limits that a profile puts on it.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep};

use crate::profile::{Profile, Quirk};

/// A slow link delivers a response in this many pieces a second, so that the client sees progress.
const PIECES_PER_S: u32 = 20;

pub(crate) struct NetworkPath {
    opened_at: Instant,
    used_at: Instant,
}

/// The outcome of sending a request over the network path.
pub(crate) enum Delivery {
    Arrives,
    Closes(&'static str),
    /// This request and all later ones are lost, and the connection stays open.
    Lost,
}

impl NetworkPath {
    pub fn open() -> Self {
        Self { opened_at: Instant::now(), used_at: Instant::now() }
    }

    /// Carries a request of this size to the broker.
    pub async fn carry_request(&mut self, profile: &Profile, bytes: usize) -> Delivery {
        for quirk in profile.quirks() {
            match quirk {
                Quirk::DropsIdleConnections(idle) if self.used_at.elapsed() > idle => return Delivery::Lost,
                Quirk::RequestBytesMax(limit) if bytes > limit => {
                    return Delivery::Closes("the request is too large");
                }
                Quirk::SessionLifetime(lifetime) if self.opened_at.elapsed() > lifetime => {
                    return Delivery::Closes("the session has expired");
                }
                _ => {}
            }
        }
        if let Some(rate) = bytes_per_s(profile) {
            sleep(Duration::from_secs(bytes as u64) / rate).await;
        }
        self.used_at = Instant::now();
        Delivery::Arrives
    }

    /// Carries a response to the client.
    pub async fn carry_response(
        &mut self,
        profile: &Profile,
        stream: &mut (impl AsyncWrite + Unpin),
        frame: &[u8],
    ) -> io::Result<()> {
        let rate = bytes_per_s(profile);
        for piece in frame.chunks(rate.map_or(usize::MAX, |rate| rate.div_ceil(PIECES_PER_S) as usize)) {
            if let Some(rate) = rate {
                sleep(Duration::from_secs(piece.len() as u64) / rate).await;
            }
            stream.write_all(piece).await?;
            stream.flush().await?;
        }
        self.used_at = Instant::now();
        Ok(())
    }
}

fn bytes_per_s(profile: &Profile) -> Option<u32> {
    profile.quirks().find_map(|quirk| match quirk {
        Quirk::SlowLink { bytes_per_s } => Some(bytes_per_s.max(1)),
        _ => None,
    })
}
