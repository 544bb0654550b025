//! Sends many requests to one broker. The time limit applies to each response, so it does not depend on their number.
//!
//! The modules here build on that:
//!
//! - `commit` reads and commits groups at the destination, each of which is a `job`.
//! - `write` sends every commit, through a gate.
//! - `scan` limits what rounds read from a cluster with many groups.
//! - `read` reads groups and log end offsets in bulk.
//! - `coordinators` finds the broker to read each group from.

pub(super) mod commit;
pub(crate) mod coordinators;
mod job;
pub(crate) mod read;
pub(super) mod scan;
pub(super) mod write;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kafka::api::groups::{self, GroupOffsets, OffsetQuery};
use kafka::{Client, Connection, Error, ErrorCode, Metadata};
use tokio::time::timeout;

use crate::sync::group_errors::GROUP_ID_NOT_FOUND;

/// The number of groups in a request that must be small, or whose result must be used at once.
pub const GROUPS_PER_REQUEST: usize = 20;

/// The maximum number of requests in flight.
pub const REQUESTS_MAX: usize = 16;

/// Leaves the time limit to the client's request timeout.
pub const CLIENT_LIMIT: Duration = Duration::MAX;

/// The number of groups in one read. With 100 partitions each, the response has about 1 MiB.
pub const GROUPS_PER_BULK_REQUEST: usize = 500;
/// The number of such reads in flight to one broker.
const BULK_REQUESTS_MAX: usize = 2;

/// The offsets of each group, or its error. A group that does not exist has no offsets.
pub type Fetched = BTreeMap<String, Result<GroupOffsets, ErrorCode>>;

#[derive(Clone, Copy)]
pub struct Requests<'a> {
    pub client: &'a Client,
    pub limit: Duration,
}

impl<'a> Requests<'a> {
    pub fn of(client: &'a Client) -> Self {
        Self { client, limit: CLIENT_LIMIT }
    }

    pub async fn within<T>(
        self,
        what: &'static str,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let too_late = |_| Error::Deadline { address: "a broker".into(), what, after: self.limit };
        timeout(self.limit, request).await.map_err(too_late)?
    }

    pub async fn metadata(self, topics: &[&str]) -> Result<Metadata, Error> {
        self.within("Metadata", Box::pin(self.client.metadata(Some(topics)))).await
    }

    pub async fn connect(self, broker: i32) -> Result<Connection, Error> {
        self.within("a new connection", Box::pin(self.client.group_connection(broker))).await
    }

    /// Passes the responses to `take` in order. The first failure ends all requests, so a lost broker costs one timeout.
    pub async fn pipeline<T, F: Future<Output = Result<T, Error>>>(
        self,
        what: &'static str,
        in_flight_max: usize,
        requests: Vec<F>,
        mut take: impl FnMut(T),
    ) -> Result<(), Error> {
        let mut responses = stream::iter(requests).buffered(in_flight_max);
        while let Some(response) = self.within(what, async { responses.next().await.transpose() }).await? {
            take(response);
        }
        Ok(())
    }

    /// Reads offsets from their coordinator. A response that exceeds the size limit is requested again in parts.
    pub async fn offsets(
        self,
        broker: i32,
        mut queries: &[OffsetQuery<'_>],
        is_stable: bool,
        mut take: impl FnMut(Fetched),
    ) -> Result<(), Error> {
        let mut size = GROUPS_PER_BULK_REQUEST;
        while !queries.is_empty() {
            let connection = self.connect(broker).await?;
            if !groups::reads_many_groups(&connection) {
                size = 1;
            }
            let in_flight_max = if size > GROUPS_PER_REQUEST { BULK_REQUESTS_MAX } else { REQUESTS_MAX };
            let reads = queries.chunks(size).map(|some| fetch(&connection, some, is_stable)).collect();
            let advance = |fetched| {
                queries = &queries[size.min(queries.len())..];
                take(fetched);
            };
            match self.pipeline("OffsetFetch", in_flight_max, reads, advance).await {
                Err(Error::ListTooLarge { .. }) if size > GROUPS_PER_REQUEST => size = GROUPS_PER_REQUEST,
                Err(Error::ListTooLarge { .. }) if size > 1 => size = 1,
                result => return result,
            }
        }
        Ok(())
    }
}

async fn fetch(
    connection: &Connection,
    queries: &[OffsetQuery<'_>],
    is_stable: bool,
) -> Result<Fetched, Error> {
    let mut response = groups::offsets(connection, queries, is_stable).await?;
    let mut fetched = Fetched::new();
    for query in queries {
        let offsets = match response.remove(query.group) {
            None | Some(Err(GROUP_ID_NOT_FOUND)) => Ok(GroupOffsets::new()),
            Some(result) => result,
        };
        fetched.insert(query.group.to_owned(), offsets);
    }
    Ok(fetched)
}
