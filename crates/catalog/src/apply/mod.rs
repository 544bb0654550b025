//! Applies commands to the catalog. `apply` is the only way to change the catalog. It is deterministic and
//! handles every command, and a rejected command changes nothing.

mod acls;
mod adoption;
mod audit;
mod auto_create;
mod capabilities;
mod clusters;
mod cuts;
mod delay;
mod deleted_topics;
mod events;
mod failback;
mod fillers;
mod first_copy;
mod fleet;
mod following;
mod hiding;
mod history_skip;
mod homes;
mod invariants;
mod late_blocks;
mod lifecycle;
mod link_operation;
mod links;
mod manager;
mod milestones;
mod mirrors;
mod overrides;
mod ownership;
mod partitions;
mod preparation;
mod read_only;
mod recovery;
mod rescue;
mod return_blocks;
mod revert;
mod risks;
mod schemas;
mod stop_offsets;
mod takeover;
mod unfinished;
mod wave;
mod whereabouts;
mod write_blocks;
mod writers;

use std::sync::Arc;

use crate::command::{Action, Command, CommandError, Outcome};
use crate::model::{Catalog, Cluster, Link, LinkId, MirrorKey, MirrorTopic};
use crate::ordering::FirstUnordered;
use crate::relays::Relay;

pub use auto_create::DELETED_MIRRORS_MAX;
use auto_create::FreeSources;
pub use fleet::{JOIN_TOKENS_MAX, REMOVED_MAX};

/// The maximum number of partitions in a mirror topic. It is enough for any reasonable Kafka topic, and it
/// bounds how much one command can add to the catalog.
pub const PARTITIONS_MAX: u32 = 100_000;

type ApplyResult = Result<Outcome, CommandError>;

impl Catalog {
    /// Applies one committed command. On `Err` the catalog is unchanged.
    pub fn apply(&mut self, command: Command) -> ApplyResult {
        self.apply_with(command, &mut FreeSources::default(), &mut FirstUnordered::new())
    }

    fn apply_batch(&mut self, actions: Vec<Action>, at_ms: i64) -> Outcome {
        let mut actions = actions.into_iter();
        let mut results = Vec::new();
        let mut unordered = FirstUnordered::new();
        while !actions.as_slice().is_empty() {
            let (mut free, count) = FreeSources::of_leading(self, actions.as_slice());
            for action in actions.by_ref().take(count.max(1)) {
                let result = self.apply_with(Command { at_ms, action }, &mut free, &mut unordered);
                results.push(result.map(|outcome| outcome != Outcome::Unchanged));
            }
        }
        Outcome::Batch(results)
    }

    fn apply_with(
        &mut self,
        command: Command,
        free: &mut FreeSources,
        unordered: &mut FirstUnordered,
    ) -> ApplyResult {
        let at_ms = command.at_ms;
        let (request, action) = events::unwrap_request(command.action)?;
        let pending_event = self.pending_event(request, &action);
        let stopped_mirror = match &action {
            Action::MirrorStopped { mirror, .. } => Some(mirror.clone()),
            _ => None,
        };
        let failed_over_alone = match &action {
            Action::FailOverMirror { mirror } => Some(mirror.clone()),
            _ => None,
        };
        if failed_over_alone.is_none() {
            unordered.clear();
        }
        let schema_end = self.possible_schema_end(&action);
        let outcome = self.apply_action(action, &events::Cause::of(pending_event.as_ref(), at_ms), free)?;
        if let Some(watched) = pending_event {
            self.record_event(watched, &outcome, at_ms);
        }
        if let Some(mirror) = failed_over_alone
            && outcome == Outcome::Done
        {
            let link = self.link_mut(&mirror.link)?;
            link.record_risks(link.unordered_beside(&mirror.topic, unordered), at_ms);
        }
        if let Some(end) = schema_end
            && outcome != Outcome::Unchanged
        {
            self.end_schemas_if_stopped(end)?;
        }
        if let Some(mirror) = stopped_mirror {
            self.restored_offsets.remove(&mirror);
            if outcome == Outcome::Done {
                self.note_silent_origin(&mirror);
            }
            self.continue_reversal(&mirror, at_ms);
        }
        Ok(outcome)
    }

