//! Connects to whichever address of a host name accepts first (RFC 8305, KIP-602).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The head start of each address before the next one is tried too. RFC 8305 recommends this value.
const HEAD_START: Duration = Duration::from_millis(250);
/// All attempts begin within this time, so that the last one is not cut short by the caller's timeout.
const ALL_BEGUN_WITHIN: Duration = Duration::from_secs(1);

/// Returns a stream to the first address that accepts. The caller limits the time.
///
/// # Errors
/// Returns the error of the last attempt if all of them fail.
pub async fn connect(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    Ok(connect_timed(addresses).await?.0)
}

/// Works like [`connect`], and also returns the time that the successful handshake took.
#[expect(clippy::disallowed_methods, reason = "the production network")]
pub(crate) async fn connect_timed(addresses: Vec<SocketAddr>) -> io::Result<(TcpStream, Duration)> {
    let attempt = |address| async move {
        let began = Instant::now();
        Ok((TcpStream::connect(address).await?, began.elapsed()))
    };
    first_success(addresses.into_iter().map(attempt).collect()).await
}

async fn first_success<T, F>(attempts: Vec<F>) -> io::Result<T>
where
    T: Send + 'static,
    F: Future<Output = io::Result<T>> + Send + 'static,
{
    let head_start = HEAD_START.min(ALL_BEGUN_WITHIN.div_f64(attempts.len().max(1) as f64));
    let (mut attempts, mut running) = (attempts.into_iter(), JoinSet::new());
    let mut last_error = io::Error::other("the name has no address");
    loop {
        if let Some(attempt) = attempts.next() {
            running.spawn(attempt);
        }
        match tokio::time::timeout(head_start, running.join_next()).await {
            Ok(Some(Ok(Ok(stream)))) => return Ok(stream),
            Ok(Some(Ok(Err(error)))) => last_error = error,
            Ok(Some(Err(error))) => last_error = error.into(),
            Ok(None) => return Err(last_error),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENT: (u64, bool) = (1_000_000, false);

    /// Races attempts that succeed or fail after some milliseconds. Returns the winner and the time taken.
    async fn race(attempts: &[(u64, bool)]) -> (Option<usize>, u128) {
        let attempt = |(index, (ms, accepts)): (usize, (u64, bool))| async move {
            tokio::time::sleep(Duration::from_millis(ms)).await;
            accepts.then_some(index).ok_or_else(|| io::Error::other("refused"))
        };
        let started = tokio::time::Instant::now();
        let winner = first_success(attempts.iter().copied().enumerate().map(attempt).collect()).await;
        (winner.ok(), started.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_delays_the_next_one_only_by_its_head_start() {
        assert_eq!(race(&[(10, true), (1, true)]).await, (Some(0), 10));
        assert_eq!(race(&[SILENT, (10, true)]).await, (Some(1), 260));
        assert_eq!(race(&[(5, false), (10, true)]).await, (Some(1), 15));
        assert_eq!(race(&[(900, true), (5, false)]).await, (Some(0), 900));
        assert_eq!(race(&[&[SILENT; 19][..], &[(10, true)]].concat()).await, (Some(19), 960));
        assert_eq!(race(&[(5, false), (5, false)]).await, (None, 10));
        assert_eq!(race(&[]).await, (None, 0));
    }
}
