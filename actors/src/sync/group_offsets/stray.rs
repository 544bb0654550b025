//! Reads the destination's groups for stray commits, by the rules of [`offset_rules::stray`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::MirrorTopic;
use data_path::status::problem::{Problem, ProblemKind};
use kafka::Client;
use offset_rules::own_readers::{Copies, OwnReaderSearch};
use offset_rules::plan::Positions;
use offset_rules::stray::StraySearch;
use tokio::time::Instant;

use super::OffsetSyncContext;
use super::requests::read::{self, Wanted};
use super::requests::scan::GroupScan;
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

/// The interval at which stray commits are read again, so that a reset soon ends their risk. A failed search waits as long.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A complete search remains evidence for this long while later ones fail.
const FAILURES_TOLERATED_FOR: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct StrayCommits {
    /// The stray commits, by the groups' ids at the destination.
    pub found: Positions,
    /// The groups in `found` that the source does not have.
    pub ended: BTreeSet<String>,
    /// The reason why the last search was incomplete.
    pub error: Option<Problem>,
    candidates: Positions,
    /// The selected groups that the destination had at the first search, if it has listed them all.
    older_groups: Option<BTreeSet<String>>,
    /// The other groups of the last complete search.
    new_groups: BTreeSet<String>,
    scan: GroupScan,
    /// False until a search has been complete for the present mirrors and settings.
    is_searched: bool,
    is_due: bool,
    /// True from a complete search until the catalog has the destination's own readers that it has found.
    has_unrecorded_search: bool,
    failing_since: Option<Instant>,
    read_at: Option<Instant>,
}

impl StrayCommits {
    /// Forgets what depends on the filters.
    pub fn restart(&mut self) {
        *self = Self { candidates: std::mem::take(&mut self.candidates), ..Self::default() };
    }

    /// Makes the next update search all groups, if this is a full round or the link has new mirrors.
    pub fn begin_round(&mut self, is_full: bool, has_new_mirrors: bool) {
        self.is_searched &= !has_new_mirrors;
        self.is_due |= is_full || has_new_mirrors;
    }

    /// Returns true if the result counts as evidence. Nothing more can be known of a destination that lists no groups.
    pub fn is_checked(&self) -> bool {
        let is_tolerated = self.failing_since.is_none_or(|since| since.elapsed() < FAILURES_TOLERATED_FOR);
        (self.is_searched && is_tolerated) || self.is_unsupported()
    }

    fn is_unsupported(&self) -> bool {
        self.error.as_ref().is_some_and(|error| error.kind == ProblemKind::Misconfigured)
    }

    pub(super) async fn update(
        &mut self,
        context: &OffsetSyncContext,
        destination: &Client,
        search: StraySearch<'_>,
        mirrors: &[&Arc<MirrorTopic>],
    ) {
        let has_waited = self.read_at.is_none_or(|at| at.elapsed() >= RECHECK_INTERVAL);
        if self.is_due || (has_waited && !self.is_checked()) {
            self.search(context, destination, search, mirrors).await;
            (self.is_due, self.read_at) = (false, Some(Instant::now()));
        } else if has_waited && !self.found.is_empty() {
            self.read_again(context, destination, search).await;
            self.read_at = Some(Instant::now());
        }
        self.found = search.among(&self.candidates);
        // The catalog does not list a new reader yet.
        let own_readers = search.of_own_readers(&self.found, &self.new_groups);
        self.found.retain(|group, _| !own_readers.contains_key(group));
        self.ended = self.found.keys().filter(|group| !search.follows_source(group)).cloned().collect();
    }

    /// Gives the catalog the destination's own readers that the last search has found. After a failure, the next round
    /// tries again.
    pub(super) async fn record_own_readers(
        &mut self,
        context: &OffsetSyncContext,
        search: StraySearch<'_>,
        mirrors: &[&Arc<MirrorTopic>],
        copies: &Copies,
    ) {
        if !self.has_unrecorded_search {
            return;
        }
        let mirrors = &Vec::from_iter(mirrors.iter().map(|mirror| &***mirror));
        let found = &search.of_own_readers(&self.candidates, &self.new_groups);
        let Some(action) = (OwnReaderSearch { mirrors, found, copies }).command(search.catalog, search.link)
        else {
            self.has_unrecorded_search = false;
            return;
        };
        if let Err(error) = context.catalog.submit(action).await {
            tracing::info!(%error, "cannot record the destination's own groups in the catalog yet");
        }
    }

    async fn search(
        &mut self,
        context: &OffsetSyncContext,
        destination: &Client,
        search: StraySearch<'_>,
        mirrors: &[&Arc<MirrorTopic>],
    ) {
        let (positions, listed, mut errors) = match destination.metadata(Some(&[])).await {
            Ok(brokers) => {
                let topics = mirrors.iter().map(|mirror| mirror.name.clone()).collect();
                let is_selected = |group: &str| search.settings.at_source(group).is_some();
                let groups =
                    self.scan.read(Side::Destination, (destination, &brokers), is_selected, topics).await;
                (groups.positions, groups.is_complete.then_some(groups.listed), groups.errors)
            }
            Err(error) => {
                (Positions::new(), None, vec![problems::of_request(Side::Destination, Request::Read, &error)])
            }
        };
        errors.retain(|error| error.subject.name().is_none_or(|group| search.follows_source(group)));
        self.error = problems::first(errors);
        self.has_unrecorded_search = self.error.is_none();
        self.sort_groups(listed);
        if self.error.is_none() {
            (self.candidates, self.is_searched, self.failing_since) = (Positions::new(), true, None);
        } else {
            self.failing_since.get_or_insert_with(Instant::now);
        }
        self.replace(context, search, positions);
    }

    /// `listed` is `None` if the listing was incomplete.
    fn sort_groups(&mut self, listed: Option<BTreeSet<String>>) {
        if !self.is_searched {
            (self.older_groups, self.new_groups) = (listed, BTreeSet::new());
        } else if let Some((older, listed)) = self.older_groups.as_ref().zip(listed) {
            self.new_groups = &listed - older;
        }
    }

    /// A group that cannot be read keeps its commits.
    async fn read_again(
        &mut self,
        context: &OffsetSyncContext,
        destination: &Client,
        search: StraySearch<'_>,
    ) {
        let wanted: Wanted = self
            .found
            .iter()
            .map(|(group, strays)| (group.clone(), strays.keys().cloned().collect()))
            .collect();
        let (positions, _) =
            read::named_groups((Side::Destination, destination), &wanted, &mut BTreeMap::new()).await;
        self.replace(context, search, positions);
    }

    fn replace(&mut self, context: &OffsetSyncContext, search: StraySearch<'_>, read: Positions) {
        self.candidates.retain(|group, _| !read.contains_key(group));
        self.candidates.extend(search.candidates(&context.locks.commit_ledger(), read));
    }
}
