//! Caches the tickets for each broker, and keeps the library's blocking calls away from the runtime.
//!
//! Each broker has its own ticket-granting ticket and service ticket, which are replaced together ahead of their
//! expiry. A login with cached tickets therefore never waits for the KDC, not even behind another broker's request.
//!
//! A call into the library cannot be cancelled. It runs on its own thread and holds a lock until it returns, so a
//! frozen KDC occupies one thread for each set of credentials, and does not delay a shutdown.

use std::sync::Arc;
use std::time::Duration;

use gssapi::{Context, Credential, ErrorKind};
use runtime::address::host_of;
use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, timeout};

use super::KerberosLogin;
use crate::auth::http::HttpError;
use crate::auth::oauth::{Cache, FetchFuture, Renewal};

/// The time for which a dial waits for its tickets. The request goes on, and a later dial finds its result.
const DIAL_WAIT: Duration = Duration::from_secs(6);
/// The library needs up to half a minute for each request before it gives up, or reaches the realm's last KDC.
const FETCH_TIMEOUT: Duration = Duration::from_secs(120);
/// A wrong key is tried once in this time for all brokers, because a KDC may lock the account after a few attempts.
const WRONG_KEY_PAUSE: Duration = Duration::from_secs(60);
/// Each further rejection lengthens the pause by this factor. The third pause then outlasts the 30 minutes after which
/// Active Directory usually forgets failed attempts.
const WRONG_KEY_FACTOR: u32 = 6;
/// A key that the KDC accepts again is in use after this time. A changed keytab has no pause.
const WRONG_KEY_PAUSE_MAX: Duration = Duration::from_secs(3_600);

pub(super) const REACH_THE_KDC: &str =
    "every node must reach a KDC of its krb5.conf directly, also if the cluster has a relay";

/// The tickets for one broker.
type Tickets = Arc<Mutex<Arc<Credential>>>;
/// The right to send requests to the KDC. It holds the last rejection of the key.
type KdcLock = Arc<Mutex<Option<Rejection>>>;
/// The identity of a cluster in the caches, and its login.
type Account = (Arc<str>, KerberosLogin);

/// The KDC's last rejection of a key.
pub(super) struct Rejection {
    /// The message for the requests during the pause. It is `None` once a dial has ended the pause.
    pub message: Option<String>,
    pause: Duration,
    pause_ends_at: Instant,
}

impl Rejection {
    pub fn after(previous: Option<&Self>, cause: &str, now: Instant) -> Self {
        let pause = previous
            .map_or(WRONG_KEY_PAUSE, |previous| (previous.pause * WRONG_KEY_FACTOR).min(WRONG_KEY_PAUSE_MAX));
        let message = format!(
            "{cause}; the KDC may lock the account, so this node pauses for {}, or until the keytab changes",
            humantime::format_duration(pause)
        );
        Self { message: Some(message), pause, pause_ends_at: now + pause }
    }
}

#[derive(Clone, Default)]
pub(crate) struct TicketCache {
    /// The tickets by their account and `SERVICE@HOST`.
    tickets: Cache<(Account, String), Tickets>,
    locks: Arc<parking_lot::Mutex<Vec<(Account, KdcLock)>>>,
}

/// A login that has begun.
pub(crate) struct KerberosProof {
    pub context: parking_lot::Mutex<Context>,
    pub first_message: Vec<u8>,
    key: (Account, String),
    tickets: Tickets,
}

impl TicketCache {
    /// Begins a login to the broker at `address`.
    ///
    /// # Errors
    /// Returns the cause and the fix if there is no valid ticket in time.
    pub async fn prove(
        &self,
        cluster: Arc<str>,
        login: KerberosLogin,
        address: &str,
    ) -> Result<KerberosProof, String> {
        let host = host_of(address);
        let (target, name) = (format!("{}@{host}", login.service), format!("{}/{host}", login.service));
        let cause = match timeout(DIAL_WAIT, self.begin((cluster, login), target)).await {
            Ok(Ok(proof)) => return Ok(proof),
            Ok(Err(cause)) => cause,
            Err(_) => {
                format!("the KDC or the name service did not respond within {DIAL_WAIT:?}; {REACH_THE_KDC}")
            }
        };
        Err(format!("cannot get a ticket for {name}: {cause}"))
    }

