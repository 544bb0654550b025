//! The tasks that run for as long as a link's supervisor does.

use std::sync::Arc;

use catalog::Link;
use data_path::clusters::link_clusters::LinkClusters;
use data_path::pipeline::Pipeline;
use data_path::status::problem::{Problem, ProblemKind};
use data_path::support::supervision::{TaskHealth, TaskLabel, TaskSpec};

use super::NodeContext;
use super::login_check::LoginCheck;
use crate::cuts::{self, CutTask};
use crate::lifecycle::auto_create::AutoCreate;
use crate::lifecycle::deleted_topics::DeletedTopics;
use crate::lifecycle::link_operation::OperationTask;
use crate::lifecycle::link_operation::registry_mirrors::RegistryMirrorRemoval;
use crate::lifecycle::link_operation::source_activity::SourceWatch;
use crate::lifecycle::link_operation::source_epochs::EpochRecorder;
use crate::lifecycle::link_operation::source_return::ReturnWatch;
use crate::lifecycle::link_operation::whereabouts::ClientWatch;
use crate::lifecycle::link_operation::write_blocks::WriteBlockTask;
use crate::lifecycle::open_mirrors::OpenMirrors;
use crate::lifecycle::rescue::RescueTask;
use crate::lifecycle::single_replica::SingleReplicaTask;
use crate::lifecycle::stop::evidence::UpstreamWatch;
use crate::lifecycle::stop::finish::StopFinisher;
use crate::lifecycle::transactional_id_refresh::TransactionalIdRefresher;
use crate::schemas::{self, SchemaTask};
use crate::sync::acls::own_resources::OwnResourceWatch;
use crate::sync::acls::read_only::hiding::HidingTask;
use crate::sync::acls::read_only::readers::ReaderTask;
use crate::sync::acls::read_only::task::ReadOnlyTask;
use crate::sync::acls::task::AclTask;
use crate::sync::context::LinkContext;
use crate::sync::early_deletions::EarlyDeletionWatch;
use crate::sync::group_offsets;
use crate::sync::group_offsets::history::PositionHistory;
use crate::sync::group_offsets::rounds::restored_offsets::OffsetRestore;
use crate::sync::locks::SyncLocks;
use crate::sync::log_starts::LogStartSync;
use crate::sync::log_starts::held_retention::HeldRetention;
use crate::sync::log_starts::purge_watch::PurgeWatch;
use crate::sync::missed_tombstones::MissedTombstoneWatch;
use crate::sync::recovery::RecordWriter;
use crate::sync::runner::{self, LinkTask};
use crate::sync::topic_configs;
use crate::sync::undated_records::UndatedRecordWatch;
use crate::sync::visibility::{List, ListProbe};

impl LinkContext {
    pub(super) fn new(
        link: &Link,
        clusters: &Arc<LinkClusters>,
        locks: &Arc<SyncLocks>,
        node_context: &NodeContext,
    ) -> Self {
        let NodeContext { node, catalog, status_registry: registry, dial, .. } = node_context.clone();
        Self {
            link: link.id.clone(),
            link_name: link.name.clone(),
            node,
            clusters: clusters.clone(),
            locks: locks.clone(),
            catalog,
            registry,
            dial,
        }
    }

