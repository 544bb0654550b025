//! Places and lifts the write blocks that precede a deletion. It names each topic as its stopped mirror does.

use std::sync::Arc;
use std::time::Duration;

use actors::lifecycle::preflight::PreflightError;
use actors::sync::acls::write_block;
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text;
use catalog::rescue::RescueCommand;
use catalog::whereabouts::Side;
use catalog::write_blocks::BlockState;
use catalog::{Action, Catalog, Feature, Link};
use data_path::config::link_size::LinkSize;
use kafka::Client;
use tokio::time::{Instant, sleep, timeout};

use super::closing::{Obstacles, Topics, busy_refusal, unblocked_notice};
use super::quiet;
use crate::api::Api;
use crate::error::{ApiError, ApiResult};
use crate::views::link_operation::source_name;

/// The limit for the check, the placement or the lifting of a small link's blocks.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
/// By default, a transaction times out after 60 s, and its coordinator looks for such transactions every 10 s.
const SETTLING_TIMEOUT: Duration = Duration::from_secs(90);
/// The proof does not wait longer for a silent broker.
const SILENCE_MAX: Duration = Duration::from_secs(2);
const PROOF_PAUSE: Duration = Duration::from_millis(200);

/// The side of a link on which a command deletes topics.
pub(super) struct Blocker<'a> {
    api: &'a Api,
    catalog: &'a Catalog,
    link: &'a Link,
    side: Side,
    is_rescue: bool,
    pub cluster: String,
}

impl<'a> Blocker<'a> {
    pub fn new(api: &'a Api, catalog: &'a Catalog, link: &'a Link, side: Side) -> Self {
        let cluster = match side {
            Side::Source => source_name(catalog, link),
            Side::Destination => link.destination.to_string(),
        };
        Self { api, catalog, link, side, is_rescue: false, cluster }
    }

    /// A rescue blocks the source topics of running mirrors and of kept copies.
    pub fn for_rescue(api: &'a Api, catalog: &'a Catalog, link: &'a Link) -> Self {
        Self { is_rescue: true, ..Self::new(api, catalog, link, Side::Source) }
    }

    /// Returns the command that lifts the blocks.
    pub fn cancellation(&self) -> String {
        let verb = match self.side {
            _ if self.is_rescue => "rescue",
            Side::Source => "failback",
            Side::Destination => "revert",
        };
        format!("lockstep link {verb} {} --cluster {} --cancel", self.link.name, self.link.destination)
    }

    fn client(&self) -> Result<Client, PreflightError> {
        Ok(match self.side {
            Side::Source => self.api.clients.source(self.catalog, self.link)?,
            Side::Destination => self.api.clients.destination(self.catalog, self.link)?,
        })
    }

    fn limit(&self) -> Duration {
        STEP_TIMEOUT * LinkSize::of(self.link).factor()
    }

