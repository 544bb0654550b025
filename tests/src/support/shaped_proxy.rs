//! A TCP proxy that acts like a poor network: it limits the rate, adds a delay and forgets idle connections.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

/// Connections take turns on the shared line with chunks of this size.
const CHUNK_BYTES: usize = 2_048;
const UNLIMITED_CHUNK_BYTES: usize = 64 * 1024;
const CHUNKS_UNDER_WAY_MAX: usize = 256;
/// The length of the line's queue. It keeps the line busy if a thread wakes up late.
const QUEUE_TIME: Duration = Duration::from_millis(50);

/// The properties of the network. By default it is perfect.
#[derive(Clone, Copy, Debug, Default)]
pub struct Shape {
    /// The rate in each direction, which all connections share.
    pub bytes_per_second: Option<u64>,
    pub round_trip: Duration,
    /// After this time without traffic, a connection silently drops all bytes.
    pub forgets_after: Option<Duration>,
}

/// The proxy's counters since its shape was set.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// The bytes that were carried in both directions.
    pub carried_bytes: u64,
    /// The bytes that were sent on forgotten connections.
    pub dropped_bytes: u64,
}

#[derive(Default)]
struct Line {
    shape: Shape,
    traffic: Traffic,
    /// The time until which each direction is busy.
    busy_until: [Option<Instant>; 2],
}

/// A proxy on a loopback port. It listens until the process ends.
pub struct ShapedProxy {
    address: SocketAddr,
    line: Arc<Mutex<Line>>,
}

impl ShapedProxy {
    pub fn start(target: SocketAddr) -> Result<ShapedProxy> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let proxy = ShapedProxy { address: listener.local_addr()?, line: Arc::default() };
        let line = proxy.line.clone();
        // If the target is down, the client sees its connection close.
        thread::spawn(move || {
            listener.incoming().flatten().for_each(|client| drop(serve(client, target, &line)))
        });
        Ok(proxy)
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn set_shape(&self, shape: Shape) {
        *lock(&self.line) = Line { shape, ..Line::default() };
    }

    pub fn traffic(&self) -> Traffic {
        lock(&self.line).traffic
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn serve(client: TcpStream, target: SocketAddr, line: &Arc<Mutex<Line>>) -> io::Result<()> {
    let server = TcpStream::connect(target)?;
    let used_at = Arc::new(Mutex::new(Instant::now()));
    let back = (server.try_clone()?, client.try_clone()?);
    for (direction, (mut from, mut to)) in [(client, server), back].into_iter().enumerate() {
        to.set_nodelay(true)?;
        let (line, used_at) = (line.clone(), used_at.clone());
        let (under_way, arriving) = sync_channel::<(Instant, Vec<u8>)>(CHUNKS_UNDER_WAY_MAX);
        thread::spawn(move || {
            let mut buffer = vec![0; UNLIMITED_CHUNK_BYTES];
            while let Ok(length @ 1..) = from.read(&mut buffer) {
                let size = lock(&line).shape.bytes_per_second.map_or(length, |_| CHUNK_BYTES);
                for chunk in buffer[..length].chunks(size) {
                    let Some(due) = transmit(&line, direction, &used_at, chunk.len() as u64) else {
                        continue;
                    };
                    // On a real network, a reset discards the bytes that the sender's kernel still holds.
                    if !matches!(from.take_error(), Ok(None))
                        || under_way.send((due, chunk.to_vec())).is_err()
                    {
                        return;
                    }
                }
            }
        });
        thread::spawn(move || {
            let _ = arriving.iter().try_for_each(|(due, chunk)| {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                to.write_all(&chunk)
            });
            let _ = to.shutdown(Shutdown::Both);
        });
    }
    Ok(())
}

/// Waits for room on the line. Returns the time at which the bytes arrive, or `None` if they are dropped.
fn transmit(line: &Mutex<Line>, direction: usize, used_at: &Mutex<Instant>, bytes: u64) -> Option<Instant> {
    let (mut line, now) = (lock(line), Instant::now());
    let Shape { bytes_per_second, round_trip, forgets_after } = line.shape;
    if forgets_after.is_some_and(|limit| lock(used_at).elapsed() > limit) {
        line.traffic.dropped_bytes += bytes;
        return None;
    }
    *lock(used_at) = now;
    let time = Duration::from_secs_f64(bytes_per_second.map_or(0.0, |rate| bytes as f64 / rate as f64));
    let sent_at = line.busy_until[direction].unwrap_or(now).max(now) + time;
    line.busy_until[direction] = Some(sent_at);
    line.traffic.carried_bytes += bytes;
    drop(line);
    thread::sleep((sent_at - now).saturating_sub(QUEUE_TIME));
    Some(sent_at + round_trip / 2)
}
