//! The differences in access that a plan leaves, and the reasons why it holds an ACL back.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use api_model::limits::EXAMPLES_MAX;
use api_model::text::list;
use api_model::{Problem, ProblemKind};
use kafka::api::acls::Operation::{
    self, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use kafka::api::acls::{Acl, ResourceType};
use kafka::authorizer::Resource;
use kafka::authorizer::inquiry::OPEN_KEY;

/// Each text is a message for the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessFindings {
    /// The description of the ACLs that only a former source still has.
    pub outdated: Option<String>,
    /// Users whom the source refuses can read records at the destination.
    pub exposures: Vec<String>,
    /// The resources that stay without an ACL until Lockstep has a grant on them.
    pub needed_grants: BTreeSet<Resource>,
    /// The destination's own topics and groups that those grants would close to their users.
    pub closed_by_grants: BTreeSet<Resource>,
    /// True if the destination is known to admit everybody to those resources.
    pub is_open: bool,
    /// Clients will have other permissions after a move.
    pub not_copied: Vec<String>,
    pub unchecked: Vec<String>,
    /// The source's ACLs that reach beyond the link's prefix.
    pub beyond_prefix: Vec<String>,
    /// The differences that lower no protection, such as a pattern that is copied only for each mirror.
    pub notes: Vec<String>,
}

impl AccessFindings {
    /// Names the grants that Lockstep needs before the sync can go on.
    pub fn grants_message(&self) -> Option<String> {
        self.needed_grants.first()?;
        let mut by_type: BTreeMap<ResourceType, Vec<&Resource>> = BTreeMap::new();
        for resource in &self.needed_grants {
            by_type.entry(resource.kind).or_default().push(resource);
        }
        let grant = |(kind, resources): (&ResourceType, &Vec<&Resource>)| {
            let names: Vec<&str> = operations(*kind).iter().map(|operation| operation.name()).collect();
            format!("{} on {}", names.join(", "), named(resources))
        };
        let grants: Vec<String> = by_type.iter().map(grant).collect();
        let cause = match self.is_open {
            true => format!("the destination sets {OPEN_KEY}, so"),
            false => format!("if the destination sets {OPEN_KEY} and Lockstep is no super user there,"),
        };
        let mut message = format!(
            "{cause} a first ACL would lock Lockstep out. Such ACLs are held back, and their resources stay open to \
             every user, until you grant Lockstep {}",
            grants.join("; ")
        );
        if self.needed_grants.contains(&Resource::cluster()) {
            message.push_str(". First allow ALL on the cluster to your administrators, and to brokers that are no super users");
        }
        if !self.closed_by_grants.is_empty() {
            let local = named(&Vec::from_iter(&self.closed_by_grants));
            message.push_str(&format!(
                ". These grants also close the destination's own {local}, so first grant their users access"
            ));
        }
        Some(message)
    }

    /// Returns the findings that are errors of the sync. A needed grant is one only at an open destination.
    pub fn errors(&self) -> Vec<Problem> {
        let exposures = self.exposures.iter().map(|text| Problem::of_link(ProblemKind::Misconfigured, text));
        let grants = if self.is_open { self.grants_message() } else { None };
        exposures.chain(grants.map(|text| Problem::of_link(ProblemKind::NotAuthorized, text))).collect()
    }

    /// Returns what an operator should know before the sync starts.
    pub fn warnings(&self) -> Vec<String> {
        let problems = self
            .exposures
            .iter()
            .chain(&self.not_copied)
            .chain(&self.unchecked)
            .chain(&self.beyond_prefix)
            .chain(&self.notes)
            .cloned();
        self.grants_message().into_iter().chain(problems).collect()
    }
}

pub fn named(resources: &[impl ToString]) -> String {
    list(resources.iter().map(ToString::to_string), EXAMPLES_MAX)
}

pub type Holds = BTreeMap<Acl, Hold>;

/// The reason why an ACL is held back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold {
    /// It would be the first ACL of a resource that Lockstep uses.
    ClosesToLockstep(Resource),
    /// It would be the first ACL of a resource that the destination's own users may use.
    ClosesToLocalUsers(Resource),
    DeniesLockstep(Resource),
    /// It would override this grant on a resource of the destination.
    DeniesLocalUser(Acl),
    /// The destination would ignore the address range of the ACL, or of a DENY that limits it.
    UnknownRange,
    /// The pattern would open this topic, which is the destination's own or comes from elsewhere.
    OpensTopic(Arc<str>),
    MayOpenHiddenTopic,
    CoversNothing,
}

impl Hold {
    /// Returns true if a super user would not need the hold.
    pub fn protects_lockstep(&self) -> bool {
        matches!(self, Self::ClosesToLockstep(_) | Self::DeniesLockstep(_))
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClosesToLockstep(resource) => write!(
                f,
                "it would be the first ACL on {resource}, which locks Lockstep out if the destination sets \
                 {OPEN_KEY}; grant Lockstep its access first"
            ),
            Self::ClosesToLocalUsers(resource) => write!(
                f,
                "it would be the first ACL on {resource}, which locks the destination's own users out if the \
                 destination sets {OPEN_KEY}; grant them their access first, or create this ACL yourself"
            ),
            Self::DeniesLockstep(resource) => write!(
                f,
                "it would deny Lockstep the use of {resource} at the destination; deny users by name at the source"
            ),
            Self::DeniesLocalUser(grant) => write!(
                f,
                "it would override the destination's own ACL {grant}; narrow it at the source, or create it yourself"
            ),
            Self::OpensTopic(topic) => write!(f, "it would open topic '{topic}', which does not come from the source"),
            Self::MayOpenHiddenTopic => {
                f.write_str("it may open topics of the destination that Lockstep may not describe")
            }
            Self::CoversNothing => {
                f.write_str("it covers no topic that the link selects; to copy it, name its resource in acl.filters")
            }
            Self::UnknownRange => f.write_str(
                "the destination ignores the address range of this ACL or of a DENY that limits it; name single \
                 addresses at the source, or upgrade the destination and its metadata.version to Kafka 4.4",
            ),
        }
    }
}

/// Returns the operations that Lockstep needs on a resource of this type at a destination.
pub fn operations(kind: ResourceType) -> &'static [Operation] {
    match kind {
        ResourceType::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Group => &[Read, Describe],
        ResourceType::Cluster => &[Alter, Describe, DescribeConfigs, Operation::ClusterAction],
        ResourceType::TransactionalId => &[Write, Describe],
        ResourceType::DelegationToken | ResourceType::User => &[],
    }
}
