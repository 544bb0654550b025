//! A node's permission to change anything for a link that another fleet could recover, or that could have moved on
//! since a backup (ADR 31).
//!
//! The permission reaches the link's Kafka clients and registries through their dialer. A change that finds it expired
//! reads the claims and the record's stamp first, so an idle node reads nothing.

use std::sync::Arc;
use std::time::Duration;

use catalog::ownership::{Outdated, RecordStamps, Takeover};
use catalog::{Link, LinkId};
use futures_util::future::BoxFuture;
use kafka::auth::dial::GuardedDial;
use kafka::client::Dial;
use kafka::net::connection::{Gate, WriteGuard, WriteKind};
use kafka::{Client, ClientConfig};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::clusters::known_stamps::KnownStamps;
use crate::clusters::last_writers;
use crate::clusters::recovery_store::{self, LastChange, RECHECK_WAIT, Standing, StoreError};
use crate::config::timeouts::OWNERSHIP;
use crate::support::clock::Uptime;

/// The age from which a reading is renewed. The rest of [`OWNERSHIP`] covers a reading that waits for a silent broker.
pub const RENEW_AFTER: Duration = Duration::from_secs(4);
/// A connection to a silent broker is replaced after this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest wait of one change. Its task then handles it as a request that was not sent.
const ADMISSION_WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause after a reading that has failed, and before a change is refused.
const RETRY_WAIT: Duration = Duration::from_millis(250);

/// What a node has read of the claims. The caller supplies the time.
#[derive(Clone, Debug, Default)]
pub struct Readings {
    /// The start of the last reading that found no takeover.
    owned_at: Option<Duration>,
    /// The log end of the records at that reading.
    granted_at_end: Option<i64>,
    pub taken: Option<Takeover>,
    /// What the last reading holds against this node's catalog, which may only lag behind its fleet's.
    pub doubt: Option<Outdated>,
    /// The reason why the last reading has failed.
    pub error: Option<String>,
}

impl Readings {
    fn record(
        &mut self,
        generation: u64,
        stamps: RecordStamps,
        began_at: Duration,
        found: Result<Standing, StoreError>,
    ) {
        (self.error, self.doubt) = (None, None);
        match found {
            Ok(Standing { takeover: Some(takeover), .. }) if takeover.generation > generation => {
                self.taken = Some(takeover)
            }
            Ok(Standing { last_change: Ok(last_change), .. }) => {
                self.doubt =
                    last_change.evidence(generation).filter(|evidence| stamps.is_contradicted_by(*evidence));
                if self.doubt.is_none() {
                    self.owned_at = Some(began_at);
                }
            }
            // A destination that refuses the topic must not stop the link.
            Err(StoreError::Refused(_))
            | Ok(Standing {
                last_change: Err(StoreError::Refused(_) | StoreError::NotReadable(_) | StoreError::Damaged(_)),
                ..
            }) => self.owned_at = Some(began_at),
            Err(error) | Ok(Standing { last_change: Err(error), .. }) => self.error = Some(error.to_string()),
        }
    }

    fn is_younger_than(&self, age: Duration, now: Duration) -> bool {
        self.owned_at.is_some_and(|at| now < at + age)
    }

    fn is_owner(&self, now: Duration) -> bool {
        self.taken.is_none() && self.is_younger_than(OWNERSHIP, now)
    }
}

pub struct Ownership {
    link: LinkId,
    pub generation: u64,
    pub keeps_record: bool,
    stamps: KnownStamps,
    /// This client has its own connections, so that no slow write delays a reading.
    destination: Client,
    clock: Uptime,
    readings: Mutex<Readings>,
    reader: tokio::sync::Mutex<()>,
    /// Signals each change that has asked for the permission.
    pub used: Notify,
}

/// The dialers for a link's clients.
pub struct LinkDials {
    pub source: Arc<dyn Dial>,
    /// This dialer also serves the schema registries.
    pub destination: Arc<dyn Dial>,
    /// A link without a recovery record cannot be taken, so it needs a permission only while its catalog is in question.
    pub ownership: Option<Arc<Ownership>>,
}

