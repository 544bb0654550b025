//! Connections for requests that must not share a control connection.
//!
//! A long list delays every response behind it, and closes its connection if it exceeds the limit. A controller
//! mutation quota (KIP-599) can mute a connection for minutes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::{Client, ConnectionSlot};
use crate::error::{Error, ErrorCode};
use crate::net::connection::Connection;

/// The timeout in a request to the controller. The broker responds when the controller has finished, or after
/// this time.
pub(crate) const CREATE_TIMEOUT: Duration = Duration::from_secs(20);
/// The client's deadline, which adds a margin for the broker's overhead to [`CREATE_TIMEOUT`].
pub(crate) const CREATE_DEADLINE: Duration = Duration::from_secs(25);

/// The longest time that a mutation waits for its quota. Its caller reports a longer wait and retries.
const QUOTA_WAIT_MAX: Duration = Duration::from_secs(5);

/// The number of further connections to a transaction coordinator while many requests wait for it.
const TRANSACTION_CONNECTIONS: usize = 4;
const TRANSACTION_REQUESTS_PER_CONNECTION: usize = 8;
const TRANSACTION_REQUESTS_MAX: usize = TRANSACTION_CONNECTIONS * TRANSACTION_REQUESTS_PER_CONNECTION;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    TopicList,
    Acls {
        broker: i32,
    },
    Groups {
        broker: i32,
    },
    Records {
        broker: i32,
    },
    Transactions {
        broker: i32,
        index: usize,
    },
    Mutations,
    /// Mutations that a broker of a ZooKeeper cluster has refused because it is not the controller.
    Controller,
}

#[derive(Default)]
pub(super) struct Dedicated {
    slots: Mutex<BTreeMap<Purpose, ConnectionSlot>>,
    /// For each transaction coordinator, the permits and the index of the connection that was chosen last.
    coordinators: Mutex<BTreeMap<i32, (Arc<Semaphore>, usize)>>,
    /// The end of the latest throttle time. The lock is held while a mutation is in flight.
    throttled_until: tokio::sync::Mutex<Option<Instant>>,
}

impl Client {
    /// Returns the connection to a broker that only ACL requests use.
    ///
    /// # Errors
    /// Returns [`Error::UnknownBroker`] if the last metadata does not list the broker, or the error of the dial.
    pub async fn acl_connection(&self, broker: i32) -> Result<Connection, Error> {
        let address = self.inner.brokers.lock().get(&broker).cloned().ok_or(Error::UnknownBroker(broker))?;
        self.dedicated(Purpose::Acls { broker }, address).await
    }

    /// Returns the connection to a broker that only group requests use. A group coordinator can hang while its broker
    /// serves all other requests.
    ///
    /// # Errors
    /// Returns [`Error::UnknownBroker`] if the metadata does not list the broker, or the error of the dial.
    pub async fn group_connection(&self, broker: i32) -> Result<Connection, Error> {
        self.dedicated_to_broker(Purpose::Groups { broker }, broker).await
    }

    /// Returns the connection to a broker on which stops read records. A Fetch that hangs or closes it delays no
    /// other request.
    ///
    /// # Errors
    /// Returns [`Error::UnknownBroker`] if the metadata does not list the broker, or the error of the dial.
    pub async fn record_connection(&self, broker: i32) -> Result<Connection, Error> {
        self.dedicated_to_broker(Purpose::Records { broker }, broker).await
    }

    async fn dedicated_to_broker(&self, purpose: Purpose, broker: i32) -> Result<Connection, Error> {
        let known = self.inner.brokers.lock().get(&broker).cloned();
        let address = match known {
            Some(address) => address,
            None => {
                self.metadata(Some(&[])).await?.brokers.remove(&broker).ok_or(Error::UnknownBroker(broker))?
            }
        };
        self.dedicated(purpose, address).await
    }

    /// Returns a connection to a transaction coordinator, and a permit to hold during the request.
    ///
    /// A request names only one transactional id, and the broker replicates its result before it reads the next request
    /// of that connection. Many concurrent requests therefore leave the control connection and use several others.
    pub(super) async fn transaction_connection(
        &self,
        broker: i32,
    ) -> Result<(Connection, Option<OwnedSemaphorePermit>), Error> {
        let (permits, index) = {
            let mut coordinators = self.inner.dedicated.coordinators.lock();
            let (permits, index) = coordinators
                .entry(broker)
                .or_insert_with(|| (Arc::new(Semaphore::new(TRANSACTION_REQUESTS_MAX)), 0));
            *index = (*index + 1) % TRANSACTION_CONNECTIONS;
            (permits.clone(), *index)
        };
        let is_busy =
            TRANSACTION_REQUESTS_MAX - permits.available_permits() >= TRANSACTION_REQUESTS_PER_CONNECTION;
        let permit = permits.acquire_owned().await.ok();
        let address = self.inner.brokers.lock().get(&broker).filter(|_| is_busy).cloned();
        let connection = match address {
            Some(address) => self.dedicated(Purpose::Transactions { broker, index }, address).await?,
            None => self.control(broker).await?,
        };
        Ok((connection, permit))
    }

