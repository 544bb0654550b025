//! The reasons why a set-up or a stop has not ended yet.

use std::fmt;
use std::sync::Arc;

use api_model::limits::SUMMARY_NAMES_MAX;
use api_model::text;
use catalog::Link;
use catalog::schemas::SYNC_ENABLE_KEY;
use data_path::clusters::log_offsets::Unreadable;
use settings::link_keys::{ACL_SYNC_ENABLE, OFFSET_GROUP_FILTERS, OFFSET_SYNC_ENABLE};

use crate::sync::side::Side;

/// The advice that ends every message about unavailable brokers that a promotion needs.
const NEXT_STEP: &str = "Bring those brokers back, or run 'lockstep mirror failover', which stops the mirror with the \
                         records that it has";

/// The number of retries after which a stop gives up on an unknown error. They take about six seconds.
const UNKNOWN_ERROR_ATTEMPTS: usize = 5;

/// Returns true if the retries are used up and Kafka does not call the error retriable. The stop then ends, and reports
/// the step as unfinished.
pub(crate) fn is_given_up(code: kafka::ErrorCode, attempt: usize) -> bool {
    attempt >= UNKNOWN_ERROR_ATTEMPTS && !code.is_retriable()
}

/// Its text completes the phrase "The mirror waits for".
#[derive(Clone, Debug)]
pub enum Wait {
    /// A request has exceeded its time limit. `step` completes the phrase.
    Slow {
        side: Side,
        step: &'static str,
    },
    /// A gate has kept a request from being sent.
    Gate,
    PausedLink,
    SetUp(super::set_up_wait::SetUpWait),
    Prefix,
    /// The source's ACLs are not read yet, or the destination's are not written yet.
    Acls {
        side: Side,
        cause: String,
    },
    SharedAclPatterns,
    Cluster {
        side: Side,
        error: Arc<kafka::Error>,
    },
    Topic {
        side: Side,
        name: Arc<str>,
        cause: Unreadable,
    },
    Partitions {
        mirrored: usize,
        at_source: usize,
    },
    SourceLeader {
        partition: i32,
        replicas: Vec<i32>,
    },
    /// The mirror is behind, or its source is not quiet. `partition` is the first one that is concerned.
    CatchUp {
        message: String,
        partition: u32,
    },
    Fillers(String),
    Replicas,
    Cut {
        obstacle: Option<Arc<str>>,
    },
    /// `provider` is the link that syncs the schemas, if that is another one.
    SchemaPass {
        provider: Option<Arc<str>>,
        obstacle: Option<Arc<str>>,
    },
    GroupSync(String),
    /// The offsets of a stop that is final.
    GroupOffsets(String),
    RestOfLink,
    WriteBlock,
    UnreadableGroups(String),
    /// The text names the groups that still have a record to read.
    UnfinishedGroups(String),
    UnconfirmedLeaders {
        side: Side,
        cause: String,
    },
    UnconfirmedCoordinators(String),
    FreshReading,
    /// A step is running and has met no obstacle.
    Step(&'static str),
    /// The names of the owners that have not acknowledged a stop.
    Acknowledgements(Vec<String>),
    Fence(String),
    Configs(String),
    BehindCut {
        partition: u32,
        found: Option<i64>,
        cut: i64,
    },
    OtherTopicBehindCut(Arc<str>),
    CutRecords(String),
    CutOffsets(String),
}

impl Wait {
    pub fn for_cluster(side: Side, error: kafka::Error) -> Self {
        match error {
            kafka::Error::NotSent { .. } => Self::Gate,
            error => Self::Cluster { side, error: Arc::new(error) },
        }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Slow { side, step } => write!(f, "{step}: the {side} is slow"),
            Self::Gate => f.write_str("its node to hold a lease: the Raft leader does not respond"),
            Self::PausedLink => f.write_str("the link to be resumed"),
            Self::SetUp(wait) => wait.fmt(f),
            Self::Prefix => {
                f.write_str("the offsets before the source's first record to be filled and deleted")
            }
            Self::Acls { side, cause } => {
                let step = match side {
                    Side::Source => "the source's ACLs to be read",
                    Side::Destination => "its ACLs to be written",
                };
                write!(f, "{step}: {cause}; to stop without them, turn {ACL_SYNC_ENABLE} off")
            }
            Self::SharedAclPatterns => f.write_str("the other stopping mirrors that its ACL patterns cover"),
            Self::Cluster { side, error } => write!(f, "the {side} to respond: {error}"),
            Self::Topic { side: Side::Source, name, cause: cause @ Unreadable::SilentLeader { .. } } => {
                write!(f, "topic '{name}' at the source: {cause}. {NEXT_STEP}")
            }
            Self::Topic { side, name, cause } => write!(f, "topic '{name}' at the {side}: {cause}"),
            Self::Partitions { mirrored, at_source } => {
                write!(f, "the mirror's {mirrored} partitions to become {at_source}, as the source has")
            }
            Self::SourceLeader { partition, replicas } => {
                let brokers: Vec<String> = replicas.iter().map(|broker| format!("broker {broker}")).collect();
                let brokers = brokers.join(", ");
                write!(
                    f,
                    "a leader of partition {partition} at the source, which is stored on {brokers}. {NEXT_STEP}"
                )
            }
            Self::CatchUp { message, .. } | Self::Fillers(message) => f.write_str(message),
            Self::Replicas => f.write_str("the replicas that follow the first copy to be in sync"),
            Self::Cut { obstacle: None } => f.write_str("a current cut"),
            Self::Cut { obstacle: Some(obstacle) } => {
                write!(f, "a current cut: {obstacle}; or set {}={}", Link::CONSISTENCY_KEY, Link::ORDERED)
            }
            Self::SchemaPass { provider, obstacle } => {
                f.write_str("the last pass of the schema sync")?;
                provider.iter().try_for_each(|link| write!(f, " of link '{link}'"))?;
                obstacle.iter().try_for_each(|why| {
                    write!(f, ": {why}; to proceed without it, turn {SYNC_ENABLE_KEY} off")
                })
            }
            Self::GroupSync(why) => write!(
                f,
                "consumer groups to be synced: {why}; to proceed without them, narrow {OFFSET_GROUP_FILTERS} or turn \
                 {OFFSET_SYNC_ENABLE} off"
            ),
            Self::GroupOffsets(why) => write!(f, "its consumer group offsets to be committed: {why}"),
            Self::RestOfLink => f.write_str("the other topics and the groups of the promotion"),
            Self::WriteBlock => f.write_str("the writes at the source to be blocked"),
            Self::UnreadableGroups(why) => {
                write!(f, "the groups at the source and their next records to be readable: {why}")
            }
            Self::UnfinishedGroups(groups) => {
                write!(f, "{groups} at the source to commit the last record or to stop")
            }
            Self::UnconfirmedLeaders { side, cause } => {
                write!(f, "the {side}'s partition leaders to be confirmed: {cause}. {NEXT_STEP}")
            }
            Self::UnconfirmedCoordinators(cause) => {
                write!(f, "the source's group coordinators to be confirmed: {cause}. {NEXT_STEP}")
            }
            Self::Step(phrase) => f.write_str(phrase),
            Self::Acknowledgements(nodes) => {
                write!(f, "{} to acknowledge the stop", text::named("node", nodes.iter(), SUMMARY_NAMES_MAX))
            }
            Self::Fence(phrase) => f.write_str(phrase),
            Self::Configs(cause) => write!(f, "its topic configs to be written: {cause}"),
            Self::BehindCut { partition, found: None, .. } => {
                write!(f, "partition {partition} to have a leader")
            }
            Self::BehindCut { partition, found: Some(found), cut } => {
                write!(f, "partition {partition} to advance from offset {found} to the cut at {cut}")
            }
            Self::OtherTopicBehindCut(topic) => write!(f, "topic '{topic}' to get the cut's records"),
            Self::CutRecords(cause) => write!(f, "the destination to respond ({cause})"),
            Self::CutOffsets(cause) => write!(f, "the cut's offsets to be committed ({cause})"),
            Self::FreshReading => {
                f.write_str("its log end offsets to be read again, because a broker was slow")
            }
        }
    }
}
