//! What the fleet remembers of a link's schema sync (ADR 27). The schemas themselves are only in the registries.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::is_enabled;
use crate::schema_scope::{ContextIds, MAIN_CONTEXT};
use crate::{Catalog, Link};

pub const SYNC_ENABLE_KEY: &str = "schema.sync.enable";
pub const CONTEXT_KEY: &str = "schema.sync.context";
pub const SOURCE_CONTEXT_KEY: &str = "schema.sync.source.context";
/// After a failover, the destination leaves this many ids to schemas that the source may have registered unseen.
pub const FAILOVER_ID_MARGIN: i32 = 100_000;
/// A report names at most this many conflicts, and counts all of them.
pub const NAMED_CONFLICTS_MAX: usize = 50;
/// A report that has not changed is recorded again after this time, which shows that it is current.
pub const REPORT_REFRESH_MS: i64 = 30_000;
/// The start of the remark that names the contexts which are left out unasked. Stored reports have this text, so it
/// must not change.
pub const OMITTED_CONTEXTS: &str = "the source has contexts that this link does not copy: ";
/// The start of the remark that a range of ids is nearly used up. It must not change either.
pub const FEW_IDS_LEFT: &str = "few schema ids are left: ";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaSync {
    pub phase: SchemaPhase,
    /// This number rises with each change of the phase. A step of an earlier term is refused.
    pub term: u64,
    /// True after a failback, which allows the link to import into a context that has subjects.
    pub takes_over: bool,
    /// The highest id that the source is known to have given out.
    pub source_id_max: i32,
    /// The number of the last full pass that a promotion has asked for.
    pub wanted_pass: u64,
    /// The number of the last such pass that has ended.
    pub finished_pass: u64,
    /// The result of the last pass that read everything it needed.
    pub report: Option<SchemaReport>,
    /// The time at which that pass began.
    pub report_ms: i64,
    /// The reason why the last pass or the release failed.
    pub error: Option<Arc<str>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaPhase {
    /// The link has not changed the destination's registry.
    #[default]
    Idle,
    /// The link is setting the mode IMPORT.
    Fencing,
    Importing,
    /// The destination accepted the mode and then ignored an id, so nothing more is imported.
    Refused,
    /// The mirrors have stopped or the sync was turned off, and the destination is not writable yet.
    Releasing {
        reserved_id: i32,
    },
    /// The link imports nothing more. The destination's next id is above `reserved_id`, if there is one.
    Released {
        reserved_id: Option<i32>,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaReport {
    pub subjects: u64,
    /// The source's versions that the destination has under the same subject, version and id.
    pub versions: u64,
    pub conflict_count: u64,
    /// The conflicts, with the most severe first.
    pub conflicts: Vec<SchemaConflict>,
    /// Sentences about what the sync leaves out.
    pub remarks: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SchemaConflict {
    pub kind: ConflictKind,
    /// The subject is empty for the settings of the whole context.
    pub subject: String,
    pub version: Option<i32>,
    pub id: Option<i32>,
    /// A sentence that says what differs.
    pub detail: String,
}

/// The kinds are in the order of their severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConflictKind {
    /// The id names another schema at the destination, so records decode wrongly.
    IdTaken,
    /// The destination refused the schema or lacks one of its references, so records do not decode.
    NotImported,
    /// The version was found at the source after the release.
    OnlyAtSource,
    /// The id is kept, but the GUID, the metadata or the rule set differs.
    Altered,
    /// The id is kept, but the subject has other versions at the destination.
    VersionTaken,
    /// A setting differs, or a subject that the source's producers no longer use.
    Setting,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaStep {
    /// The task is about to set the mode IMPORT.
    Claim,
    /// The destination has refused the mode, so there is nothing to undo.
    Unclaim(Arc<str>),
    Fenced,
    Refused(Arc<str>),
    /// The task records an id of the source before it imports that id.
    SawId(i32),
    /// A promotion asks for a full pass that begins after this command.
    WantPass,
    Passed {
        number: u64,
        began_ms: i64,
        report: SchemaReport,
    },
    Failed(Arc<str>),
    Released {
        is_reserved: bool,
    },
    /// The link is about to be deleted, so the release begins.
    End,
    /// The link is deleted although its release has not succeeded.
    Abandon,
    /// The task is about to import into this context, or has reserved ids in it.
    Context {
        name: String,
        ids: ContextIds,
    },
    /// The subjects of the stops up to this number are writable.
    SubjectsReleased {
        last_stop: u64,
    },
}

impl SchemaReport {
    /// Returns the remark which says that the destination's registry has few ids left.
    pub fn few_ids(&self) -> Option<&String> {
        self.remarks.iter().find(|remark| remark.starts_with(FEW_IDS_LEFT))
    }

    /// Adds the report of a further context.
    pub fn add_context(&mut self, context: &str, other: SchemaReport) {
        self.subjects += other.subjects;
        self.versions += other.versions;
        self.conflict_count += other.conflict_count;
        for conflict in other.conflicts {
            self.conflicts
                .push(SchemaConflict { subject: format!(":.{context}:{}", conflict.subject), ..conflict });
        }
        self.conflicts.sort();
        self.conflicts.truncate(NAMED_CONFLICTS_MAX);
        for remark in other.remarks {
            if !self.remarks.contains(&remark) {
                self.remarks.push(remark);
            }
        }
    }

    /// Returns the list of the source's contexts that are not copied, although nobody has left them out.
    pub fn omitted_contexts(&self) -> Option<&str> {
        self.remarks.iter().find_map(|remark| remark.strip_prefix(OMITTED_CONTEXTS))
    }
}

impl SchemaPhase {
    /// Returns true if the destination's context may be in the mode IMPORT because of this link.
    pub fn holds_registry(self) -> bool {
        !matches!(self, Self::Idle | Self::Released { .. })
    }

    pub fn has_ended(self) -> bool {
        matches!(self, Self::Releasing { .. } | Self::Released { .. })
    }
}

pub(crate) fn context<'a>(configs: &'a BTreeMap<String, String>, key: &str) -> &'a str {
    configs.get(key).map_or("", |value| value.trim().trim_start_matches('.'))
}

impl Link {
    pub fn syncs_schemas(&self) -> bool {
        is_enabled(&self.configs, SYNC_ENABLE_KEY)
    }

    /// Returns true if the link syncs schemas, or still has to make the destination's registry writable.
    pub fn has_schema_task(&self) -> bool {
        self.syncs_schemas() || self.schemas.phase.holds_registry()
    }

    /// Returns the destination's context without its leading dot. The default context is empty.
    pub fn schema_context(&self) -> &str {
        context(&self.configs, CONTEXT_KEY)
    }

    pub fn source_schema_context(&self) -> &str {
        context(&self.configs, SOURCE_CONTEXT_KEY)
    }

    fn yields_schemas_to(&self, opposite: &Link) -> bool {
        if !self.releases_subjects_by_topic() {
            return opposite.schemas.phase.holds_registry();
        }
        let has_begun = |link: &Link| link.schemas.phase != SchemaPhase::Idle || link.schemas.takes_over;
        // A standby link must not close the subjects of a source that may still be in use.
        if self.mirrors.is_empty() && !has_begun(self) {
            return has_begun(opposite);
        }
        let share_subjects = opposite.releases_subjects_by_topic()
            && (self.schema_scope.has_returned || opposite.schema_scope.has_returned);
        opposite.schemas.phase.holds_registry() && !share_subjects
    }

    /// Returns true if this link reads the context that `other` writes, and writes the one that it reads.
    pub fn copies_schemas_back_from(&self, other: &Link) -> bool {
        self.is_reverse_of(other)
            && self.source_schema_context() == other.schema_context()
            && self.schema_context() == other.source_schema_context()
    }
}

impl Catalog {
    /// Returns the link that syncs the schemas of this link's records. That is the link itself if no other one does.
    pub fn schema_provider<'a>(&'a self, link: &'a Link) -> &'a Link {
        let others = self.routes().parallel(link).filter(|other| other.syncs_schemas());
        let other = others.min_by_key(|other| other.schemas.phase.has_ended());
        if link.has_schema_task() { link } else { other.unwrap_or(link) }
    }

    /// Returns true if a link between the same two clusters syncs schemas in either direction, or has imported some.
    /// Each cluster then has its own registry, and no failback may change that registry's topic.
    pub fn keeps_registry_topics(&self, link: &Link) -> bool {
        let has_synced = |link: &Link| {
            link.has_schema_task()
                || matches!(link.schemas.phase, SchemaPhase::Released { reserved_id: Some(_) })
        };
        has_synced(link)
            || self.routes().parallel(link).any(has_synced)
            || self.routes().opposite(link).any(has_synced)
    }

    /// Returns true if the link's filters can select a registry's topic. A link that has had its sync set to false from
    /// the start does so even beside a link that syncs.
    pub fn selects_registry_topics(&self, link: &Link) -> bool {
        let declines_sync = link.configs.contains_key(SYNC_ENABLE_KEY)
            && !link.syncs_schemas()
            && link.schemas.phase == SchemaPhase::Idle;
        declines_sync || !self.keeps_registry_topics(link)
    }

    /// A link has nothing to copy while another link imports in the opposite direction.
    pub fn should_import_schemas(&self, link: &Link) -> bool {
        link.syncs_schemas() && !link.schemas.phase.has_ended() && self.opposite_schema_sync(link).is_none()
    }

    /// Returns true if another link copies this context of the source to the destination, or fills it from there.
    pub fn syncs_context_elsewhere(&self, link: &Link, context: &str) -> bool {
        let copies = |other: &Link| other.syncs_schemas() && other.source_schema_context() == context;
        let fills = |other: &Link| other.syncs_schemas() && other.schema_context() == context;
        self.routes().parallel(link).any(|other| copies(other) && other.schemas.report.is_some())
            || self.routes().opposite(link).any(fills)
    }

    /// Returns another link that imports into the same context as `link`.
    pub fn competing_schema_sync(&self, link: &Link) -> Option<&Link> {
        self.other_importer(link, link.schema_context())
    }

    /// Returns another link that imports into this context of the destination of `link`.
    pub fn other_importer(&self, link: &Link, context: &str) -> Option<&Link> {
        self.importing_links().find(|other| {
            let is_further = context != MAIN_CONTEXT && other.schema_scope.contexts.contains_key(context);
            other.id != link.id
                && other.destination_cluster_id == link.destination_cluster_id
                && (other.schema_context() == context || is_further)
        })
    }

    /// Returns the link in the opposite direction because of which `link` has nothing to copy.
    pub fn opposite_schema_sync(&self, link: &Link) -> Option<&Link> {
        let mut links = self.links.values().map(Arc::as_ref);
        links.find(|other| {
            other.id != link.id && other.copies_schemas_back_from(link) && link.yields_schemas_to(other)
        })
    }

    fn importing_links(&self) -> impl Iterator<Item = &Link> {
        self.links.values().map(Arc::as_ref).filter(|link| link.schemas.phase.holds_registry())
    }
}