    /// Records the broker's verdict. Refused tickets are replaced, because the broker may have a new key.
    pub fn report(&self, proof: &KerberosProof, is_accepted: bool) {
        self.tickets.report(&proof.key, |held| Arc::ptr_eq(held, &proof.tickets), is_accepted);
    }

    async fn begin(&self, account: Account, target: String) -> Result<KerberosProof, String> {
        let request = (self.lock_of(&account), account.1.clone(), target.clone());
        let fetch = move || -> FetchFuture<Tickets> {
            let (lock, login, target) = request.clone();
            Box::pin(async move { request_tickets(lock, login, target).await.map_err(HttpError::permanent) })
        };
        let renewal = Renewal { request_timeout: FETCH_TIMEOUT, ..Renewal::new(Arc::new(fetch)) };
        let (login, key) = (account.1.clone(), (account, target.clone()));
        let tickets = self.tickets.get(&key, renewal).await.map_err(|error| error.message)?;
        let started = on_thread(tickets.clone(), move |held| Context::start(held.clone(), &target)).await?;
        let (context, first_message) = started.map_err(|error| login.explain(&error))?;
        Ok(KerberosProof { context: context.into(), first_message, key, tickets })
    }

    pub(super) fn lock_of(&self, account: &Account) -> KdcLock {
        let (mut locks, now) = (self.locks.lock(), Instant::now());
        // A rejection outlasts its pause, because the next pause depends on it.
        let was_rejected = |lock: &KdcLock| {
            lock.try_lock().is_ok_and(|last| {
                last.as_ref().is_some_and(|last| now < last.pause_ends_at + WRONG_KEY_PAUSE_MAX)
            })
        };
        locks.retain(|(_, lock)| Arc::strong_count(lock) > 1 || was_rejected(lock));
        if let Some((_, lock)) = locks.iter().find(|(known, _)| known == account) {
            // Only a dial ends a pause, so the renewal of old tickets does not keep trying a replaced keytab.
            if let Ok(mut last) = lock.try_lock()
                && let Some(last) = last.as_mut()
                && last.pause_ends_at <= now
            {
                last.message = None;
            }
            return lock.clone();
        }
        let lock = KdcLock::default();
        locks.push((account.clone(), lock.clone()));
        lock
    }
}

async fn request_tickets(
    lock: KdcLock,
    login: KerberosLogin,
    target: String,
) -> Result<(Tickets, Duration), String> {
    let now = Instant::now();
    on_thread(lock, move |rejection| -> Result<(Tickets, Duration), String> {
        if let Some(message) = rejection.as_ref().and_then(|last| last.message.clone()) {
            return Err(message);
        }
        let acquired = login.acquire().inspect_err(|error| {
            if error.kind == ErrorKind::WrongKey {
                *rejection = Some(Rejection::after(rejection.as_ref(), &login.explain(error), now));
            }
        });
        let credential = Arc::new(acquired.map_err(|error| login.explain(&error))?);
        *rejection = None;
        // The start of a login leaves the service ticket in the credential.
        let (context, _) =
            Context::start(credential.clone(), &target).map_err(|error| login.explain(&error))?;
        Ok((Arc::new(Mutex::new(credential)), context.lifetime()))
    })
    .await?
}

/// Runs `work` on a new thread, which keeps the lock even if the caller stops waiting.
pub(super) async fn on_thread<S: Send + 'static, T: Send + 'static>(
    lock: Arc<Mutex<S>>,
    work: impl FnOnce(&mut S) -> T + Send + 'static,
) -> Result<T, String> {
    let mut guard = lock.lock_owned().await;
    let (sender, receiver) = oneshot::channel();
    let thread = std::thread::Builder::new().name("kerberos".to_owned());
    thread
        .spawn(move || drop(sender.send(work(&mut guard))))
        .map_err(|error| format!("cannot start a thread: {error}"))?;
    receiver.await.map_err(|_| "the thread for Kerberos ended without a result".to_owned())
}
