//! The things that are taken away. The grants and the settings come from the product's list of needs.

use std::collections::BTreeSet;
use std::fmt;

use broker::{Acl, ApiKey, Caller, Cluster, ConfigRule, Fault, InterceptorId, Profile};
use kafka::api::acls::{Operation, PatternType, Permission, ResourceType};
use kafka_protocol::messages::{
    DescribeAclsRequest, DescribeConfigsRequest, FetchRequest, ListGroupsRequest, ListOffsetsRequest,
    MetadataRequest, OffsetFetchRequest,
};
use kafka_protocol::protocol::Request;
use operations::needs::{RULES, Requirement, Side};

/// The start of the client ids of Lockstep, which has no login here.
pub const CLIENT_ID: &str = "lockstep";
pub const PRINCIPAL: &str = "User:ANONYMOUS";

const RESOURCE_FLAGS: [(&str, ResourceType); 4] = [
    ("topic", ResourceType::Topic),
    ("group", ResourceType::Group),
    ("transactional-id", ResourceType::TransactionalId),
    ("cluster", ResourceType::Cluster),
];

type DropReadings = fn(&Cluster) -> InterceptorId;

#[derive(Clone)]
pub enum Thing {
    Nothing,
    Grant(Acl),
    /// The brokers never offer this request.
    Request(ApiKey),
    /// The requests for this reading get no response.
    Reading(&'static str, DropReadings),
    TopicDeletion,
    /// A topic policy refuses these configs.
    Configs(&'static [&'static str]),
}

/// The side is that of the link which protects the clients at the time.
#[derive(Clone)]
pub struct Lack {
    pub side: Side,
    pub thing: Thing,
}

impl fmt::Display for Lack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.thing {
            Thing::Nothing => write!(f, "nothing"),
            Thing::Grant(acl) => {
                let flag = RESOURCE_FLAGS.iter().find(|(_, kind)| kind.code() == acl.resource_type);
                write!(f, "{:?} on {} {}", operation(acl), flag.expect("a type").0, acl.resource_name)
            }
            Thing::Request(key) => write!(f, "the request {key:?}"),
            Thing::Reading(name, _) => write!(f, "readings of {name}"),
            Thing::TopicDeletion => write!(f, "delete.topic.enable"),
            Thing::Configs(keys) => write!(f, "the configs {keys:?}"),
        }?;
        write!(f, " at the {:?}", self.side)
    }
}

impl Lack {
    pub const NOTHING: Self = Self { side: Side::Destination, thing: Thing::Nothing };

    fn at_each_side(things: impl IntoIterator<Item = Thing>) -> Vec<Self> {
        let both =
            |thing: Thing| [Side::Source, Side::Destination].map(|side| Self { side, thing: thing.clone() });
        things.into_iter().flat_map(both).collect()
    }

    /// Leaves out the grants of a trial, because a cluster that looks like Apache Kafka gets none.
    pub fn grants(printed: &BTreeSet<(Side, Acl)>) -> Vec<Self> {
        printed
            .iter()
            .filter(|(_, acl)| !acl.resource_name.contains("trial"))
            .map(|(side, acl)| Self { side: *side, thing: Thing::Grant(acl.clone()) })
            .collect()
    }

    /// Returns each request that Lockstep sends and that a profile removes, and those of the other optional capabilities.
    pub fn requests() -> Vec<Self> {
        let profiles = Profile::NAMES.map(|name| Profile::named(name).expect("a profile"));
        let spoken = kafka::api::versions::spoken().iter().filter_map(|api| ApiKey::try_from(api.key).ok());
        let removed = spoken.filter(|key| profiles.iter().any(|profile| !profile.offers(*key)));
        let others =
            [ApiKey::DeleteTopics, ApiKey::CreatePartitions, ApiKey::ListGroups, ApiKey::OffsetCommit];
        Self::at_each_side(removed.chain(others).map(Thing::Request))
    }

    pub fn readings() -> Vec<Self> {
        let mut lacks = Self::at_each_side([
            Thing::Reading("topics", |cluster| {
                drop_requests(cluster, |asked: &MetadataRequest| asked.topics.is_none())
            }),
            Thing::Reading("log ends", |cluster| drop_requests(cluster, |_: &ListOffsetsRequest| true)),
            Thing::Reading("groups", |cluster| drop_requests(cluster, |_: &ListGroupsRequest| true)),
            Thing::Reading("offsets", |cluster| drop_requests(cluster, |_: &OffsetFetchRequest| true)),
            Thing::Reading("ACLs", |cluster| drop_requests(cluster, |_: &DescribeAclsRequest| true)),
            Thing::Reading("configs", |cluster| drop_requests(cluster, |_: &DescribeConfigsRequest| true)),
        ]);
        // No task reads the records of the destination.
        let thing = Thing::Reading("records", |cluster| drop_requests(cluster, |_: &FetchRequest| true));
        lacks.push(Self { side: Side::Source, thing });
        lacks
    }

