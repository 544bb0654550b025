//! Polls several brokers for metadata and returns the newest response (ADR 18).
//!
//! A broker that has lost its controller keeps serving its old metadata and reports no error.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::MetadataRequest;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::dedicated::Purpose;
use super::poll_set::{PollSet, PolledBroker};
use super::{Client, metadata_request};
use crate::client::metadata::{Metadata, newest};
use crate::error::Error;

/// The time that a call waits for a second response after the first. If a broker misses a wait, later calls
/// do not wait for that broker until it has responded again.
const SECOND_RESPONSE_WAIT: Duration = Duration::from_secs(1);
/// The time that a call waits for a third response after the second.
const THIRD_RESPONSE_WAIT: Duration = Duration::from_millis(250);
/// If no member has responded after this long, the call also tries the bootstrap list and the other brokers.
const FALLBACK_AFTER: Duration = Duration::from_secs(1);

/// A response with the id of its member, or with `None` for the fallback request. The fallback's broker is
/// unknown and may also be a member, so its response is used only if no member responds.
type Response = (Option<i32>, Result<Metadata, Error>);

impl Client {
    /// Returns the newest metadata of these topics, or of all topics.
    pub(super) async fn poll_metadata(&self, topics: Option<&[&str]>) -> Result<Metadata, Error> {
        // The list of all topics can take megabytes. The poll therefore names no topics, and only the broker
        // with the newest response is asked for the list.
        let polled = self.poll_named(topics.unwrap_or_default()).await?;
        if topics.is_some() {
            return Ok(polled);
        }
        let connection = self.dedicated_to_any_broker(Purpose::TopicList).await?;
        self.request_metadata(&connection, &metadata_request(None)).await
    }

    async fn poll_named(&self, topics: &[&str]) -> Result<Metadata, Error> {
        let request = metadata_request(Some(topics));
        let mut first = None;
        if self.inner.poll_set.lock().is_empty() {
            let response = self.request_from_any_broker(&request).await?;
            self.adopt(None, &response);
            if self.inner.poll_set.lock().is_empty() {
                return Ok(response);
            }
            first = Some(response);
        }
        let (broker, response) = self.poll(Arc::new(request), first).await?;
        self.adopt(broker, &response);
        Ok(response)
    }

    /// Polls the members concurrently. Returns the newest response and its broker, or else the fallback's
    /// response.
    async fn poll(
        &self,
        request: Arc<MetadataRequest>,
        mut fallback: Option<Metadata>,
    ) -> Result<(Option<i32>, Metadata), Error> {
        let members = self.inner.poll_set.lock().members_to_poll();
        let (sender, mut receiver) = mpsc::channel::<Response>(members.len() + 1);
        let mut awaited: Vec<Arc<PolledBroker>> =
            members.iter().filter(|m| m.is_responsive()).cloned().collect();
        for member in members {
            // The task outlives the call, so a late response still raises the highest epochs.
            let (client, request, sender) = (self.clone(), request.clone(), sender.clone());
            tokio::spawn(async move {
                let response = client.request_from_member(&member, &request).await;
                member.set_responsive(response.is_ok());
                let _ = sender.try_send((Some(member.broker), response));
            });
        }
        let mut responses = BTreeMap::new();
        let mut failure = None;
        let mut fallback_sender = fallback.is_none().then_some(sender);
        let wait = if fallback.is_some() { SECOND_RESPONSE_WAIT } else { FALLBACK_AFTER };
        let mut deadline = Instant::now() + wait;
        loop {
            let has_response = !responses.is_empty() || fallback.is_some();
            let is_overdue = awaited.is_empty() || Instant::now() >= deadline;
            if is_overdue && (has_response || failure.is_some()) {
                break;
            }
            if is_overdue && let Some(sender) = fallback_sender.take() {
                let (client, request) = (self.clone(), request.clone());
                tokio::spawn(async move {
                    drop(sender.try_send((None, client.request_from_any_broker(&request).await)))
                });
            }
            let next = match is_overdue {
                true => Ok(receiver.recv().await),
                false => timeout_at(deadline, receiver.recv()).await,
            };
            match next {
                Ok(Some((Some(broker), response))) => {
                    awaited.retain(|member| member.broker != broker);
                    let Ok(response) = response else { continue };
                    responses.insert(broker, response);
                    let wait = if responses.len() == 1 { SECOND_RESPONSE_WAIT } else { THIRD_RESPONSE_WAIT };
                    deadline = Instant::now() + wait;
                }
                Ok(Some((None, Ok(response)))) => fallback = Some(response),
                Ok(Some((None, Err(error)))) => failure = Some(error),
                Ok(None) => break,
                Err(_) => {}
            }
        }
        awaited.iter().for_each(|member| member.set_responsive(false));
        let trusted = self.inner.poll_set.lock().trusted;
        match newest(&responses, trusted).and_then(|broker| responses.remove_entry(&broker)) {
            Some((broker, response)) => Ok((Some(broker), response)),
            None => Ok((None, fallback.ok_or(failure.unwrap_or(Error::UnknownBroker(-1)))?)),
        }
    }

    async fn request_from_member(
        &self,
        member: &PolledBroker,
        request: &MetadataRequest,
    ) -> Result<Metadata, Error> {
        let mut slot = member.connection.lock().await;
        let connection = match slot.as_ref().filter(|connection| connection.closed().is_none()) {
            Some(connection) => connection.clone(),
            // Every response is checked for the cluster id, and nothing else is sent on this connection.
            None => slot.insert(self.open(member.address.clone()).await?).clone(),
        };
        drop(slot);
        let response = self.request_metadata(&connection, request).await;
        if matches!(response, Err(Error::WrongCluster { .. })) {
            member.connection.lock().await.take();
        }
        response
    }

    async fn request_from_any_broker(&self, request: &MetadataRequest) -> Result<Metadata, Error> {
        let response = self.request_metadata(&self.any_broker().await?, request).await;
        if matches!(response, Err(Error::WrongCluster { .. })) {
            // The address belongs to another cluster now. DNS may have been fixed since, so start from the bootstrap list.
            self.inner.slots.lock().clear();
            self.inner.brokers.lock().clear();
        }
        response
    }

    /// Takes the broker list from the newest response, and points [`Client::any_broker`] at the broker that gave it.
    fn adopt(&self, broker: Option<i32>, response: &Metadata) {
        self.inner.brokers.lock().clone_from(&response.brokers);
        // Without a cluster id, the client cannot check whether a listed address leads to the same cluster.
        if self.inner.cluster_id.is_some() {
            let mut poll_set = self.inner.poll_set.lock();
            poll_set.trusted = broker;
            poll_set.update(&response.brokers, Instant::now());
        }
        let Some(address) = self.trusted_address() else { return };
        let shared = self.inner.slots.lock().get(&None).cloned();
        // A locked slot is being dialled. The next call checks which broker that dial reached.
        if let Some(Ok(mut shared)) = shared.as_ref().map(|shared| shared.try_lock()) {
            shared.take_if(|connection| connection.address() != &*address);
        }
    }

    /// Returns the address of the broker that gave the newest metadata, if several brokers were compared.
    pub(super) fn trusted_address(&self) -> Option<Arc<str>> {
        let broker = self.inner.poll_set.lock().trusted?;
        self.inner.brokers.lock().get(&broker).cloned()
    }

    /// Clears the poll set, so that the next call tries one broker at a time. A wrong password then costs
    /// only one login per call.
    pub(super) fn clear_poll_set(&self) {
        *self.inner.poll_set.lock() = PollSet::default();
    }
}
