//! Keeps the ids of two writable registries apart.
//!
//! A registry gives out the id after its highest one, and a placeholder starts a range of its own ids. An import above
//! that range would make it continue in the source's range, so a higher placeholder always precedes such an import.

use std::collections::BTreeSet;

use catalog::schema_scope::ContextIds;
use catalog::schemas::{FAILOVER_ID_MARGIN, FEW_IDS_LEFT};

use crate::client::{Error, optional};
use crate::import::Importer;
use crate::registry::Registry;
use crate::{RESERVED_IDS_SUBJECT, Result, mode};

/// The first placeholder leaves this many ids to the source.
pub(crate) const FIRST_RANGE_IDS: i32 = 1_000_000;
/// Later ranges are smaller, because two links that import at once need one whenever the other side registers.
const LATER_RANGE_IDS: i32 = FAILOVER_ID_MARGIN;
/// A range with fewer free ids is a risk.
const FREE_IDS_MIN: i32 = 10_000;
/// About 1,000 ranges are left above this id.
const HIGH_ID: i32 = i32::MAX - 1_000 * LATER_RANGE_IDS;

#[derive(Default)]
pub(crate) struct Ranges {
    /// Without a record, no id counts as imported.
    pub record: Option<ContextIds>,
    /// The ids of the placeholders.
    at_destination: BTreeSet<i32>,
    at_source: BTreeSet<i32>,
}

impl Ranges {
    /// Returns true if the id lies in a range of the destination.
    pub fn is_local(&self, id: i32) -> bool {
        self.at_destination.range(..id).next_back() > self.at_source.range(..id).next_back()
    }

    pub fn is_imported(&self, id: i32) -> bool {
        self.record.is_some_and(|record| id > record.found_id_max) && !self.is_local(id)
    }

    /// Returns true if the destination was empty, and has never given out an id.
    pub fn is_all_imported(&self) -> bool {
        self.is_imported(1) && self.at_destination.is_empty()
    }

    fn reserved_id(&self) -> Option<i32> {
        self.at_destination.last().copied()
    }

    /// Returns true if the source has moved on to a range that is far enough above this id.
    fn has_room_above(&self, id: i32) -> bool {
        self.at_source.range(id..).next().is_some_and(|start| start - id > FREE_IDS_MIN)
    }

    pub fn shortage(&self, source_id_max: i32) -> Option<String> {
        let reserved_id = self.reserved_id()?;
        if reserved_id > HIGH_ID {
            return Some(format!(
                "{FEW_IDS_LEFT}the ranges have passed the id {HIGH_ID}; move the remaining topics, so that only one link imports"
            ));
        }
        let limit = self.at_destination.range(source_id_max..).next()?;
        (limit - source_id_max < FREE_IDS_MIN).then(|| {
            format!(
                "{FEW_IDS_LEFT}the source nears the id {limit}, above which the destination gives out its own; at the \
                 source, import any new schema into the subject {RESERVED_IDS_SUBJECT} with {} as its id and its version",
                reserved_id + FIRST_RANGE_IDS
            )
        })
    }
}

impl Registry {
    pub(crate) async fn placeholders(&self) -> Result<BTreeSet<i32>> {
        let path = format!("{}?deleted=true", self.versions_path(RESERVED_IDS_SUBJECT));
        Ok(optional(self.client.get(&path).await, Error::is_absence)?.unwrap_or_default())
    }

    /// Returns the highest id that a version of the context has, or 0.
    pub async fn highest_id(&self) -> Result<i32> {
        Ok(self.ids().await?.into_keys().next_back().unwrap_or_default())
    }
}

impl Importer {
    pub async fn read_ranges(&self) -> Result<()> {
        let at_source = self.source.placeholders().await?;
        let at_destination = self.destination.placeholders().await?;
        let mut ranges = self.ranges.lock();
        ranges.at_source = at_source;
        ranges.at_destination = at_destination;
        Ok(())
    }

    /// Imports the recorded placeholder again if it is gone, and returns true in that case.
    pub async fn restore_placeholder(&self) -> Result<bool> {
        let reserved_id = self.ranges.lock().record.and_then(|record| record.reserved_id);
        let Some(id) = reserved_id.filter(|id| !self.ranges.lock().at_destination.contains(id)) else {
            return Ok(false);
        };
        // Earlier placeholders may be gone too, and only they show which ids were imported.
        let found_id_max = self.destination.highest_id().await?;
        self.ranges.lock().record = Some(ContextIds { found_id_max, reserved_id });
        self.reserve(id).await?;
        Ok(true)
    }

    /// Gives the destination a range that the source's next ids do not enter.
    pub async fn keep_ranges_apart(&self, source_id_max: i32) -> Result<()> {
        let reserved_id = self.ranges.lock().reserved_id();
        let Some(reserved_id) = reserved_id else {
            let highest_id = self.destination.id_max(self.destination.highest_id().await?).await?;
            return self.start_range(source_id_max, highest_id, FIRST_RANGE_IDS).await;
        };
        if self.ranges.lock().at_source.last() == Some(&reserved_id) {
            return Err(Error::Unsuitable(format!(
                "both schema registries give out the ids above {reserved_id}; if they are one registry, turn \
                 schema.sync.enable off, and otherwise import a much higher id and version into {RESERVED_IDS_SUBJECT} in one of them"
            )));
        }
        if source_id_max >= reserved_id {
            let highest_id = self.destination.id_max(reserved_id).await?;
            if !self.ranges.lock().has_room_above(highest_id) {
                return self.start_range(source_id_max, highest_id, LATER_RANGE_IDS).await;
            }
        }
        let recorded_id = self.ranges.lock().record.and_then(|record| record.reserved_id);
        if recorded_id == Some(reserved_id) {
            return Ok(());
        }
        // An earlier attempt may have ended before it soft-deleted or recorded the placeholder.
        self.reserve(reserved_id).await
    }

    /// Starts a higher range if the import of this id would raise the destination's next id.
    pub async fn make_room_for(&self, id: i32) -> Result<()> {
        let reserved_id = self.ranges.lock().reserved_id().unwrap_or_default();
        if id <= reserved_id {
            return Ok(());
        }
        let highest_id = self.destination.id_max(reserved_id).await?;
        if id <= highest_id {
            return Ok(());
        }
        self.start_range(id, highest_id, LATER_RANGE_IDS).await
    }

    async fn start_range(&self, source_id: i32, destination_id_max: i32, distance: i32) -> Result<()> {
        self.read_ranges().await?;
        let source_start = self.ranges.lock().at_source.last().copied().unwrap_or_default();
        let highest_id = self.source.id_max(source_id.max(source_start)).await?.max(destination_id_max);
        match highest_id.checked_add(distance) {
            Some(id) => self.reserve(id).await,
            None => Err(Error::Invalid(format!("no range of schema ids is left above {highest_id}"))),
        }
    }

    async fn reserve(&self, id: i32) -> Result<()> {
        match mode::reserve(&self.destination, id, false).await {
            Err(error) if error.is_refusal() => {
                return Err(Error::Invalid(format!("the id {id} could not be reserved: {error}")));
            }
            result => result?,
        }
        let mut ranges = self.ranges.lock();
        ranges.at_destination.insert(id);
        if let Some(record) = &mut ranges.record {
            record.reserved_id = Some(id);
        }
        Ok(())
    }
}