    /// Returns the name that the mirror's topic has in this cluster.
    fn name_of(&self, mirror: &str) -> Option<&'a Arc<str>> {
        Some(self.link.mirror_or_copy(mirror)?.topic_at(self.side))
    }

    fn names_of(&self, topics: &Topics) -> Vec<Arc<str>> {
        topics.iter().filter_map(|topic| self.name_of(topic)).cloned().collect()
    }

    fn mirrors_of(&self, topics: &Topics, names: &Topics) -> Topics {
        let is_named = |topic: &&Arc<str>| self.name_of(topic).is_some_and(|name| names.contains(name));
        topics.iter().filter(is_named).cloned().collect()
    }

    /// Returns the state of the block that precedes the topic's deletion.
    pub fn state(&self, topic: &str) -> Option<BlockState> {
        self.catalog.deletion_block(self.link, self.side, self.name_of(topic)?)
    }

    /// Returns the topics whose block has ended by now, or has passed to their new mirror.
    pub fn lifted(&self, topics: &Topics) -> Topics {
        let applied = self.api.catalog();
        let state = |name: &Arc<str>| applied.catalog.block_state(self.link.cluster_id_at(self.side), name);
        let is_lifted = |topic: &&Arc<str>| {
            matches!(self.name_of(topic).and_then(state), Some(BlockState::Lifting | BlockState::Lifted))
        };
        topics.iter().filter(is_lifted).cloned().collect()
    }

    /// Returns why the fleet cannot place a block that a cancellation lifts.
    pub fn obstacle_of_fleet(&self) -> Option<String> {
        if !self.catalog.supports(Feature::SafeDefaults) {
            return Some("not every node is upgraded".into());
        }
        self.link.is_paused().then(|| "the link is paused".into())
    }

    pub async fn read_obstacles(&self, topics: &Topics) -> ApiResult<Obstacles> {
        let (client, names) = (self.client()?, Topics::from_iter(self.names_of(topics)));
        let check = Box::pin(async {
            let without_acl = write_block::check(&client, &names).await?;
            write_block::check_permission(&client).await.map(|()| without_acl)
        });
        Ok(match timeout(self.limit(), check).await.unwrap_or_else(|_| Err("it does not respond".into())) {
            Ok(names) => Obstacles { of_cluster: None, without_acl: self.mirrors_of(topics, &names) },
            Err(why) => Obstacles { of_cluster: Some(why), without_acl: Topics::new() },
        })
    }

    /// Returns the topics that grow within the quiet time.
    pub async fn busy(&self, topics: &Topics) -> ApiResult<Topics> {
        let found = Box::pin(quiet::growing(&self.client()?, &self.names_of(topics))).await;
        let names =
            found.map_err(|why| ApiError::conflict(format!("'{}' cannot be read: {why}", self.cluster)))?;
        Ok(self.mirrors_of(topics, &names.into_iter().collect()))
    }

    pub async fn require_quiet(&self, topics: &Topics) -> ApiResult<()> {
        let busy = self.busy(topics).await?;
        if busy.is_empty() { Ok(()) } else { Err(ApiError::conflict(busy_refusal(&busy, &self.cluster))) }
    }

    /// Blocks the topics, and waits for their open transactions. If the block does not appear and `is_required` is false,
    /// the quiet time takes its place, and the result is a warning about that.
    pub async fn block(&self, topics: &Topics, is_required: bool) -> ApiResult<Option<String>> {
        if topics.is_empty() {
            return Ok(None);
        }
        let action = match self.catalog.supports(Feature::SafeDefaults) {
            true => self.command(topics, true),
            false => {
                Action::BlockSources { link: self.link.id.clone(), topics: Vec::from_iter(topics.clone()) }
            }
        };
        self.api.submit(action, false).await?;
        let (client, names) = (self.client()?, self.names_of(topics));
        let limit = if is_required { SETTLING_TIMEOUT.max(self.limit()) } else { self.limit() };
        if timeout(limit, Box::pin(self.prove(&client, &names))).await.is_ok() {
            return Box::pin(self.settle(&client, &names)).await.map(|()| None);
        }
        if is_required {
            return Err(ApiError::conflict(format!(
                "the write block is not in place yet; 'lockstep link task list {}' shows the cause",
                self.link.name
            )));
        }
        self.lift(topics).await?;
        self.require_quiet(topics).await?;
        let why = format!("the brokers did not show the block within {} s", limit.as_secs());
        Ok(Some(unblocked_notice(topics, &self.cluster, &why)))
    }

    fn command(&self, topics: &Topics, is_blocked: bool) -> Action {
        let topics = topics.iter().cloned().collect();
        if self.is_rescue && is_blocked {
            return Action::RequestRescue {
                link: self.link.id.clone(),
                command: RescueCommand::Block(topics),
            };
        }
        Action::SetDeletionBlocks { link: self.link.id.clone(), side: self.side, topics, is_blocked }
    }

    /// Returns once no block of these topics is in one of the `states`.
    async fn leave(&self, names: &[Arc<str>], states: &[BlockState]) {
        let cluster_id = self.link.cluster_id_at(self.side);
        let has_left = |catalog: &Catalog, name: &Arc<str>| {
            catalog.block_state(cluster_id, name).is_none_or(|state| !states.contains(&state))
        };
        let mut watch = self.api.consensus.watch();
        // This fails only when the node stops, and so does the command's next step.
        let _ = watch.wait_for(|applied| names.iter().all(|name| has_left(&applied.catalog, name))).await;
    }

    /// Returns once the brokers apply the blocks. They do so in order, so the last one stands for all.
    async fn prove(&self, client: &Client, names: &[Arc<str>]) {
        self.leave(names, &[BlockState::Requested, BlockState::Intended]).await;
        let Some(last) = names.iter().max() else { return };
        while !write_block::is_applied(client, last, SILENCE_MAX).await {
            sleep(PROOF_PAUSE).await;
        }
    }

    async fn settle(&self, client: &Client, names: &[Arc<str>]) -> ApiResult<()> {
        let deadline = Instant::now() + SETTLING_TIMEOUT;
        loop {
            let why = match quiet::unsettled(client, names).await {
                Ok(busy) if busy.is_empty() => return Ok(()),
                Ok(busy) => format!(
                    "has an open transaction, a super user's writes or an unreadable partition in {}",
                    text::named("topic", busy.iter(), MESSAGE_NAMES_MAX)
                ),
                Err(error) => format!("cannot be read: {error}"),
            };
            if Instant::now() >= deadline {
                return Err(ApiError::conflict(format!(
                    "'{}' {why}; repeat the command once that has ended",
                    self.cluster
                )));
            }
        }
    }

    /// Lifts the blocks of those of the topics that have one, and returns these topics. The block of a promotion stays.
    pub async fn lift(&self, topics: &Topics) -> ApiResult<Topics> {
        let applied = self.api.catalog();
        let now = Blocker::new(self.api, &applied.catalog, self.link, self.side);
        let blocked = Topics::from_iter(topics.iter().filter(|topic| now.state(topic).is_some()).cloned());
        if !blocked.is_empty() {
            self.api.submit(self.command(&blocked, false), false).await?;
        }
        Ok(blocked)
    }

    /// Waits until the ACLs of lifted blocks are gone.
    pub async fn await_lifted(&self, topics: &Topics) -> ApiResult<()> {
        timeout(self.limit(), self.leave(&self.names_of(topics), &[BlockState::Lifting])).await.map_err(|_| {
            ApiError::conflict(format!(
                "the write block on '{}' is not lifted yet, and Lockstep keeps trying; 'lockstep link task list {}' shows \
                 the cause",
                self.cluster, self.link.name
            ))
        })
    }

    /// Lifts the blocks of a command that has failed. Returns a sentence if they stay.
    pub async fn give_up(&self, topics: &Topics) -> Option<String> {
        let error = async { self.await_lifted(&self.lift(topics).await?).await }.await.err()?;
        Some(format!(
            "The write block may remain ({}). To lift it, run '{}'",
            error.message,
            self.cancellation()
        ))
    }
}
