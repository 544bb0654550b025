//! Accepts the connections of relays, and checks their tokens.
//!
//! The port may be open to the internet. Connections that have not proved a token are limited in number and in
//! time, and at the limit the oldest one is closed.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use peers::dial::{Accepted, Listen};
use peers::tls::anonymous::{Acceptor, ChannelBinding};
use runtime::address::Address;
use runtime::stream::BoxedStream;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::Hub;
use super::session::Session;
use crate::token;
use crate::warning_limit::WarningLimit;
use crate::wire::{self, Command, Greeting, Hello, Purpose, bounded_ascii};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Each of these connections can make the node buffer about 100 KiB.
const HANDSHAKES_MAX: usize = 256;
/// The limit for the control connections of one relay to this node.
const SESSIONS_MAX: usize = 32;
/// The delay after a failed accept, which usually means that the process has no free file descriptor.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Anyone can cause a warning here, so at most one is logged in this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// An unknown name and a wrong secret get the same response, so that a stranger cannot find names.
const WRONG_TOKEN: &str = "the fleet has no relay with this token; it may have been deleted or created again";
const UNKNOWN_SESSION: &str = "this node did not request the connection; each node needs an address of its own \
     (--relay-advertise), and not that of a shared load balancer";

struct Listener {
    hub: Hub,
    acceptor: Acceptor,
    warnings: WarningLimit,
}

/// The role of a connection that has proved its token.
enum Admission {
    Control(Registration, mpsc::Receiver<Command>),
    Data(Arc<Session>, u64),
}

impl Hub {
    /// Accepts relays until the future is dropped.
    pub async fn serve(self, mut listen: Box<dyn Listen>, acceptor: Acceptor) {
        self.0.is_listening.store(true, Ordering::Relaxed);
        let listener =
            Arc::new(Listener { hub: self, acceptor, warnings: WarningLimit::new(WARNING_INTERVAL) });
        let mut handshakes: VecDeque<AbortHandle> = VecDeque::new();
        loop {
            match listen.accept().await {
                Ok(accepted) => {
                    handshakes.retain(|task| !task.is_finished());
                    if handshakes.len() >= HANDSHAKES_MAX {
                        handshakes.pop_front().iter().for_each(AbortHandle::abort);
                    }
                    handshakes.push_back(tokio::spawn(listener.clone().handle(accepted)).abort_handle());
                }
                Err(error) => {
                    if listener.warnings.allows() {
                        tracing::warn!(%error, "cannot accept connections from relays");
                    }
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }
}

impl Listener {
    async fn handle(self: Arc<Self>, Accepted { stream, from }: Accepted) {
        match timeout(HANDSHAKE_TIMEOUT, self.greet(stream, &from)).await {
            // A new task keeps the session from counting as a handshake.
            Ok(Ok((stream, Admission::Control(registration, queue)))) => drop(tokio::spawn(async move {
                let Registration { hub, session, .. } = &registration;
                tracing::info!(
                    relay = &*session.relay,
                    host = session.process.host,
                    from,
                    "a relay has connected"
                );
                session.serve(stream, queue, hub.0.state.subscribe()).await;
                tracing::warn!(relay = &*session.relay, reason = session.close_reason(), "lost a relay");
            })),
            Ok(Ok((stream, Admission::Data(session, request)))) => {
                // Nobody waits for a connection that arrives after its dial has timed out.
                if let Some(reply) = session.take_request(request) {
                    let _ = reply.send(Ok(stream));
                }
            }
            Ok(Err(error)) => tracing::debug!(from, %error, "a connection to the relay port has ended"),
            Err(_) => tracing::debug!(from, "a connection to the relay port proved no token in time"),
        }
    }

    async fn greet(&self, stream: BoxedStream, from: &str) -> io::Result<(BoxedStream, Admission)> {
        let (mut stream, binding) = self.acceptor.accept(stream).await?;
        let hello: Hello = wire::receive(&mut stream).await?;
        match self.admit(&hello, &binding, from) {
            Ok((welcome, admission)) => wire::send(&mut stream, &welcome).await.map(|()| (stream, admission)),
            Err(reason) => {
                if self.warnings.allows() {
                    tracing::warn!(
                        relay = bounded_ascii(&hello.relay),
                        from,
                        reason,
                        "refused a relay's connection"
                    );
                }
                wire::send(&mut stream, &Greeting::Refused { reason: reason.to_owned() }).await?;
                Err(io::Error::other(reason))
            }
        }
    }

    fn admit(
        &self,
        hello: &Hello,
        binding: &ChannelBinding,
        from: &str,
    ) -> Result<(Greeting, Admission), &'static str> {
        let shared = &self.hub.0;
        let directory = shared.state.borrow().directory.clone();
        let relay = directory.relays.by_name.get(&hello.relay);
        let Some(relay) = relay.filter(|relay| token::is_relay_proof(&relay.keys, binding, &hello.proof))
        else {
            shared.refused_connections.fetch_add(1, Ordering::Relaxed);
            return Err(WRONG_TOKEN);
        };
        let mut admission = Err(WRONG_TOKEN);
        shared.state.send_if_modified(|state| {
            // The relay may have been deleted during the check of its proof.
            let is_current = state.directory.relays.by_name.get(&hello.relay) == Some(relay);
            let Some(found) = state.relays.get_mut(&hello.relay).filter(|_| is_current) else { return false };
            admission = match (&hello.purpose, found.sessions.get(&hello.session)) {
                (Purpose::Data { request }, Some(session)) => Ok(Admission::Data(session.clone(), *request)),
                (Purpose::Data { .. }, None) => Err(UNKNOWN_SESSION),
                (Purpose::Control { .. }, Some(_)) => Err("another connection has the same session id"),
                (Purpose::Control { .. }, None) if found.sessions.len() >= SESSIONS_MAX => {
                    Err("too many processes use this token; stop some of them")
                }
                (Purpose::Control { process, dialled }, None) => {
                    let ip = Address::parse(from).map_or(from, |from| from.written_host).to_owned();
                    let (session, queue) = Session::new(
                        hello.relay.clone(),
                        process,
                        (ip, dialled.clone()),
                        found.counters.clone(),
                    );
                    found.sessions.insert(hello.session, session.clone());
                    Ok(Admission::Control(
                        Registration { hub: self.hub.clone(), session, id: hello.session },
                        queue,
                    ))
                }
            };
            matches!(admission, Ok(Admission::Control(..)))
        });
        let proof = token::node_proof(&relay.keys, binding);
        Ok((Greeting::Welcome { proof, node: directory.node_name.to_string() }, admission?))
    }
}

/// Closes a session and removes it from the hub when it is dropped, even by a panic. The relay then dials again.
struct Registration {
    hub: Hub,
    session: Arc<Session>,
    id: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.session.close("has disconnected".to_owned());
        self.hub.0.state.send_modify(|state| {
            if let Some(relay) = state.relays.get_mut(&self.session.relay) {
                relay.sessions.remove(&self.id);
            }
        });
    }
}
