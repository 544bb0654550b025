//! The vocabulary of a history. A value prints as the Rust expression that builds it, so a failure can be pasted into
//! `known`. An event that is impossible at its time does nothing, so a history stays valid when it shrinks.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Site {
    East,
    West,
    South,
    North,
}

pub const SITES: [Site; 4] = [Site::East, Site::West, Site::South, Site::North];

impl Site {
    pub fn name(self) -> &'static str {
        ["east", "west", "south", "north"][self as usize]
    }

    /// A cluster's id starts with its name.
    pub fn of(cluster_id: &str) -> Self {
        SITES.into_iter().find(|site| cluster_id.starts_with(site.name())).expect("a known cluster")
    }
}

/// The links that an operator creates from one site to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Edge(pub Site, pub Site, pub Kind);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Plain,
    /// The source's name is the prefix. Commits go back if an opposite edge has a prefix too.
    Prefixed,
    /// The link mirrors no topic, because another tool does that.
    AclsOnly,
    /// One link has the topic `A`, and a second link has the others.
    Split,
}

/// The link with this index among those from one site to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Via(pub Site, pub Site, pub usize);

/// A topic of a site's applications, under any of its names and in any cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stream(pub Site, pub Topic);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    A,
    B,
    /// The applications create this topic later, in the cluster in which `A` is then.
    New,
    /// Every site uses the same name for this topic, and links without a prefix exclude it.
    Audit,
}

impl Stream {
    pub fn name(self) -> String {
        match self.1 {
            Topic::A => [self.0.name(), "-a"].concat(),
            Topic::B => [self.0.name(), "-b"].concat(),
            Topic::New => [self.0.name(), "-new"].concat(),
            Topic::Audit => "audit".to_owned(),
        }
    }
}

/// A group of a site's applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group(pub Site, pub Reader);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reader {
    /// This group reads `A` and `B`, and moves when both have moved.
    Shared,
    /// This group reads `A`.
    Job,
    /// This group reads `A`, once the links' filters select it.
    Late,
    /// This share group reads `A`.
    Queue,
    /// This group reads `Audit`, and has the same id at every site.
    Clerk,
    /// This share group reads `Audit`, and has the same id at every site.
    Inbox,
    /// This group never moves, and reads its cluster's copy of another site's `A`.
    Visitor(Site),
}

impl Group {
    pub fn id(self) -> String {
        let site = self.0.name();
        match self.1 {
            Reader::Shared => [site, "-shared"].concat(),
            Reader::Job => [site, "-job"].concat(),
            Reader::Late => [site, "-late"].concat(),
            Reader::Queue => [site, "-queue"].concat(),
            Reader::Clerk => "clerk".to_owned(),
            Reader::Inbox => "inbox".to_owned(),
            Reader::Visitor(host) => [site, "-visits-", host.name()].concat(),
        }
    }

    pub fn streams(self) -> Vec<Stream> {
        match self.1 {
            Reader::Shared => vec![Stream(self.0, Topic::A), Stream(self.0, Topic::B)],
            Reader::Job | Reader::Late | Reader::Queue => vec![Stream(self.0, Topic::A)],
            Reader::Clerk | Reader::Inbox => vec![Stream(self.0, Topic::Audit)],
            Reader::Visitor(host) => vec![Stream(host, Topic::A)],
        }
    }

    pub fn is_share_group(self) -> bool {
        matches!(self.1, Reader::Queue | Reader::Inbox)
    }
}

/// An ACL that an operator creates. Each site has its own users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    Read(Stream),
    Write(Stream),
    /// The application may use a group that is named after the stream. For `Audit`, that is the group `Clerk`.
    Join(Stream),
    /// The analyst may read the topics that start with the site's name.
    ReadFamily(Site),
    /// The loader may write to the topics that start with the site's name.
    WriteFamily(Site),
    /// The auditor may read every topic.
    ReadAll(Site),
    /// The analyst must not read this stream.
    Hide(Stream),
    /// This site denies another site's application its stream. The DENY is no part of that stream.
    Distrust(Site, Stream),
    /// The administrator may alter the cluster.
    Admin(Site),
}

