//! ACLs: what a seed draws of them, and who grants and revokes at the source while the link syncs them. Nobody but the
//! product writes any at the destination.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use broker::Acl;
use kafka_protocol::messages::ApiKey;

use crate::asked::BY_HAND;
use crate::chance::Chance;
use crate::clusters::{Embedded, Side};
use crate::faults::{Fault, Kind};
use crate::mischief::Trick;
use crate::time::Time;

pub const HOST: &str = "administrator";

/// In so many seeds of a hundred they are synced.
const PERCENT: u64 = 30;
const PAUSE_MS: RangeInclusive<u64> = 300..=3_000;
const FIRST: RangeInclusive<u64> = 0..=40;
const SYNC_MS: [u64; 3] = [1_000, 2_000, 5_000];
const MODES: [&str; 3] = ["owned", "owned", "mirror"];
const EVERY_ACL: &str = r#"{"aclFilters":[{"resourceFilter":{},"accessFilter":{}}]}"#;

const FAULTS_MAX: u64 = 5;
const LASTS_MS: RangeInclusive<u64> = 50..=8_000;
const LATE_MS: RangeInclusive<u64> = 1..=12_000;
const APIS: [ApiKey; 4] =
    [ApiKey::DescribeAcls, ApiKey::DescribeAcls, ApiKey::CreateAcls, ApiKey::DeleteAcls];
/// Unknown, timed out, not controller, not allowed, invalid request, no authorizer.
const CODES: [i16; 6] = [-1, 7, 41, 31, 42, 54];
/// One broker at a time is behind the others, and for less than there is between two rounds: what two brokers lack,
/// or one for long, is gone as far as anybody can tell.
const BEHIND_EVERY: Duration = Duration::from_secs(4);
/// Mostly the one that the product asks first.
const BEHIND: [i32; 5] = [1, 1, 1, 2, 3];
const BEHIND_AFTER_MS: RangeInclusive<u64> = 0..=3_000;
const BEHIND_MS: RangeInclusive<u64> = 100..=900;

/// Kafka's codes.
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const ALL: i8 = 2;
const READ: i8 = 3;
const WRITE: i8 = 4;
const DESCRIBE: i8 = 8;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

#[derive(Clone, Debug)]
pub struct Acls {
    /// Between two changes at the source, on average.
    pub pause: Duration,
    /// There from the beginning.
    pub first: u64,
    pub configs: BTreeMap<String, String>,
    pub faults: Vec<Fault>,
}

impl Acls {
    pub fn of(seed: u64, busy: Duration) -> Option<Self> {
        let mut chance = Chance::of(seed, "acls");
        if !chance.percent(PERCENT) {
            return None;
        }
        let (sync_ms, mode) = (*chance.pick(&SYNC_MS), *chance.pick(&MODES));
        let synced = Self::synced(milliseconds(&mut chance, PAUSE_MS), chance.between(FIRST), sync_ms, mode);
        Some(Self { faults: draw_faults(&mut chance, busy), ..synced })
    }

    /// All of them, with nothing in the way.
    pub fn synced(pause: Duration, first: u64, sync_ms: u64, mode: &str) -> Self {
        let configs = [
            ("acl.sync.enable", "true".to_owned()),
            ("acl.filters", EVERY_ACL.to_owned()),
            ("acl.sync.ms", sync_ms.to_string()),
            ("acl.sync.mode", mode.to_owned()),
        ];
        Self {
            pause,
            first,
            configs: configs.map(|(key, value)| (key.to_owned(), value)).into(),
            faults: Vec::new(),
        }
    }
}

fn milliseconds(chance: &mut Chance, range: RangeInclusive<u64>) -> Duration {
    Duration::from_millis(chance.between(range))
}

