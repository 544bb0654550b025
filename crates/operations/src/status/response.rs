//! Builds this node's response to a status request.

use api_model::states::Health;
use assessment::snapshot::{ObservedLink, ObservedMirror, StatusRequest, StatusResponse, has_compared_logs};
use assessment::{health, measures};
use catalog::{LinkId, MirrorKey};
use data_path::status::copy_work::CopyWork;
use data_path::status::readings::Check;
use data_path::status::registry::StatusRegistry;

use crate::views;

/// Builds this node's response from its status registry.
pub fn from_registry(registry: &StatusRegistry, request: &StatusRequest) -> StatusResponse {
    let link = |id: &LinkId| {
        let mut observed = ObservedLink::from(registry.link(id)?);
        observed.group_states = Some(registry.group_states(id));
        observed.readings = registry.readings.link_ages(id);
        for task in registry.tasks(id) {
            observed.set_task(task.name, task.problems);
        }
        Some((id.clone(), observed))
    };
    let mirror = |key: &MirrorKey| {
        let views = registry.partitions(key);
        let mut readings = registry.readings.mirror_ages(key);
        let measured = views.iter().filter(|view| view.lag.is_some());
        if let Some(oldest_ms) = measured.filter_map(|view| view.last_known_ms).min() {
            readings.insert(Check::Records, (registry.now_ms() - oldest_ms).max(0));
        }
        let copy = views.iter().filter_map(|view| view.progress.copy).reduce(CopyWork::plus);
        let behind_transactions =
            views.iter().filter(|view| view.progress.awaits_transaction).map(|view| view.partition).collect();
        let crowded_out_at = views.iter().find_map(health::crowded_out_at);
        let (healthy, others): (Vec<_>, Vec<_>) = views.into_iter().partition(|view| {
            request.brief
                && view.lag.is_some()
                && has_compared_logs(&view.state.into())
                && health::of_view(view).health == Health::Ok
        });
        let seen = ObservedMirror {
            partitions: others.into_iter().map(views::observed).collect(),
            healthy: healthy.iter().map(|view| view.partition).collect(),
            healthy_lags: healthy.iter().filter_map(|view| Some((view.lag?, view.lag_ms))).collect(),
            healthy_ends: healthy.iter().map(|view| view.mirror_end_offset).collect(),
            behind_transactions,
            crowded_out_at,
            copy,
            readings,
            waiting_for: registry.shown_wait(key),
            stop_delay: registry.stop_delay(key),
            configs_left_out: registry
                .left_out(key)
                .map(|all| all.iter().map(views::topics::left_out).collect()),
        };
        (seen != ObservedMirror::default()).then(|| (key.clone(), seen))
    };
    StatusResponse {
        links: request.links.iter().filter_map(link).collect(),
        mirrors: request.mirrors.iter().filter_map(mirror).collect(),
        measures: (!request.measures.is_empty()).then(|| measures::read(registry, &request.measures)),
        slow_nodes: registry.slow_nodes().into_iter().collect(),
        unfit_nodes: registry.fitness.defects(),
        ..StatusResponse::default()
    }
}