impl LinkDials {
    pub fn new(
        link: &Link,
        destination: &ClientConfig,
        dial: Arc<dyn Dial>,
        clock: Uptime,
        stamps: KnownStamps,
    ) -> Self {
        if !link.keeps_record() && stamps.unproven(&link.id).is_none() {
            stamps.note_ownership(&link.id);
            return Self { source: dial.clone(), destination: dial, ownership: None };
        }
        let client =
            Client::for_cluster(destination.clone(), dial.clone(), link.destination_cluster_id.clone());
        let ownership = Arc::new(Ownership {
            link: link.id.clone(),
            generation: link.ownership.generation,
            keeps_record: link.keeps_record(),
            stamps,
            destination: client.with_own_connections(REQUEST_TIMEOUT),
            clock,
            readings: Mutex::new(Readings { taken: link.ownership.taken, ..Readings::default() }),
            reader: tokio::sync::Mutex::default(),
            used: Notify::new(),
        });
        let at_source = Arc::new(SourceGuard(ownership.clone()));
        let at_destination = Arc::new(DestinationGuard(ownership.clone()));
        Self {
            source: Arc::new(GuardedDial { dial: dial.clone(), guard: at_source }),
            destination: Arc::new(GuardedDial { dial, guard: at_destination }),
            ownership: Some(ownership),
        }
    }
}

impl Ownership {
    pub fn is_held(&self) -> bool {
        self.readings.lock().is_owner(self.clock.now())
    }

    pub fn readings(&self) -> Readings {
        self.readings.lock().clone()
    }

    /// Reads the claims, unless the last reading is recent or has found a takeover.
    pub async fn renew(&self) {
        let _turn = self.reader.lock().await;
        let known = self.readings();
        if known.taken.is_some() || known.is_younger_than(RENEW_AFTER, self.clock.now()) {
            return;
        }
        if known.error.is_some() || known.doubt.is_some() {
            sleep(RETRY_WAIT).await;
        }
        let (began_at, expects_record) = (self.clock.now(), self.stamps.of(&self.link).expects_record);
        let mut seen_end = known.granted_at_end.filter(|_| self.stamps.has_owned(&self.link));
        let found = self.read_standing(&mut seen_end).await;
        // The reading may have missed a record that was first written meanwhile, or may have seen a later stamp.
        let stamps = RecordStamps { expects_record, ..self.stamps.of(&self.link) };
        let is_stamped = matches!(found, Ok(Standing { last_change: Ok(LastChange::Stamped { .. }), .. }));
        let mut readings = known.clone();
        readings.record(self.generation, stamps, began_at, found);
        if readings.owned_at == Some(began_at)
            && !is_stamped
            && let Some((link, starts)) = self.stamps.unproven(&self.link)
        {
            match Box::pin(last_writers::find_surprise(&self.destination, &link, starts)).await {
                Ok(batch) => readings.doubt = batch.map(Outdated::WrittenMirror),
                Err(error) => readings.error = Some(error.to_string()),
            }
            if readings.doubt.is_some() || readings.error.is_some() {
                readings.owned_at = known.owned_at;
            }
        }
        if readings.owned_at == Some(began_at) {
            readings.granted_at_end = seen_end;
            self.stamps.note_ownership(&self.link);
        }
        *self.readings.lock() = readings;
    }

    async fn read_standing(&self, seen_end: &mut Option<i64>) -> Result<Standing, StoreError> {
        if !self.keeps_record {
            return Ok(Standing { takeover: None, last_change: Ok(LastChange::Unknown) });
        }
        let has_owned = self.stamps.has_owned(&self.link);
        let stamp_wait = if has_owned { RECHECK_WAIT } else { OWNERSHIP };
        let reading = recovery_store::standing(&self.destination, &self.link, stamp_wait, seen_end);
        let too_slow = |_| StoreError::Unavailable("the destination is too slow".into());
        let mut found = timeout(OWNERSHIP, reading).await.map_err(too_slow)??;
        if has_owned && found.last_change.is_err() {
            found.last_change = Ok(LastChange::Unknown);
        }
        Ok(found)
    }

    /// Waits for the permission, and returns a gate that is open while the node has it.
    async fn admit(self: &Arc<Self>, limit: Duration) -> Gate {
        self.used.notify_one();
        if !self.is_held() {
            let _ = timeout(limit.min(ADMISSION_WAIT_MAX), Box::pin(self.read_until_decided())).await;
        }
        let ownership = self.clone();
        Arc::new(move || ownership.is_held())
    }

