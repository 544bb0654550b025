//! Asks the members what they see. Each has a second; who takes longer is silent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actors::observe::Observatory;
use bytes::Bytes;
use catalog::{Catalog, Link, LinkId, MirrorKey, MirrorStatus, MirrorTopic, NodeId};
use peers::{Call, Service, Tls};
use tokio::task::JoinSet;

use super::seen::{Answer, Question, Seen, owners};

/// A person is waiting, and a member that is well answers within milliseconds.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Partitions in one call, at most: their rows stay far below what a call may carry.
const PARTITIONS_A_CALL: usize = 5_000;

/// The members, as this node can ask them.
#[derive(Clone)]
pub struct Fleet {
    pub me: NodeId,
    pub peers: Arc<dyn Call>,
    /// Set when the data plane has started; until then nothing is known of it.
    pub observatory: Arc<OnceLock<Arc<Observatory>>>,
    /// Set when this node talks to members.
    pub tls: Arc<OnceLock<Tls>>,
}

impl Fleet {
    /// What this node answers to others, and to itself.
    pub fn answer(&self, question: &Question) -> Answer {
        let seen = self.observatory.get().map(|o| Answer::of(o, question));
        let seen = seen.unwrap_or_else(|| Answer { is_starting: true, ..Answer::default() });
        let trust = self.tls.get().filter(|_| question.trust).map(|tls| tls.trust().into());
        Answer { trust, ..seen }
    }

    /// As [`Fleet::answer`], of and in bytes. An unreadable question gets an empty answer, which no
    /// member takes for one.
    pub fn serve(&self, question: &[u8]) -> Bytes {
        let answer = serde_json::from_slice(question).ok().map(|question| self.answer(&question));
        answer.and_then(|answer| serde_json::to_vec(&answer).ok()).unwrap_or_default().into()
    }