fn draw_faults(chance: &mut Chance, busy: Duration) -> Vec<Fault> {
    let last_ms = u64::try_from(busy.as_millis()).unwrap_or(u64::MAX);
    let mut faults = Vec::new();
    for _ in 0..chance.between(0..=FAULTS_MAX) {
        let trick = match chance.between(0..=5) {
            0 => Trick::Delay(milliseconds(chance, LATE_MS)),
            1 => Trick::Overdue(milliseconds(chance, LATE_MS)),
            2 => Trick::Drop,
            3 => Trick::LoseAnswer,
            _ => Trick::Refuse(*chance.pick(&CODES)),
        };
        let kind = Kind::Requests {
            side: *chance.pick(&Side::BOTH),
            api: *chance.pick(&APIS),
            trick,
            percent: *chance.pick(&[20, 50, 100]),
            lasts: milliseconds(chance, LASTS_MS),
        };
        faults.push(Fault { at: milliseconds(chance, 1..=last_ms), kind });
    }
    let mut from = Duration::ZERO;
    while from < busy {
        if chance.percent(80) {
            let (side, broker) = (*chance.pick(&Side::BOTH), *chance.pick(&BEHIND));
            let kind = Kind::AclsBehind { side, broker, lasts: milliseconds(chance, BEHIND_MS) };
            faults.push(Fault { at: from + milliseconds(chance, BEHIND_AFTER_MS), kind });
        }
        from += BEHIND_EVERY;
    }
    faults.retain(|fault| fault.at < busy);
    faults
}

impl fmt::Display for Acls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pause, first, configs, .. } = self;
        writeln!(f, "  {first} ACLs, which change every {pause:?}: {configs:?}")
    }
}

pub fn is_about(acl: &Acl, topic: &str) -> bool {
    let name = acl.resource_name.as_str();
    acl.resource_type == TOPIC
        && match acl.pattern_type {
            PREFIXED => topic.starts_with(name),
            _ => [topic, "*"].contains(&name),
        }
}

pub fn lets_write_to(acl: &Acl, topic: &str) -> bool {
    acl.permission == ALLOW && [ALL, WRITE].contains(&acl.operation) && is_about(acl, topic)
}

/// No mirror is in its way.
pub fn is_of_a_group(acl: &Acl) -> bool {
    acl.resource_type == GROUP
}

/// Who grants and revokes at the source.
#[derive(Clone)]
pub struct Administrator {
    pub seed: u64,
    pub busy: Duration,
    pub acls: Acls,
    pub topics: Vec<String>,
    pub time: Time,
    pub source: Embedded,
}

impl Administrator {
    /// Before anything runs.
    pub fn begin(&self, destination: &Embedded) {
        let mut chance = Chance::of(self.seed, "first acls");
        let first = (0..self.acls.first).map(|_| self.draw(&mut chance)).collect();
        self.source.cluster.with(|state| state.acls = Some(first));
        destination.cluster.with(|state| state.acls = Some(BTreeSet::new()));
    }

    /// Its host, as long as the busy time lasts.
    pub async fn run(self) -> turmoil::Result {
        let mut chance = Chance::of(self.seed, HOST);
        let twice_ms = u64::try_from(self.acls.pause.as_millis() * 2).unwrap_or(u64::MAX);
        while self.time.elapsed() < self.busy {
            tokio::time::sleep(Duration::from_millis(chance.between(0..=twice_ms))).await;
            let new = self.draw(&mut chance);
            let (grants, which) = (chance.percent(70), chance.next());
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

    /// Mirrors have names of their own, so that some ACLs of the source are about them.
    fn draw(&self, chance: &mut Chance) -> Acl {
        let topic = chance.pick(&self.topics).clone();
        let (resource_type, pattern_type, resource_name) = match chance.between(0..=9) {
            0..3 => (GROUP, LITERAL, format!("app-{}", chance.between(1..=3))),
            3 | 4 => (TOPIC, LITERAL, topic),
            5..8 => (TOPIC, LITERAL, format!("{topic}{BY_HAND}{}", chance.between(1..=8))),
            8 => (TOPIC, PREFIXED, format!("{topic}.")),
            _ => (TOPIC, LITERAL, "*".to_owned()),
        };
        Acl {
            resource_type,
            pattern_type,
            resource_name,
            principal: format!("User:{}", chance.pick(&["a", "b", "c", "d"])),
            host: "*".to_owned(),
            operation: match resource_type {
                GROUP => READ,
                _ => *chance.pick(&[READ, READ, WRITE, WRITE, ALL, DESCRIBE]),
            },
            permission: if chance.percent(15) { DENY } else { ALLOW },
        }
    }
}
