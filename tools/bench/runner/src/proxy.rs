//! A TCP proxy that adds latency without limiting bandwidth. It delays every byte by half a round trip in
//! each direction.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

const CHUNK_BYTES: usize = 256 * 1024;
/// The maximum number of chunks in flight in one direction. Full chunks hold 512 MiB, which is 40 ms at 12 GB/s.
/// Loopback is slower than that, so this limit is never the bottleneck.
const CHUNKS_MAX: usize = 2_048;

/// Listens until the process ends.
pub struct Proxy {
    one_way_us: Arc<AtomicU64>,
}

struct DelayedChunk {
    bytes: Vec<u8>,
    length: usize,
    due: Instant,
}

impl Proxy {
    /// Forwards connections from `listen` to `target`. The initial delay is zero.
    pub fn start(listen: SocketAddr, target: SocketAddr) -> Result<Proxy> {
        let listener = TcpListener::bind(listen).with_context(|| format!("listen on {listen}"))?;
        let one_way_us = Arc::new(AtomicU64::new(0));
        let delay = one_way_us.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // A client that can't be served sees its connection close, as without a proxy.
                if let Err(error) = serve(client, target, &delay) {
                    eprintln!("proxy: {error:#}");
                }
            }
        });
        Ok(Proxy { one_way_us })
    }

    /// Sets the round-trip time for all bytes that arrive from now on.
    pub fn set_round_trip(&self, round_trip: Duration) {
        let one_way_us = u64::try_from(round_trip.as_micros() / 2).unwrap_or(u64::MAX);
        self.one_way_us.store(one_way_us, Ordering::Relaxed);
    }
}

fn serve(client: TcpStream, target: SocketAddr, delay: &Arc<AtomicU64>) -> Result<()> {
    let server = TcpStream::connect(target).with_context(|| format!("connect to {target}"))?;
    for stream in [&client, &server] {
        stream.set_nodelay(true).context("set TCP_NODELAY")?;
    }
    let back = (server.try_clone().context("share a socket")?, client.try_clone().context("share a socket")?);
    for (from, to) in [(client, server), back] {
        let (full, inbox) = sync_channel(CHUNKS_MAX);
        let (empty, spare) = channel();
        let delay = delay.clone();
        std::thread::spawn(move || receive(from, &full, &spare, &delay));
        std::thread::spawn(move || deliver(to, &inbox, &empty));
    }
    Ok(())
}

/// Reads data as soon as it arrives, so that the delay never closes the sender's TCP window.
fn receive(
    mut from: TcpStream,
    full: &SyncSender<DelayedChunk>,
    spare: &Receiver<Vec<u8>>,
    delay: &AtomicU64,
) {
    loop {
        let mut bytes = spare.try_recv().unwrap_or_else(|_| vec![0; CHUNK_BYTES]);
        let length = match from.read(&mut bytes) {
            Ok(0) => return,
            Ok(length) => length,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(_) => return,
        };
        let due = Instant::now() + Duration::from_micros(delay.load(Ordering::Relaxed));
        // A small chunk is copied, so that it does not hold a large buffer during the delay.
        let bytes = if length < CHUNK_BYTES / 8 { bytes[..length].to_vec() } else { bytes };
        if full.send(DelayedChunk { bytes, length, due }).is_err() {
            return;
        }
    }
}

fn deliver(mut to: TcpStream, inbox: &Receiver<DelayedChunk>, empty: &Sender<Vec<u8>>) {
    while let Ok(DelayedChunk { bytes, length, due }) = inbox.recv() {
        let wait = due.saturating_duration_since(Instant::now());
        if !wait.is_zero() {
            std::thread::sleep(wait);
        }
        if to.write_all(&bytes[..length]).is_err() {
            break;
        }
        if bytes.len() == CHUNK_BYTES && empty.send(bytes).is_err() {
            // The receiving thread has ended, but the queued chunks are still delivered.
            continue;
        }
    }
    // The connection closes after all data is delivered. The peer may have closed it already.
    let _ = to.shutdown(Shutdown::Both);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a connection through a proxy to an echo server.
    fn echo(round_trip: Duration) -> TcpStream {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let target = server.local_addr().unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = server.accept().unwrap();
            let mut reader = stream.try_clone().unwrap();
            std::io::copy(&mut reader, &mut stream)
        });
        let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        Proxy::start(free, target).unwrap().set_round_trip(round_trip);
        TcpStream::connect(free).unwrap()
    }

    #[test]
    fn a_byte_comes_back_after_a_round_trip() {
        let mut stream = echo(Duration::from_millis(80));
        for _ in 0..3 {
            let started = Instant::now();
            stream.write_all(b"x").unwrap();
            stream.read_exact(&mut [0]).unwrap();
            assert!(started.elapsed() >= Duration::from_millis(80));
        }
    }

    #[test]
    fn chunks_are_delayed_concurrently_and_arrive_in_order() {
        let mut stream = echo(Duration::from_millis(200));
        let sent: Vec<u8> = (0..8_000_000u32).map(|number| (number % 251) as u8).collect();
        let mut writer = stream.try_clone().unwrap();
        let bytes = sent.clone();
        let started = Instant::now();
        let sender = std::thread::spawn(move || writer.write_all(&bytes));
        let mut received = vec![0; sent.len()];
        stream.read_exact(&mut received).unwrap();
        sender.join().unwrap().unwrap();
        assert!(received == sent, "bytes were changed");
        // Sending only one chunk in each round trip would take over six seconds.
        assert!(started.elapsed() < Duration::from_secs(3), "{:?}", started.elapsed());
    }
}