    /// Links alone, from every node that may run one of them.
    pub async fn links<'a>(&self, catalog: &Catalog, links: impl Iterator<Item = &'a Arc<Link>>) -> Seen {
        let question = Question { links: links.map(|link| link.id.clone()).collect(), ..Question::default() };
        self.ask(catalog, catalog.nodes.keys().copied().collect(), &question).await
    }

    /// Returns what the health of these links and of all their mirror topics needs. Other nodes send rows only for
    /// partitions that are not healthy.
    pub async fn overview<'a>(&self, catalog: &Catalog, links: impl Iterator<Item = &'a Arc<Link>>) -> Seen {
        let links: Vec<&Link> = links.map(|link| &**link).collect();
        let mirrors =
            links.iter().flat_map(|link| link.mirrors.values().map(move |mirror| (*link, &**mirror)));
        let mirrors: Vec<_> = mirrors.filter(|(_, mirror)| mirror.status != MirrorStatus::Stopped).collect();
        self.gather(catalog, links.iter().map(|link| link.id.clone()).collect(), &mirrors, true).await
    }

    /// Returns every partition of these mirror topics, and their links as every node sees them.
    pub async fn mirrors(&self, catalog: &Catalog, mirrors: &[(&Link, &MirrorTopic)]) -> Seen {
        self.gather(catalog, mirrors.iter().map(|(link, _)| link.id.clone()).collect(), mirrors, false).await
    }

    /// Returns the partitions of one mirror topic. Only their owners are asked.
    pub async fn at_owners(&self, catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> Seen {
        let question = Question { mirrors: vec![link.key(&mirror.name)], ..Question::default() };
        self.ask(catalog, owners(mirror), &question).await
    }

    /// The first call goes to every node. Further calls go to the owners that have answered so far.
    async fn gather(
        &self,
        catalog: &Catalog,
        links: BTreeSet<LinkId>,
        mirrors: &[(&Link, &MirrorTopic)],
        brief: bool,
    ) -> Seen {
        if links.is_empty() {
            return Seen::default();
        }
        let question = |part: &[(&Link, &MirrorTopic)]| {
            let mirrors = part.iter().map(|(link, mirror)| link.key(&mirror.name)).collect();
            Question { mirrors, brief, ..Question::default() }
        };
        let mut parts = in_parts(mirrors).into_iter();
        let first =
            Question { links: links.into_iter().collect(), ..question(parts.next().unwrap_or_default()) };
        let mut seen = self.ask(catalog, catalog.nodes.keys().copied().collect(), &first).await;
        for part in parts {
            let nodes = part.iter().flat_map(|(_, mirror)| owners(mirror));
            let nodes = nodes.filter(|node| !seen.silent.contains_key(node)).collect();
            let found = self.ask(catalog, nodes, &question(part)).await;
            seen.mirrors.extend(found.mirrors);
            seen.silent.extend(found.silent);
            seen.starting.extend(found.starting);
        }
        seen
    }

    /// One mirror topic, from every member: one that owned partitions of it before may not know that it doesn't.
    pub async fn anywhere(&self, catalog: &Catalog, mirror: MirrorKey) -> Seen {
        let question =
            Question { links: vec![mirror.link.clone()], mirrors: vec![mirror], ..Question::default() };
        self.ask(catalog, catalog.nodes.keys().copied().collect(), &question).await
    }

    /// Whether each member answers.
    pub async fn everybody(&self, catalog: &Catalog) -> Seen {
        self.ask(catalog, catalog.nodes.keys().copied().collect(), &Question::default()).await
    }

    /// Whose certificate each member has, and whom it trusts.
    pub async fn trust(&self, catalog: &Catalog) -> Seen {
        let question = Question { trust: true, ..Question::default() };
        self.ask(catalog, catalog.nodes.keys().copied().collect(), &question).await
    }

    async fn ask(&self, catalog: &Catalog, nodes: BTreeSet<NodeId>, question: &Question) -> Seen {
        let mut seen = Seen::default();
        let name =
            |node: NodeId| catalog.nodes.get(&node).filter(|_| catalog.nodes.len() > 1).map(|n| &*n.name);
        let Ok(request) = serde_json::to_vec(question).map(Bytes::from) else { return seen };
        let mut calls = JoinSet::new();
        for node in nodes.into_iter().filter(|node| *node != self.me) {
            let call = self.peers.call(node, Service::Status, request.clone(), ANSWER_WITHIN);
            calls.spawn(async move { (node, call.await) });
        }
        // The metrics need every row of this node.
        let mut own = self.answer(&Question { brief: false, ..question.clone() });
        // Others are told nothing of it: where they do this node's part, all is well.
        if let Some(held_back) = self.observatory.get().and_then(|observatory| observatory.held_back()) {
            own.hold_back(&held_back.into());
        }
        let mut answers = BTreeMap::from([(self.me, own)]);
        while let Some(Ok((node, answer))) = calls.join_next().await {
            let answer = answer.map_err(|error| error.to_string()).and_then(|bytes| {
                serde_json::from_slice(&bytes).map_err(|_| "its answer can't be read".to_owned())
            });
            match answer {
                Ok(answer) => drop(answers.insert(node, answer)),
                Err(why) => drop(seen.silent.insert(node, why)),
            }
        }
        // The order of the node ids makes the result independent of who asked and who answered first.
        answers.into_iter().for_each(|(node, answer)| seen.add(node, name(node), answer));
        seen
    }
}

/// Runs of mirror topics of at most so many partitions together, or of one topic.
fn in_parts<'a, 'b>(mirrors: &'b [(&'a Link, &'a MirrorTopic)]) -> Vec<&'b [(&'a Link, &'a MirrorTopic)]> {
    let (mut parts, mut from, mut partitions) = (Vec::new(), 0, 0);
    for (index, (_, mirror)) in mirrors.iter().enumerate() {
        if index > from && partitions + mirror.partitions.len() > PARTITIONS_A_CALL {
            parts.push(&mirrors[from..index]);
            (from, partitions) = (index, 0);
        }
        partitions += mirror.partitions.len();
    }
    if from < mirrors.len() {
        parts.push(&mirrors[from..]);
    }
    parts
}
