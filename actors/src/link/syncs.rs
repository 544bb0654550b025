//! The tasks that run for as long as a link's supervisor does.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{Link, LinkId, NodeId};
use kafka::client::Dial;

use super::Surroundings;
use crate::catalog_port::CatalogPort;
use crate::observe::{Observatory, TaskError, TaskView};
use crate::plane::LinkPlane;
use crate::supervision::{Health, Label, TaskSpec};
use crate::sync::acls::{self, AclSync};
use crate::sync::configs::{self, ConfigSync};
use crate::sync::deletions::DeletionWatch;
use crate::sync::early_deletions::EarlyDeletionWatch;
use crate::sync::identities::IdentityKeeper;
use crate::sync::log_starts::{self, LogStartSync};
use crate::sync::mirrors::{self, AutoCreate};
use crate::sync::offsets::{self, OffsetSync};

/// The values that each run of a link's task starts from.
#[derive(Clone)]
pub(super) struct Context {
    link: LinkId,
    link_name: Arc<str>,
    node: NodeId,
    pub plane: Arc<LinkPlane>,
    catalog: Arc<dyn CatalogPort>,
    observatory: Arc<Observatory>,
    dial: Arc<dyn Dial>,
}

impl Context {
    pub fn new(link: &Link, plane: &Arc<LinkPlane>, surroundings: &Surroundings) -> Self {
        let Surroundings { node, catalog, observatory, dial, .. } = surroundings.clone();
        let (link, link_name, plane) = (link.id.clone(), link.name.clone(), plane.clone());
        Self { link, link_name, node, plane, catalog, observatory, dial }
    }

    /// Returns the tasks that keep the destination in step with the source.
    pub fn syncs(&self) -> [TaskSpec; 8] {
        [
            self.listed(configs::TASK, |Self { link, node, plane, catalog, observatory, .. }| {
                ConfigSync { link, node, plane, catalog, observatory }.run()
            }),
            self.listed(offsets::TASK, |Self { link, node, plane, catalog, observatory, .. }| {
                OffsetSync { link, node, plane, catalog, observatory }.run()
            }),
            self.listed(acls::TASK, |Self { link, node, plane, catalog, observatory, dial, .. }| {
                AclSync { link, node, plane, catalog, observatory, dial }.run()
            }),
            self.listed(mirrors::TASK, |Self { link, node, plane, catalog, observatory, .. }| {
                AutoCreate { link, node, plane, catalog, observatory }.run()
            }),
            self.listed(log_starts::TASK, |Self { link, node, plane, catalog, observatory, .. }| {
                LogStartSync { link, node, plane, catalog, observatory }.run()
            }),
            self.internal("DeletionWatch", |Self { link, plane, catalog, observatory, .. }| {
                DeletionWatch { link, plane, catalog, observatory }.run()
            }),
            self.internal("IdentityKeeper", |Self { link, node, plane, catalog, .. }| {
                IdentityKeeper { link, node, plane, catalog }.run()
            }),
            self.internal("EarlyDeletionWatch", |Self { link, node, plane, catalog, .. }| {
                EarlyDeletionWatch { link, node, plane, catalog }.run()
            }),
        ]
    }

    /// Describes a task that has its own row in the task list. Its next complete round replaces the error of a panic.
    fn listed<F>(&self, name: &'static str, run: impl Fn(Self) -> F + Send + Sync + 'static) -> TaskSpec
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let context = self.clone();
        self.spec(name, run).on_health(move |health| {
            let Health::Failed(failure) = health else { return };
            if name == offsets::TASK {
                // A promotion must not rely on the last round before the panic.
                context.plane.group_trouble().send_replace(Some(failure.clone()));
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
            Health::Failed(failure) => context.show_failure(name, failure),
            Health::Recovered => context.observatory.clear_task(&context.link, name),
        })
    }

    fn spec<F>(&self, name: &'static str, run: impl Fn(Self) -> F + Send + Sync + 'static) -> TaskSpec
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let context = self.clone();
        TaskSpec::new(Label::of_link(name, &self.link_name), move || run(context.clone()))
    }

    fn show_failure(&self, name: &'static str, failure: String) {
        let errors = BTreeMap::from([("".into(), TaskError::internal(failure))]);
        self.observatory.set_task(&self.link, TaskView { name, errors, remarks: BTreeMap::new() });
    }
}