    pub fn settings() -> Vec<Self> {
        Self::at_each_side(RULES.iter().flat_map(|rule| match rule.requirement {
            Requirement::TopicDeletion => vec![Thing::TopicDeletion],
            Requirement::TopicPolicy => vec![
                Thing::Configs(&["retention.ms"]),
                Thing::Configs(&["message.timestamp.*"]),
                Thing::Configs(&["unclean.*", "segment.*"]),
            ],
            Requirement::Grant(..) | Requirement::Capabilities(_) => Vec::new(),
        }))
    }

    /// Returns the function that gives the thing back.
    pub fn take_from(&self, cluster: &Cluster) -> Box<dyn FnOnce()> {
        let cluster = cluster.clone();
        match &self.thing {
            Thing::Nothing | Thing::Request(_) => Box::new(|| ()),
            Thing::Grant(grant) => {
                let taken: Vec<Acl> =
                    with_acls(&cluster, |acls| acls.extract_if(.., |acl| implies(acl, grant)).collect());
                assert!(!taken.is_empty(), "the cluster never had {grant:?}");
                Box::new(move || with_acls(&cluster, |acls| acls.extend(taken)))
            }
            Thing::Reading(_, drop_readings) => {
                let id = drop_readings(&cluster);
                Box::new(move || cluster.interceptors().remove(id))
            }
            Thing::TopicDeletion => {
                cluster.with(|state| state.settings.delete_topic_enable = false);
                Box::new(move || cluster.with(|state| state.settings.delete_topic_enable = true))
            }
            Thing::Configs(keys) => {
                cluster.set_profile(Profile::default().with_config_rule(ConfigRule::AgainstPolicy(keys)));
                Box::new(move || cluster.set_profile(Profile::default()))
            }
        }
    }

    /// Returns a word that a refusal must contain.
    pub fn keyword(&self) -> &'static str {
        match &self.thing {
            // WRITE implies DESCRIBE, so it is taken away with it, and its grant cures both.
            Thing::Grant(acl) if acl.resource_type == ResourceType::TransactionalId.code() => "WRITE",
            Thing::Grant(acl) => operation(acl).name(),
            Thing::TopicDeletion => "delete.topic.enable=false",
            Thing::Configs(keys) => keys[0].trim_end_matches('*'),
            Thing::Nothing | Thing::Request(_) | Thing::Reading(..) => "",
        }
    }
}

fn drop_requests<Q: Request + 'static>(cluster: &Cluster, is_dropped: fn(&Q) -> bool) -> InterceptorId {
    cluster.interceptors().add(move |caller: &Caller, request: &Q| {
        if caller.client_id.starts_with(CLIENT_ID) && is_dropped(request) { Fault::Drop } else { Fault::Pass }
    })
}

pub fn with_acls<T>(cluster: &Cluster, change: impl FnOnce(&mut BTreeSet<Acl>) -> T) -> T {
    cluster.with(|state| change(state.acls.as_mut().expect("an authorizer")))
}

fn operation(acl: &Acl) -> Operation {
    Operation::of_code(acl.operation).expect("an operation")
}

fn implies(acl: &Acl, grant: &Acl) -> bool {
    use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let is_implied = matches!(
        (operation(acl), operation(grant)),
        (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
    );
    acl == grant || (is_implied && *acl == Acl { operation: acl.operation, ..grant.clone() })
}

pub fn allow(
    principal: &str,
    operation: Operation,
    kind: ResourceType,
    pattern: PatternType,
    name: &str,
) -> Acl {
    Acl {
        resource_type: kind.code(),
        pattern_type: pattern.code(),
        resource_name: name.to_owned(),
        principal: principal.to_owned(),
        host: "*".to_owned(),
        operation: operation.code(),
        permission: Permission::Allow.code(),
    }
}

/// Returns the ACLs that a `kafka-acls` command gives Lockstep.
pub fn parse(command: &str) -> Vec<Acl> {
    let command = command.replace("--cluster", "--cluster kafka-cluster").replace('\'', "");
    let words: Vec<&str> = command.split(' ').collect();
    let values = |flag: &str| -> Vec<&str> {
        words.windows(2).filter(|pair| pair[0].strip_prefix("--") == Some(flag)).map(|pair| pair[1]).collect()
    };
    let pattern = if command.ends_with("prefixed") { PatternType::Prefixed } else { PatternType::Literal };
    let mut acls = Vec::new();
    for name in values("operation") {
        let operation =
            Operation::EVERY.iter().find(|known| format!("{known:?}") == name).expect("an operation");
        for (flag, kind) in RESOURCE_FLAGS {
            let principal = values("allow-principal")[0];
            acls.extend(
                values(flag).into_iter().map(|name| allow(principal, *operation, kind, pattern, name)),
            );
        }
    }
    acls.retain(|acl| acl.principal == PRINCIPAL);
    acls
}