/// The fate of the requests with which one round writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requests {
    Answered,
    Lost,
    /// They take effect, and their responses are lost.
    Unanswered,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    /// The operator passes no option, so the promotion blocks its source once that is quiet.
    Unasked,
    Trusted,
    Blocked,
}

/// Something that would make a failover go wrong, although every task of the link succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    /// The destination denies the stream's application its mirror.
    Deny(Stream),
    /// A test of this group reads the mirror of `A`, and commits there.
    Stray(Group),
    /// The clients leave with a failover of the link, and nobody fails back when its source returns.
    Departure,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The topic gets a record in each partition.
    Create(Stream),
    /// A tool creates the stream's empty topic and its literal ACLs at another site too.
    Prepare(Stream, Site),
    /// Another site creates an empty topic of the stream's name for itself, and lets its own application read it.
    Reserve(Stream, Site),
    Produce(Stream, usize),
    Consume(Group),
    /// An operator rewinds the group to the first record.
    Reset(Group),
    /// An operator lets a share group start at the first record.
    Configure(Group),
    Grant(Rule),
    Revoke(Rule),
    /// The operator's links start to select the groups `Late`.
    SelectLate,
    /// The operator's links stop selecting the topics `New`, or select them again.
    ToggleNew,
    /// From now on, the operator fails back with `--skip-history`.
    SkipHistory,
    /// From now on, the operator says whether each promotion blocks writes.
    ChooseBlocks,
    /// The producers that nobody has moved try to write to every former home of the stream.
    Forgotten(Stream),
    /// In a copy of the world, somebody gets a write grant on the link's mirrors, and uses it after the next round.
    StrayWrite(Via),

    Copy(Via),
    SyncAcls(Via, Requests),
    SyncOffsets(Via, Requests),
    /// Every link runs until nothing changes any more.
    Settle,
    Restart,
    /// Five weeks pass.
    Weeks,

    /// The mishap strikes the link in a copy of the world, in which the claims are judged. The history goes on without it.
    Trial(Via, Mishap),

    /// The link fails over while the clients stay, and this group runs as a test.
    Drill(Via, Group),
    /// The link's source goes down, and its clients move. Over a link with a prefix, only the groups `Job` move.
    Failover(Via),
    /// A second fleet takes the link and fails it over, while the first one keeps running.
    Recover(Via),
    /// An empty cluster replaces the source that is down.
    Rebuild,
    /// The source returns. The operator fails back if producers have moved, and reverts otherwise.
    Resume,
    /// One stream is promoted and reversed.
    Wave(Via, Stream, Writers),
    /// The whole link is promoted and reversed.
    Switch(Via, Writers),
    /// The whole link is promoted for good.
    Migrate(Via, Writers),
    /// The operator deletes the first stopped mirror of a migrated link, or else that link.
    Dismantle(Via),
    /// The link fails over beside a source that responds. All clients move and consume, which ends the history.
    Leave(Via),
}

impl Event {
    /// Returns true if the event can change which topics a link mirrors, or will mirror after its next round.
    pub fn changes_topics(self) -> bool {
        self.stopped_link().is_some()
            || matches!(
                self,
                Self::Create(_) | Self::ToggleNew | Self::Rebuild | Self::Resume | Self::Dismantle(_)
            )
    }

    pub fn stopped_link(self) -> Option<Via> {
        match self {
            Self::Drill(via, _)
            | Self::Failover(via)
            | Self::Recover(via)
            | Self::Wave(via, ..)
            | Self::Switch(via, _)
            | Self::Migrate(via, _)
            | Self::Leave(via) => Some(via),
            _ => None,
        }
    }
}

#[derive(Clone, Debug)]
pub struct History {
    pub edges: Vec<Edge>,
    /// The events that precede the links.
    pub before: Vec<Event>,
    pub events: Vec<Event>,
}
