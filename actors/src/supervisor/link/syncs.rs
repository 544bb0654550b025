//! The tasks that run for as long as a link's supervisor does.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{Link, LinkId, NodeId};
use kafka::client::Dial;

use super::NodeContext;
use crate::clusters::link_clusters::LinkClusters;
use crate::cuts::{self, CutTask};
use crate::lifecycle::auto_create::{self, AutoCreate};
use crate::lifecycle::link_operation::{self, OperationRunner, registry_mirrors, source_activity};
use crate::lifecycle::transactional_id_refresh::TransactionalIdRefresher;
use crate::pipeline::Pipeline;
use crate::schemas::{self, SchemaTask};
use crate::status::registry::{StatusRegistry, TaskError, TaskView};
use crate::support::catalog_port::CatalogPort;
use crate::support::supervision::{TaskHealth, TaskLabel, TaskSpec};
use crate::sync::acls::{self, AclSync};
use crate::sync::early_deletions::EarlyDeletionWatch;
use crate::sync::group_offsets::{self, OffsetSync};
use crate::sync::locks::SyncLocks;
use crate::sync::log_starts::{self, LogStartSync};
use crate::sync::missed_tombstones::MissedTombstoneWatch;
use crate::sync::restored_offsets::{self, OffsetRestore};
use crate::sync::topic_configs::{self, ConfigSync};

/// The values that each run of a link's task starts from.
#[derive(Clone)]
pub(super) struct LinkTaskContext {
    link: LinkId,
    link_name: Arc<str>,
    node: NodeId,
    pub clusters: Arc<LinkClusters>,
    pub locks: Arc<SyncLocks>,
    catalog: Arc<dyn CatalogPort>,
    status_registry: Arc<StatusRegistry>,
    dial: Arc<dyn Dial>,
}

impl LinkTaskContext {
    pub fn new(
        link: &Link,
        clusters: &Arc<LinkClusters>,
        locks: &Arc<SyncLocks>,
        node_context: &NodeContext,
    ) -> Self {
        let NodeContext { node, catalog, status_registry, dial, .. } = node_context.clone();
        let (link, link_name, clusters) = (link.id.clone(), link.name.clone(), clusters.clone());
        Self { link, link_name, node, clusters, locks: locks.clone(), catalog, status_registry, dial }
    }

    /// Returns the tasks that keep the destination in step with the source.
    pub fn syncs(&self) -> [TaskSpec; 13] {
        [
            self.listed(
                topic_configs::TASK,
                |Self { link, node, clusters, locks, catalog, status_registry, .. }| {
                    ConfigSync { link, node, clusters, locks, catalog, node_status: status_registry }.run()
                },
            ),
            self.listed(
                group_offsets::TASK,
                |Self { link, node, clusters, locks, catalog, status_registry: node_status, .. }| {
                    OffsetSync { link, node, clusters, locks, catalog, registry: node_status }.run()
                },
            ),
            self.listed(
                acls::TASK,
                |Self {
                     link, node, clusters, locks, catalog, status_registry: node_status, dial, ..
                 }| {
                    AclSync { link, node, clusters, locks, catalog, registry: node_status, dial }.run()
                },
            ),
            self.listed(
                auto_create::TASK,
                |Self { link, node, clusters, catalog, status_registry: node_status, .. }| {
                    AutoCreate { link, node, clusters, catalog, node_status }.run()
                },
            ),
            self.listed(
                restored_offsets::TASK,
                |Self { link, node, clusters, locks, catalog, status_registry, .. }| {
                    OffsetRestore { link, node, clusters, locks, catalog, registry: status_registry }.run()
                },
            ),
            self.listed(
                log_starts::TASK,
                |Self { link, node, clusters, locks, catalog, status_registry: node_status, .. }| {
                    LogStartSync { link, node, clusters, locks, catalog, node_status }.run()
                },
            ),
            self.internal(
                "DeletionWatch",
                |Self { link, clusters, catalog, status_registry: node_status, .. }| {
                    MissedTombstoneWatch { link, clusters, catalog, node_status }.run()
                },
            ),
            self.internal("IdentityKeeper", |Self { link, node, clusters, catalog, .. }| {
                TransactionalIdRefresher { link, node, clusters, catalog }.run()
            }),
            self.internal("EarlyDeletionWatch", |Self { link, node, clusters, catalog, .. }| {
                EarlyDeletionWatch { link, node, clusters, catalog }.run()
            }),
            self.internal(link_operation::TASK, |context| context.operation_runner().run()),
            self.internal(link_operation::BLOCK_TASK, |context| context.operation_runner().write_blocks()),
            self.internal(registry_mirrors::TASK, |context| {
                context.operation_runner().remove_failed_registry_mirrors()
            }),
            self.internal(source_activity::TASK, |context| context.operation_runner().watch_source()),
        ]
    }

    /// Returns the task that seals consistent cuts. It starts when the link first needs it.
    pub fn cuts(&self, pipeline: Arc<Pipeline>) -> TaskSpec {
        self.internal(cuts::TASK, move |Self { link, catalog, status_registry: registry, .. }| {
            CutTask { link, catalog, pipeline: pipeline.clone(), registry }.run()
        })
    }

    /// Returns the task that copies schemas. It starts when the link first needs it.
    pub fn schemas(&self) -> TaskSpec {
        self.listed(
            schemas::TASK,
            |Self { link, catalog, clusters, status_registry: status, dial, .. }| {
                SchemaTask { link, catalog, clusters, status, dial }.run()
            },
        )
    }

    fn operation_runner(self) -> OperationRunner {
        let Self { link, clusters, catalog, status_registry: registry, dial, .. } = self;
        OperationRunner { link, clusters, catalog, registry, dial }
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
    pub fn internal<F>(&self, name: &'static str, run: impl Fn(Self) -> F + Send + Sync + 'static) -> TaskSpec
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let context = self.clone();
        self.spec(name, run).on_health(move |health| match health {
            TaskHealth::Failed(failure) => context.show_failure(name, failure),
            TaskHealth::Recovered => context.status_registry.clear_task(&context.link, name),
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
        let errors = BTreeMap::from([("".into(), TaskError::internal(failure))]);
        self.status_registry.set_task(&self.link, TaskView { name, errors, remarks: BTreeMap::new() });
    }
}
