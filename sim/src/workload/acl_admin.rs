//! The ACL workload: its random plan, and an administrator that creates and deletes source ACLs while the
//! link syncs them. Only Lockstep writes ACLs at the destination.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use broker::Acl;
use kafka_protocol::messages::ApiKey;

use crate::env::clusters::Side;
use crate::env::rng::SeededRng;
use crate::env::time::SimTime;
use crate::faults::cluster::SimCluster;
use crate::faults::interceptor::RequestFault;
use crate::faults::plan::{FaultKind, ScheduledFault};
use crate::model::intent::MANUAL_MIRROR_INFIX;

pub const HOST: &str = "administrator";

/// The percentage of seeds that sync ACLs.
const PERCENT: u64 = 30;
const PAUSE_MS: RangeInclusive<u64> = 300..=3_000;
/// With this pause, only a script changes ACLs.
pub const NEVER: Duration = Duration::from_secs(300 * 86_400);
const INITIAL_COUNT: RangeInclusive<u64> = 0..=40;
const SYNC_MS: [u64; 3] = [1_000, 2_000, 5_000];
const MODES: [&str; 3] = ["owned", "owned", "mirror"];
pub const EVERY_ACL: &str = r#"{"aclFilters":[{"resourceFilter":{},"accessFilter":{}}]}"#;

const FAULTS_MAX: u64 = 5;
const LASTS_MS: RangeInclusive<u64> = 50..=8_000;
const LATE_MS: RangeInclusive<u64> = 1..=12_000;
const APIS: [ApiKey; 4] =
    [ApiKey::DescribeAcls, ApiKey::DescribeAcls, ApiKey::CreateAcls, ApiKey::DeleteAcls];
/// UNKNOWN_SERVER_ERROR, REQUEST_TIMED_OUT, NOT_CONTROLLER, CLUSTER_AUTHORIZATION_FAILED, INVALID_REQUEST and
/// SECURITY_DISABLED.
const CODES: [i16; 6] = [-1, 7, 41, 31, 42, 54];
/// Only one broker lags at a time, and for less than a sync interval. An ACL that two brokers lack, or that one lacks
/// for long, is indistinguishable from a deleted ACL.
const BEHIND_EVERY: Duration = Duration::from_secs(4);
/// The lagging broker is usually the one that Lockstep asks first.
const BEHIND: [i32; 5] = [1, 1, 1, 2, 3];
const BEHIND_AFTER_MS: RangeInclusive<u64> = 0..=3_000;
const BEHIND_MS: RangeInclusive<u64> = 100..=900;

/// Kafka's codes for resource types, pattern types, operations and permissions.
pub const TOPIC: i8 = 2;
pub const GROUP: i8 = 3;
pub const LITERAL: i8 = 3;
pub const PREFIXED: i8 = 4;
const ALL: i8 = 2;
pub const READ: i8 = 3;
pub const WRITE: i8 = 4;
pub const DESCRIBE: i8 = 8;
pub const DENY: i8 = 2;
pub const ALLOW: i8 = 3;

#[derive(Clone, Debug)]
pub struct AclPlan {
    /// The average time between two ACL changes at the source.
    pub pause: Duration,
    /// The number of ACLs generated before the run starts.
    pub initial_count: u64,
    pub configs: BTreeMap<String, String>,
    pub faults: Vec<ScheduledFault>,
}

impl AclPlan {
    pub fn from_seed(seed: u64, busy: Duration) -> Option<Self> {
        let mut rng = SeededRng::new(seed, "acls");
        if !rng.percent(PERCENT) {
            return None;
        }
        let (sync_ms, mode) = (*rng.pick(&SYNC_MS), *rng.pick(&MODES));
        let synced =
            Self::synced(milliseconds(&mut rng, PAUSE_MS), rng.between(INITIAL_COUNT), sync_ms, mode);
        Some(Self { faults: random_faults(&mut rng, busy), ..synced })
    }

    /// Returns a plan that syncs all ACLs and has no faults.
    pub fn synced(pause: Duration, first: u64, sync_ms: u64, mode: &str) -> Self {
        let configs = [
            ("acl.sync.enable", "true".to_owned()),
            ("acl.filters", EVERY_ACL.to_owned()),
            ("acl.sync.ms", sync_ms.to_string()),
            ("acl.sync.mode", mode.to_owned()),
        ];
        Self {
            pause,
            initial_count: first,
            configs: configs.map(|(key, value)| (key.to_owned(), value)).into(),
            faults: Vec::new(),
        }
    }
}

fn milliseconds(rng: &mut SeededRng, range: RangeInclusive<u64>) -> Duration {
    Duration::from_millis(rng.between(range))
}