    /// Opens the connections that the first CreateTopics request needs.
    ///
    /// # Errors
    /// Returns the error of the first dial or request that fails.
    pub async fn prepare_mutations(&self) -> Result<(), Error> {
        self.metadata(Some(&[])).await?;
        self.mutation_connection().await.map(drop)
    }

    /// Returns true if the response to this client's last mutation had a throttle time.
    pub async fn are_mutations_throttled(&self) -> bool {
        self.inner.dedicated.throttled_until.lock().await.is_some()
    }

    pub(crate) async fn mutation_connection(&self) -> Result<Connection, Error> {
        self.dedicated_to_any_broker(Purpose::Mutations).await
    }

    /// Returns a connection to the broker that [`Client::any_broker`] selects.
    pub(super) async fn dedicated_to_any_broker(&self, purpose: Purpose) -> Result<Connection, Error> {
        let address: Arc<str> = self.any_broker().await?.address().into();
        let dialled = self.dedicated(purpose, address.clone()).await;
        if dialled.is_err() {
            // An idle control connection does not notice that its broker is gone, and would be selected again.
            for slot in self.inner.slots.lock().values() {
                if let Ok(mut slot) = slot.try_lock() {
                    slot.take_if(|connection| connection.address() == &*address);
                }
            }
        }
        dialled
    }

    async fn dedicated(&self, purpose: Purpose, address: Arc<str>) -> Result<Connection, Error> {
        let slot = self.inner.dedicated.slots.lock().entry(purpose).or_default().clone();
        let mut slot = slot.lock().await;
        match slot.as_ref().filter(|open| open.closed().is_none() && open.address() == &*address) {
            Some(connection) => Ok(connection.clone()),
            None => Ok(slot.insert(self.open_verified(address).await?).clone()),
        }
    }

    /// Sends a request that creates or deletes partitions. `code` extracts the error code from a response.
    ///
    /// With KRaft, any broker forwards the request. With ZooKeeper, a broker that is not the controller returns
    /// `NOT_CONTROLLER`, and the request is then sent to the controller. Nothing is sent during a throttle time,
    /// and a request that the quota has rejected is sent again after it.
    ///
    /// # Errors
    /// Returns [`Error::MutationQuota`] instead of a long wait, the error of `send`, or the error of the dial.
    pub(crate) async fn send_to_controller<T, F>(
        &self,
        send: impl Fn(Connection) -> F,
        code: impl Fn(&T) -> i16,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let wait_until = Instant::now() + QUOTA_WAIT_MAX;
        let turn = tokio::time::timeout(CREATE_DEADLINE, self.inner.dedicated.throttled_until.lock()).await;
        let mut throttled_until = turn.map_err(|_| Error::NotSent { address: self.bootstrap() })?;
        loop {
            if let Some(until) = throttled_until.filter(|until| *until > Instant::now()) {
                if until > wait_until {
                    return Err(Error::MutationQuota { seconds: (until - Instant::now()).as_secs() + 1 });
                }
                tokio::time::sleep_until(until).await;
            }
            let mut connection = self.mutation_connection().await?;
            let mut response = send(connection.clone()).await?;
            if code(&response) == ErrorCode::NOT_CONTROLLER.0
                && let Some(address) = self.controller_address().await?
            {
                connection = self.dedicated(Purpose::Controller, address).await?;
                response = send(connection.clone()).await?;
            }
            *throttled_until = connection.muted_until();
            if code(&response) != ErrorCode::THROTTLING_QUOTA_EXCEEDED.0 || throttled_until.is_none() {
                return Ok(response);
            }
        }
    }

    async fn controller_address(&self) -> Result<Option<Arc<str>>, Error> {
        let mut metadata = self.metadata(Some(&[])).await?;
        Ok(metadata.controller.and_then(|controller| metadata.brokers.remove(&controller)))
    }
}