    async fn read_until_decided(&self) {
        while !self.is_held() {
            if self.readings().taken.is_some() {
                // The link runs on until the catalog has the takeover, and its tasks may retry at once.
                return sleep(RETRY_WAIT).await;
            }
            self.renew().await;
        }
    }
}

/// Returns the client with which one API request makes its changes at a link's destination.
pub(super) fn guarded_destination(
    link: &Link,
    config: ClientConfig,
    dial: Arc<dyn Dial>,
    stamps: KnownStamps,
) -> Client {
    let created = Instant::now();
    let dials = LinkDials::new(link, &config, dial, Uptime::new(move || created.elapsed()), stamps);
    Client::for_cluster(config, dials.destination, link.destination_cluster_id.clone())
}

struct DestinationGuard(Arc<Ownership>);

impl WriteGuard for DestinationGuard {
    fn admit(&self, _: WriteKind, limit: Duration) -> BoxFuture<'_, Gate> {
        Box::pin(self.0.admit(limit))
    }
}

struct SourceGuard(Arc<Ownership>);

impl WriteGuard for SourceGuard {
    fn admit(&self, kind: WriteKind, limit: Duration) -> BoxFuture<'_, Gate> {
        Box::pin(async move {
            let gate = self.0.admit(limit).await;
            if kind != WriteKind::AclDeletion {
                return gate;
            }
            // A lost destination must not keep the source's producers blocked.
            let ownership = self.0.clone();
            Arc::new(move || ownership.readings().taken.is_none()) as Gate
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const STAMPS: RecordStamps = RecordStamps { last_ms: 50, expects_record: true, outdated: None };

    fn claim(generation: u64) -> Result<Standing, StoreError> {
        Ok(Standing {
            takeover: Some(Takeover { generation, at_ms: 0 }),
            last_change: Ok(LastChange::Unknown),
        })
    }

    fn stamp(generation: u64, stamp_ms: i64) -> Result<Standing, StoreError> {
        Ok(Standing { takeover: None, last_change: Ok(LastChange::Stamped { generation, stamp_ms }) })
    }

    #[test]
    fn ownership_runs_from_the_start_of_the_last_successful_reading() {
        for found in
            [stamp(2, 50), stamp(1, 99), claim(1), claim(2), Err(StoreError::Refused("denied".into()))]
        {
            let mut readings = Readings::default();
            assert!(!readings.is_owner(Duration::ZERO));
            readings.record(2, STAMPS, SECOND, found);
            readings.record(2, STAMPS, 5 * SECOND, Err(StoreError::Unavailable("no leader".into())));
            assert!(readings.is_owner(OWNERSHIP));
            assert!(!readings.is_owner(SECOND + OWNERSHIP));
        }
    }

    #[test]
    fn a_takeover_ends_the_ownership_at_once_and_for_good() {
        let mut readings = Readings::default();
        for found in [claim(2), claim(3), claim(2)] {
            readings.record(2, STAMPS, SECOND, found);
        }
        assert!(!readings.is_owner(SECOND));
    }

    #[test]
    fn only_a_lasting_obstacle_to_the_stamp_lets_the_link_go_on() {
        for (error, goes_on) in
            [(StoreError::NotReadable("why".into()), true), (StoreError::Unavailable("why".into()), false)]
        {
            let mut readings = Readings::default();
            readings.record(2, STAMPS, SECOND, Ok(Standing { takeover: None, last_change: Err(error) }));
            assert_eq!(readings.is_owner(SECOND), goes_on);
        }
    }

    #[test]
    fn a_newer_stamp_grants_nothing_until_the_catalog_has_it() {
        let mut readings = Readings::default();
        readings.record(2, STAMPS, SECOND, stamp(2, 51));
        assert_eq!(
            (readings.is_owner(SECOND), readings.doubt),
            (false, Some(Outdated::NewerRecord { stamp_ms: 51 }))
        );
        readings.record(2, RecordStamps { last_ms: 51, ..STAMPS }, SECOND, stamp(2, 51));
        assert_eq!((readings.is_owner(SECOND), readings.doubt), (true, None));
    }
}