    fn apply_action(&mut self, action: Action, cause: &events::Cause, free: &mut FreeSources) -> ApplyResult {
        let at_ms = cause.at_ms;
        self.check_secret_keys(&action)?;
        self.check_link_is_owned(&action)?;
        match action {
            Action::StartNode { node, name } => self.start_node(node, name),
            Action::CreateCluster { name, cluster_id, configs } => {
                self.create_cluster(Cluster { name, cluster_id, configs })
            }
            Action::UpdateCluster { name, expected, configs } => self.update_cluster(name, expected, configs),
            Action::ReplaceCluster { name, expected_id, cluster_id } => {
                self.replace_cluster(&name, &expected_id, &cluster_id)
            }
            Action::DeleteCluster { name } => {
                self.delete_cluster(&name).inspect(|_| self.forget_unused_clusters())
            }
            Action::CreateLink(link) => self.create_link(link),
            Action::CreateBidirectionalLink { forward, reverse } => {
                self.create_link_both_ways(forward, reverse)
            }
            Action::AlterLinkConfigs { link: id, expected, configs } => {
                self.alter_with_followers(id, expected, configs, at_ms)
            }
            Action::SetOwnKeys { link, keys } => self.set_own_keys(&link, keys),
            Action::RecordAbandonedOffsets { link, found, forgotten } => {
                Ok(self.link_mut(&link)?.record_abandoned(found, &forgotten, at_ms))
            }
            Action::RecordShareGroups { link, records } => {
                Ok(self.link_mut(&link)?.record_share_groups(records))
            }
            Action::DeleteLink { link } => self.delete_link(&link).inspect(|_| self.forget_unused_clusters()),
            Action::CreateMirror(mirror) => {
                self.check_closes_no_loop(&mirror).and_then(|()| self.create_mirror(mirror, at_ms))
            }
            Action::MirrorReady { mirror, .. }
                if self.mirror(&mirror).is_some_and(|m| m.is_unverified_adoption()) =>
            {
                Err(CommandError::Stale(format!("mirror topic '{}'", mirror.topic)))
            }
            Action::MirrorReady { mirror, destination_topic_id, producer } => {
                self.mirror_ready(&mirror, destination_topic_id, producer, at_ms)
            }
            Action::Assign { moves } => self.assign(&moves),
            Action::FailPartition { mirror, partition, assignment_epoch, failure } => {
                self.fail_partition(&mirror, partition, assignment_epoch, failure, at_ms)
            }
            Action::FailMirror { mirror, failure } => self.fail_mirror(&mirror, failure, at_ms),
            Action::PauseMirror { mirror } => self.pause_mirror(&mirror, at_ms),
            Action::ResumeMirror { mirror } => self.resume_mirror(&mirror, at_ms),
            Action::DeleteMirror { mirror } => {
                self.check_is_not_rescued(&mirror)?;
                self.delete_mirror(&mirror)
            }
            Action::AbandonMirror { mirror } => self.abandon_mirror(&mirror),
            Action::AddPartitions { mirror, partitions } => {
                self.add_partitions(&mirror, partitions, &[].into())
            }
            Action::AddPartitionsAt { mirror, partitions, starts } => {
                self.add_partitions(&mirror, partitions, &starts)
            }
            Action::SetPrefix { mirror, partition, assignment_epoch, log_start } => {
                self.set_prefix(&mirror, partition, assignment_epoch, log_start)
            }
            Action::SettlePrefix { mirror, partition, log_start } => {
                self.settle_prefix(&mirror, partition, log_start)
            }
            Action::BeginFill { mirror, partition, assignment_epoch, identity } => {
                self.begin_fill(&mirror, partition, assignment_epoch, identity)
            }
            Action::RecordMissedDeletions { mirror, partition, assignment_epoch, missed } => {
                self.record_missed_deletions(&mirror, partition, assignment_epoch, missed)
            }
            Action::RecordLostOffsets { mirror, partition, assignment_epoch, offsets } => {
                self.record_lost_offsets(&mirror, partition, assignment_epoch, offsets, at_ms)
            }
            Action::ClearDivergence { mirror, partition, assignment_epoch } => {
                self.clear_divergence(&mirror, partition, assignment_epoch)
            }
            Action::RecordOverriddenConfigs { mirror, assignment_epoch, at_source } => Ok(replace(
                &mut self.managed_mirror(&mirror, assignment_epoch)?.overridden_source_configs,
                at_source,
            )),
            Action::RecordRisks { link, changes } => self.record_risks(&link, changes, at_ms),
            Action::RecordTopicChecks { link, checks } => self.record_topic_checks(&link, checks, at_ms),
            Action::ClearOverrides { mirror, key } => self.clear_overrides(&mirror, key.as_deref()),
            Action::RecordUnfinished { mirror, producer, assignment_epoch, steps } => {
                self.record_unfinished(&mirror, producer, assignment_epoch, steps)
            }
            Action::AdvanceUnfinished { mirror, revision, steps, repaired_groups } => {
                self.advance_unfinished(&mirror, revision, steps, &repaired_groups)
            }
            Action::RetryUnfinished { link, topic } => Ok(self.retry_unfinished(&link, topic)),
            Action::DismissForeignConfig { mirror } => self.dismiss_foreign_config(&mirror),
            Action::RequestOperation { link, request } => self.request_operation(&link, request, cause),
            Action::AdvanceOperation { link, number, step } => {
                self.advance_operation(&link, number, step, at_ms)
            }
            Action::SetDeletionBlocks { link, side, topics, is_blocked } => {
                self.set_deletion_blocks(&link, side, &topics, is_blocked)
            }
            Action::RecordDenies { link, writers, state } => {
                self.record_denies(&link, writers.into_iter().map(Into::into).collect(), state)
            }
            Action::RecordDenials { link, denied, state } => self.record_denies(&link, denied, state),
            Action::AdvanceHiding { link, topics, to } => self.advance_hiding(&link, &topics, &to),
            Action::RecordSourceEpochs { link, epochs } => self.record_source_epochs(&link, epochs),
            Action::EndSourceWatch { link, verdicts } => self.end_source_watch(&link, &verdicts),
            Action::BlockSources { link, topics } => self.block_sources(&link, &topics),
            Action::RecordWriteBlocks { cluster_id, changes } => {
                Ok(self.record_write_blocks(&cluster_id, changes))
            }
            Action::UpdateMemberships { link, updates } => {
                let has_changed = self.link_mut(&link)?.update_memberships(updates);
                Ok(if has_changed { Outcome::Done } else { Outcome::Unchanged })
            }
            Action::AdvanceCuts { link, term, step } => self.advance_cuts(&link, term, step),
            Action::AdvanceSchemas { link, term, step } => self.advance_schemas(&link, term, step),
            Action::AdvanceFirstCopy { mirror, partition, assignment_epoch, from, to } => {
                self.advance_first_copy(&mirror, partition, assignment_epoch, from, to)
            }
            Action::LandOnCut { link } => self.land_on_cut(&link, cause),
            Action::MirrorReachedCut { mirror, producer } => {
                let mirror = self.mirror_with_producer(&mirror, producer)?;
                let has_records = mirror.cut.has_records || mirror.is_landing();
                Ok(replace(&mut mirror.cut.has_records, has_records))
            }
            Action::MirrorLanded { mirror, producer, problem } => {
                self.mirror_landed(&mirror, producer, problem, at_ms)
            }
            Action::RecordLags { node, lags } => Ok(self.record_lags(node, lags)),
            Action::ReportLink { link, report, .. } => self.report_link(&link, report.state),
            Action::CreateFleet { fleet, authority } => self.create_fleet(fleet, authority),
            Action::RecordStart { node, description } => self.record_start(node, description),
            Action::RecordProcess { node, description, started_at_ms } => {
                self.record_process(node, description, started_at_ms)
            }
            Action::AdmitNode { node, description, token } => {
                self.admit_node(node, description, token, at_ms)
            }
            Action::SetNodeState { node, state } => self.set_node_state(node, state),
            Action::RemoveNode { node, lost } => self.remove_node(node, lost, at_ms),
            Action::IssueToken { id, token } => self.issue_token(id, token, at_ms),
            Action::AddAuthority { authority } => self.add_authority(authority),
            Action::RemoveAuthority { certificate } => self.remove_authority(&certificate),
            Action::AdvanceManager { link, epoch, step } => self.advance_manager(&link, epoch, step),
            Action::CreatePreparingLink { forward, reverse } => self.create_preparing_link(forward, reverse),
            Action::RequestPreparation { link, request } => self.request_preparation(&link, request),
            Action::ReportPreparation { mirror, assignment_epoch, next } => {
                self.report_preparation(&mirror, assignment_epoch, next)
            }
            Action::RecoverLink { link, record, ownership } => {
                self.recover_link(link, &record, ownership, cause)
            }
            Action::RecordStopOffsets { link, topics } => self.record_stop_offsets(&link, topics),
            Action::RecordOwnResources { link, changes } => self.record_own_resources(&link, changes),
            Action::RecordOwnReaders { link, changes } => self.record_own_readers(&link, changes),
            Action::RecordTakeover { link, takeover } => self.record_takeover(&link, takeover),
            Action::StampRecord { link, generation, stamp_ms } => {
                self.stamp_record(&link, generation, stamp_ms)
            }
            Action::RecordOutdated { link, generation, evidence } => {
                self.record_outdated(&link, generation, evidence)
            }
            Action::ConfirmLink { link } => self.confirm_link(&link, at_ms),
            Action::RepairPartitions { mirror, producer, ends } => {
                self.repair_partitions(&mirror, producer, &ends, at_ms)
            }
            Action::HandOver { moves } => self.hand_over(&moves),
            Action::Release { node, released } => self.release(node, &released),
            Action::PromoteMirror { mirror } => self.promote(&mirror, at_ms),
            Action::PromoteAndBlock { mirror, reversal } => self.promote_and_block(&mirror, reversal, cause),
            Action::BlockQuietSources { link, topics } => self.block_quiet_sources(&link, &topics),
            Action::CancelPromotion { mirror } => self.cancel_promotion(&mirror, at_ms),
            Action::FailOverMirror { mirror } => self.fail_over(&mirror, at_ms),
            Action::FenceMirror { mirror, producer, requested_at_ms } => {
                self.fence(&mirror, producer, requested_at_ms, at_ms)
            }
            Action::MirrorStopped { mirror, producer, assignment_epoch, ends, remarks } => {
                self.complete_stop(&mirror, producer, assignment_epoch, ends, remarks, at_ms)
            }
            Action::RecordAccess { link, differences } => {
                Ok(self.link_mut(&link)?.record_access(differences, at_ms))
            }
            Action::RecordRevocations { link, acls, expects_own_grant } => {
                Ok(self.link_mut(&link)?.revocations.record(acls, expects_own_grant, at_ms))
            }
            Action::RecordGuests { link, added, removed, is_complete } => {
                self.record_guests(&link, added, &removed, is_complete)
            }
            Action::RecordDelays { link, updates } => self.record_delays(&link, updates, at_ms),
            Action::RecordJumps { link, jumps } => self.record_jumps(&link, jumps, at_ms),
            Action::RequestRescue { link, command } => self.request_rescue(&link, command, cause),
            Action::AdvanceRescue { link, number, step } => self.advance_rescue(&link, number, step, at_ms),
            Action::AdvanceSingleReplica { mirror: MirrorKey { link, topic }, step } => {
                let has_changed = self.link_mut(&link)?.advance_single_replica(topic, step);
                Ok(if has_changed { Outcome::Done } else { Outcome::Unchanged })
            }
            Action::RecordTransactions { mirror, producer } => self.record_transactions(&mirror, producer),
            Action::KeepUsers { link, users } => Ok(self.link_mut(&link)?.keep_users(users)),
            Action::RecordAcls { link, as_of_ms, changes } => self.record_acls(&link, as_of_ms, changes),
            Action::AdvanceDeletion { mirror, source_topic_id, producer, step } => {
                self.advance_deletion(&mirror, source_topic_id, producer, step, at_ms)
            }
            Action::RecordLatestTopics { link, topics } => self.record_latest_topics(&link, topics),
            Action::ForgetTopics { link, excluded, stopped } => {
                Ok(self.forget_topics(&link, &excluded, &stopped))
            }
            Action::AutoCreateMirror(mirror) => self.auto_create_mirror(mirror, at_ms, free),
            Action::Failback(request) => self.failback(request, at_ms),
            Action::RestoreWithOffsets { request, offsets } => {
                self.restore_with_offsets(request, offsets, at_ms)
            }
            Action::OffsetsRestored { mirror, producer, offsets } => {
                self.offsets_restored(&mirror, producer, &offsets)
            }
            Action::AdoptTopic { mirror, topic_id, ends } => self.adopt(mirror, topic_id, ends, at_ms),
            Action::AdoptionVerified { mirror, round, producer } => {
                self.adoption_verified(&mirror, round, producer, at_ms)
            }
            Action::RecordKeptStarts { mirror, round, starts } => {
                self.record_kept_starts(&mirror, round, starts)
            }
            Action::AdvancePadding { mirror, round, step } => self.advance_padding(&mirror, round, step),
            Action::RecordSightings { link, sightings } => self.record_sightings(&link, sightings),
            Action::AcknowledgeStops { node, stops: stopped_mirror } => {
                Ok(self.acknowledge_stops(node, &stopped_mirror))
            }
            Action::DecideFence { mirror, producer } => self.decide_fence(&mirror, producer),
            Action::RecordSourceEnds { ends } => Ok(self.record_source_ends(ends)),
            Action::SkipKeylessRecords { mirror, partition, assignment_epoch, count, offsets } => {
                self.skip_keyless_records(&mirror, partition, assignment_epoch, count, offsets)
            }
            Action::SavePositions { link, updates } => self.save_positions(&link, updates, at_ms),
            Action::RecordSourceStarts { mirror, producer, starts } => {
                self.record_source_starts(&mirror, producer, starts)
            }
            Action::RecordEarlyDeletions { mirror, producer, partitions } => {
                self.record_early_deletions(&mirror, producer, partitions)
            }
            Action::UseSecretKey { id, generation } => {
                self.use_secret_key(crate::secret_keys::SecretKey { id, generation, since_ms: at_ms })
            }
            Action::ReplaceSecret { old, new } => self.replace_secret(&old, &new),
            Action::SetFillers { mirror, partition, assignment_epoch, revision, fillers } => {
                self.set_fillers(&mirror, partition, assignment_epoch, revision, fillers)
            }
            Action::RecordReplacedConfigs { mirror, assignment_epoch, configs } => {
                self.record_replaced_configs(&mirror, assignment_epoch, configs)
            }
            Action::RecordCapabilities { cluster_id, capabilities } => {
                self.record_capabilities(cluster_id, capabilities)
            }
            Action::CreateRelay { name, keys } => {
                Arc::make_mut(&mut self.relays).create(name, Relay { keys, created_ms: at_ms })
            }
            Action::DeleteRelay { name } => Arc::make_mut(&mut self.relays).delete(&name),
            Action::SetRelayAddress { node, address } => match self.nodes.contains_key(&node) {
                true => Ok(Arc::make_mut(&mut self.relays).set_address(node, address)),
                false => Err(CommandError::not_found("node", &node.to_string())),
            },
            Action::Batch { actions } => Ok(self.apply_batch(actions, at_ms)),
            Action::RecordChange(change @ crate::audit::Change::ProtectionChanged { .. }) => {
                Ok(self.record_protection(change, at_ms))
            }
            Action::RecordChange(_) => Ok(Outcome::Done),
            Action::RecordRefusals { node, refusals } => self.record_refusals(node, refusals, at_ms),
            // `apply` has already unwrapped the outer request, so this one is nested.
            Action::OperatorRequest { .. } | Action::AuditedRequest { .. } => {
                Err(events::nested_request_error())
            }
        }
    }

    fn link_mut(&mut self, id: &LinkId) -> Result<&mut Link, CommandError> {
        self.links.get_mut(id).map(Arc::make_mut).ok_or_else(|| CommandError::not_found("link", &id.0))
    }

    fn mirror_mut(&mut self, key: &MirrorKey) -> Result<&mut MirrorTopic, CommandError> {
        let mirror = self.link_mut(&key.link)?.mirrors.get_mut(&key.topic);
        mirror.map(Arc::make_mut).ok_or_else(|| CommandError::not_found("mirror topic", &key.topic))
    }
}

fn stale_partition(key: &MirrorKey, index: u32) -> CommandError {
    CommandError::Stale(format!("mirror topic '{}' partition {index}", key.topic))
}

fn replace<T: PartialEq>(slot: &mut T, value: T) -> Outcome {
    if *slot == value {
        return Outcome::Unchanged;
    }
    *slot = value;
    Outcome::Done
}
