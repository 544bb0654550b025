//! The timeouts and socket options of a TCP connection to a broker.

use std::io;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::TcpStream;

/// A broker that does not accept a connection within this time is considered down.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The TCP user timeout. The kernel drops a connection if sent data stays unacknowledged for this long.
///
/// By default the kernel retransmits for about 15 minutes. After a network partition heals, it could then
/// deliver an old request of a frozen process, although other nodes have stopped waiting for that request.
/// The value equals the total time that a Produce request may take. A node that takes over a partition waits
/// longer than this.
pub const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(15);

/// The TCP keepalive times. With a user timeout, Linux drops a connection that has been silent for that long
/// and has an unanswered probe. These times fit three probes in, so that one lost packet closes nothing.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(6);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(3);

/// The error of a failed host name lookup.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) struct Unresolved(pub io::Error);

/// Sets the socket options of a broker connection.
///
/// # Errors
/// Fails if the system rejects an option.
pub fn set_socket_options(stream: &TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    // Unsent bytes are discarded when the socket is closed. Otherwise the kernel would keep trying to deliver
    // a request long after its sender has counted it as lost.
    stream.set_zero_linger()?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_AFTER)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    let ms = u32::try_from(UNACKNOWLEDGED_MAX.as_millis()).unwrap_or(u32::MAX);
    Ok(sockopt::set_tcp_user_timeout(stream, ms)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "a real socket")]
    async fn socket_options_limit_how_long_the_kernel_keeps_a_request() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let stream = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
        set_socket_options(&stream).expect("options");
        let ms = sockopt::tcp_user_timeout(&stream).expect("an option");
        assert_eq!(Duration::from_millis(ms.into()), UNACKNOWLEDGED_MAX);
        assert_eq!(
            stream.linger().expect("an option"),
            Some(Duration::ZERO),
            "closing discards unsent bytes"
        );
        assert!(stream.nodelay().expect("an option"));
        assert!(sockopt::socket_keepalive(&stream).expect("an option"));
        assert_eq!(sockopt::tcp_keepidle(&stream).expect("an option"), KEEPALIVE_AFTER);
    }
}
