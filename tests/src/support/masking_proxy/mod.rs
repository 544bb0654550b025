//! A proxy that makes one real broker offer only the request versions of a [`Profile`]. A request that the profile
//! does not allow closes its connection and fails [`MaskingProxy::check`].
//!
//! This module moves frames between sockets, and `mask` reads and rewrites them.

mod mask;

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use anyhow::{Context, Result, ensure};
use broker::{ApiKey, Profile};
use bytes::Bytes;

use crate::support::ports::PortLease;
use mask::{Mask, Route};

pub struct MaskingProxy {
    shared: Arc<Shared>,
    port: PortLease,
}

struct Shared {
    mask: Mask,
    is_closed: AtomicBool,
    drops_fetches: AtomicBool,
    violations: Mutex<BTreeSet<String>>,
}

impl MaskingProxy {
    /// Starts a proxy for a cluster with a single broker. `cluster_id` replaces the cluster's own id.
    pub fn start(broker: &str, profile: Profile, cluster_id: Option<&'static str>) -> Result<MaskingProxy> {
        let broker: SocketAddr = broker.parse().context("the address of a single broker")?;
        let port = PortLease::take()?;
        let listener = TcpListener::bind(port.address()).context("listen")?;
        let mask = Mask { profile, cluster_id, port: port.port().into() };
        let shared = Arc::new(Shared {
            mask,
            is_closed: false.into(),
            drops_fetches: false.into(),
            violations: Mutex::default(),
        });
        let proxy = MaskingProxy { shared: shared.clone(), port };
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| shared.is_open()) {
                let shared = shared.clone();
                thread::spawn(move || shared.serve(&client, broker));
            }
        });
        Ok(proxy)
    }

    pub fn bootstrap(&self) -> String {
        self.port.address().to_string()
    }

    /// Closes each connection that carries a Fetch from now on.
    pub fn drop_fetches(&self) {
        self.shared.drops_fetches.store(true, Ordering::SeqCst);
    }

    /// Makes the broker unreachable. Each open connection closes at its next frame.
    pub fn close(&self) {
        self.shared.is_closed.store(true, Ordering::SeqCst);
        // This wakes the listener's thread, if it still runs.
        let _ = TcpStream::connect(self.port.address());
    }

    /// Fails if a client has sent a request that the profile does not allow, or if a frame could not be decoded.
    pub fn check(&self) -> Result<()> {
        let violations = self.shared.violations.lock().unwrap_or_else(PoisonError::into_inner);
        ensure!(violations.is_empty(), "the proxy saw {violations:?}");
        Ok(())
    }
}

impl Drop for MaskingProxy {
    fn drop(&mut self) {
        self.close();
    }
}

impl Shared {
    fn is_open(&self) -> bool {
        !self.is_closed.load(Ordering::SeqCst)
    }

    fn serve(&self, client: &TcpStream, broker: SocketAddr) -> Option<()> {
        let broker = &TcpStream::connect(broker).ok()?;
        client.set_nodelay(true).and(broker.set_nodelay(true)).ok()?;
        let close = || [client, broker].iter().for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
        let (sender, receiver) = mpsc::channel();
        thread::scope(|scope| {
            scope.spawn(|| {
                self.pass_responses(broker, client, receiver);
                close();
            });
            self.pass_requests(client, broker, sender);
            close();
        });
        Some(())
    }

    fn pass_requests(&self, client: &TcpStream, broker: &TcpStream, pending: Sender<Route>) -> Option<()> {
        loop {
            let route = self.note_violation(self.mask.request(self.read_frame(client)?))?;
            if let Route::Forward { key, frame, .. } = &route {
                if *key == ApiKey::Fetch && self.drops_fetches.load(Ordering::SeqCst) {
                    return None;
                }
                write_frame(broker, frame)?;
            }
            pending.send(route).ok()?;
        }
    }

    fn pass_responses(&self, broker: &TcpStream, client: &TcpStream, pending: Receiver<Route>) -> Option<()> {
        loop {
            let response = match pending.recv().ok()? {
                Route::Respond(frame) => frame,
                Route::Forward { key, version, .. } => {
                    self.note_violation(self.mask.response(key, version, self.read_frame(broker)?))?
                }
            };
            write_frame(client, &response)?;
        }
    }

    fn note_violation<T>(&self, result: Result<T>) -> Option<T> {
        let violations = || self.violations.lock().unwrap_or_else(PoisonError::into_inner);
        result.map_err(|error| violations().insert(format!("{error:#}"))).ok()
    }

    fn read_frame(&self, mut stream: &TcpStream) -> Option<Bytes> {
        let mut length = [0; 4];
        stream.read_exact(&mut length).ok()?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut frame).ok()?;
        self.is_open().then(|| frame.into())
    }
}

fn write_frame(mut stream: &TcpStream, frame: &[u8]) -> Option<()> {
    let length = u32::try_from(frame.len()).ok()?.to_be_bytes();
    stream.write_all(&[&length[..], frame].concat()).ok()
}