fn random_faults(rng: &mut SeededRng, busy: Duration) -> Vec<ScheduledFault> {
    let last_ms = u64::try_from(busy.as_millis()).unwrap_or(u64::MAX);
    let mut faults = Vec::new();
    for _ in 0..rng.between(0..=FAULTS_MAX) {
        let request_fault = match rng.between(0..=5) {
            0 => RequestFault::Delay(milliseconds(rng, LATE_MS)),
            1 => RequestFault::DelayAfterDisconnect(milliseconds(rng, LATE_MS)),
            2 => RequestFault::Drop,
            3 => RequestFault::LoseResponse,
            _ => RequestFault::Reject(*rng.pick(&CODES)),
        };
        let kind = FaultKind::Requests {
            side: *rng.pick(&Side::BOTH),
            api: *rng.pick(&APIS),
            request_fault,
            percent: *rng.pick(&[20, 50, 100]),
            lasts: milliseconds(rng, LASTS_MS),
        };
        faults.push(ScheduledFault { at: milliseconds(rng, 1..=last_ms), kind });
    }
    let mut from = Duration::ZERO;
    while from < busy {
        if rng.percent(80) {
            let (side, broker) = (*rng.pick(&Side::BOTH), *rng.pick(&BEHIND));
            let kind = FaultKind::AclsBehind { side, broker, lasts: milliseconds(rng, BEHIND_MS) };
            faults.push(ScheduledFault { at: from + milliseconds(rng, BEHIND_AFTER_MS), kind });
        }
        from += BEHIND_EVERY;
    }
    faults.retain(|fault| fault.at < busy);
    faults
}

impl fmt::Display for AclPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pause, initial_count: first, configs, .. } = self;
        writeln!(f, "  {first} ACLs, which change every {pause:?}: {configs:?}")
    }
}

/// Returns the ACL that allows `principal` to read `topic`.
pub fn read_acl(topic: &str, principal: &str) -> Acl {
    Acl {
        resource_type: TOPIC,
        pattern_type: LITERAL,
        resource_name: topic.to_owned(),
        principal: principal.to_owned(),
        host: "*".to_owned(),
        operation: READ,
        permission: ALLOW,
    }
}

pub fn matches_topic(acl: &Acl, topic: &str) -> bool {
    let name = acl.resource_name.as_str();
    acl.resource_type == TOPIC
        && match acl.pattern_type {
            PREFIXED => topic.starts_with(name),
            _ => [topic, "*"].contains(&name),
        }
}

pub fn allows_write_to(acl: &Acl, topic: &str) -> bool {
    acl.permission == ALLOW && [ALL, WRITE].contains(&acl.operation) && matches_topic(acl, topic)
}

/// Returns true for a group ACL, which is never withheld because of a mirror.
pub fn is_group_acl(acl: &Acl) -> bool {
    acl.resource_type == GROUP
}

/// The simulated administrator that creates and deletes ACLs at the source.
#[derive(Clone)]
pub struct AclAdmin {
    pub seed: u64,
    pub busy: Duration,
    pub acls: AclPlan,
    pub topics: Vec<String>,
    pub time: SimTime,
    pub source: SimCluster,
}

impl AclAdmin {
    /// Creates the source's ACLs before the run starts.
    pub fn create_initial_acls(&self, destination: &SimCluster) {
        let mut rng = SeededRng::new(self.seed, "first acls");
        let first = (0..self.acls.initial_count).map(|_| self.random_acl(&mut rng)).collect();
        self.source.cluster.with(|state| state.acls = Some(first));
        destination.cluster.with(|state| state.acls = Some(BTreeSet::new()));
    }

    /// Runs the administrator's host, which changes ACLs during the busy period.
    pub async fn run(self) -> turmoil::Result {
        let mut rng = SeededRng::new(self.seed, HOST);
        let twice_ms = u64::try_from(self.acls.pause.as_millis() * 2).unwrap_or(u64::MAX);
        while self.time.elapsed() < self.busy {
            tokio::time::sleep(Duration::from_millis(rng.between(0..=twice_ms))).await;
            let new = self.random_acl(&mut rng);
            let (grants, which) = (rng.percent(70), rng.next());
            self.source.cluster.with(|state| {
                let Some(acls) = &mut state.acls else { return };
                if grants {
                    tracing::info!("{HOST}: grants {new:?}");
                    acls.insert(new);
                } else if let Some(old) = acls.iter().nth(which as usize % acls.len().max(1)).cloned() {
                    tracing::info!("{HOST}: revokes {old:?}");
                    acls.remove(&old);
                }
            });
        }
        std::future::pending().await
    }

    /// Generates an ACL. Mirrors are named differently from their sources, so some ACLs name a mirror topic.
    fn random_acl(&self, rng: &mut SeededRng) -> Acl {
        let topic = rng.pick(&self.topics).clone();
        let (resource_type, pattern_type, resource_name) = match rng.between(0..=9) {
            0..3 => (GROUP, LITERAL, format!("app-{}", rng.between(1..=3))),
            3 | 4 => (TOPIC, LITERAL, topic),
            5..8 => (TOPIC, LITERAL, format!("{topic}{MANUAL_MIRROR_INFIX}{}", rng.between(1..=8))),
            8 => (TOPIC, PREFIXED, format!("{topic}.")),
            _ => (TOPIC, LITERAL, "*".to_owned()),
        };
        Acl {
            resource_type,
            pattern_type,
            resource_name,
            principal: format!("User:{}", rng.pick(&["a", "b", "c", "d"])),
            host: "*".to_owned(),
            operation: match resource_type {
                GROUP => READ,
                _ => *rng.pick(&[READ, READ, WRITE, WRITE, ALL, DESCRIBE]),
            },
            permission: if rng.percent(15) { DENY } else { ALLOW },
        }
    }
}