    /// Returns the tasks that keep the destination in step with the source.
    pub(super) fn syncs(&self) -> Vec<TaskSpec> {
        vec![
            self.listed(topic_configs::TASK, topic_configs::task::run),
            self.listed(group_offsets::TASK, group_offsets::rounds::task::run),
            self.rounds(|_| AclTask::default()),
            self.rounds(|_| ReadOnlyTask::default()),
            self.rounds(|_| ReaderTask::default()),
            self.rounds(|_| HidingTask::default()),
            self.rounds(|_| OpenMirrors),
            self.rounds(|_| SingleReplicaTask::default()),
            self.rounds(AutoCreate::new),
            self.rounds(|_| DeletedTopics::default()),
            self.rounds(|_| OffsetRestore::default()),
            self.rounds(|_| LogStartSync::default()),
            self.rounds(|_| HeldRetention::default()),
            self.rounds(|_| PurgeWatch::default()),
            self.rounds(|_| PositionHistory::default()),
            self.rounds(|_| RescueTask::default()),
            self.rounds(|_| StopFinisher::default()),
            self.rounds(|_| MissedTombstoneWatch),
            self.rounds(|_| UndatedRecordWatch),
            self.rounds(TransactionalIdRefresher::new),
            self.rounds(|_| EarlyDeletionWatch::default()),
            self.rounds(|_| OperationTask::default()),
            self.rounds(|_| WriteBlockTask::default()),
            self.rounds(|_| RegistryMirrorRemoval::default()),
            self.rounds(|_| SourceWatch::default()),
            self.rounds(|_| EpochRecorder::default()),
            self.rounds(|_| ReturnWatch),
            self.rounds(|_| ClientWatch::default()),
            // A task cancels an earlier one with the same name, so each probe has its own.
            self.internal("TopicListProbe", |context| runner::run(context, ListProbe::new(List::Topics))),
            self.rounds(|_| ListProbe::new(List::Groups)),
            self.rounds(|_| UpstreamWatch),
            self.rounds(|_| OwnResourceWatch::default()),
            self.rounds(|_| LoginCheck::default()),
        ]
    }

    /// Returns the task that writes the recovery record. A change of its key restarts the supervisor.
    pub(super) fn recovery_record(&self, link: &Link) -> Option<TaskSpec> {
        RecordWriter::is_needed(link).then(|| self.rounds(|_| RecordWriter::default()))
    }

    /// Returns the task that seals consistent cuts. It starts when the link first needs it.
    pub(super) fn cuts(&self, pipeline: Arc<Pipeline>) -> TaskSpec {
        self.internal(cuts::TASK, move |link| CutTask { link, pipeline: pipeline.clone() }.run())
    }

    /// Returns the task that copies schemas. It starts when the link first needs it.
    pub(super) fn schemas(&self) -> TaskSpec {
        self.listed(schemas::TASK, |Self { link, catalog, clusters, registry: status, dial, .. }| {
            SchemaTask { link, catalog, clusters, status, dial }.run()
        })
    }

    /// Describes a task whose rounds the runner runs.
    fn rounds<T: LinkTask + 'static>(&self, new: fn(&Self) -> T) -> TaskSpec {
        let run = move |context: Self| runner::run(context.clone(), new(&context));
        if T::IS_LISTED { self.listed(T::NAME, run) } else { self.internal(T::NAME, run) }
    }

    /// Describes a task that has its own row in the task list. Its next complete round replaces the error of a panic.
    fn listed<F>(&self, name: &'static str, run: impl Fn(Self) -> F + Send + Sync + 'static) -> TaskSpec
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let context = self.clone();
        self.spec(name, run).on_health(move |health| {
            let TaskHealth::Failed(failure) = health else { return };
            if name == group_offsets::TASK {
                // A promotion must not rely on the last round before the panic.
                context.locks.group_sync_error().send_replace(Some(failure.clone()));
            }
            context.show_failure(name, failure);
        })
    }

    /// Describes a task that appears in the task list only from a panic until it has recovered.
    pub(super) fn internal<F>(
        &self,
        name: &'static str,
        run: impl Fn(Self) -> F + Send + Sync + 'static,
    ) -> TaskSpec
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let context = self.clone();
        self.spec(name, run).on_health(move |health| match health {
            TaskHealth::Failed(failure) => context.show_failure(name, failure),
            TaskHealth::Recovered => context.registry.clear_task(&context.link, name),
        })
    }

    fn spec<F>(&self, name: &'static str, run: impl Fn(Self) -> F + Send + Sync + 'static) -> TaskSpec
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let context = self.clone();
        TaskSpec::new(TaskLabel::for_link(name, &self.link_name), move || run(context.clone()))
    }

    fn show_failure(&self, name: &'static str, failure: String) {
        runner::show(&self.registry, &self.link, name, vec![Problem::of_link(ProblemKind::Failed, failure)]);
    }
}
