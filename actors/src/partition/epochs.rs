//! Where the partition leaders of a log took over from each other (KIP-320): there it parts from a copy, when one of them
//! lacked records.

use std::ops::Range;

use kafka::fetch::TopicPartition;
use kafka::offsets::{self, EpochEnd};
use kafka::{Connection, Error};

/// After an unclean election the preferred replica mostly leads again soon.
const LEADERS_MAX: usize = 3;

/// As the partition leader of this leader epoch tells them.
pub(crate) struct Epochs<'a> {
    pub connection: &'a Connection,
    pub of: &'a TopicPartition,
    pub leader_epoch: i32,
}

impl Epochs<'_> {
    /// The last few offsets of those, but for their first, at which a partition leader began; the newest first.
    ///
    /// # Errors
    /// Those of [`offsets::agreed_end`].
    pub async fn last_beginnings(&self, Range { start, end }: Range<i64>) -> Result<Vec<i64>, Error> {
        let (mut leader_epoch, mut found) = (self.leader_epoch, Vec::new());
        while leader_epoch > 0 && found.len() < LEADERS_MAX {
            // Elections since the end say nothing of what is before it.
            let before = match self.ended(leader_epoch - 1).await? {
                Some(since) if since.end_offset >= end => self.ended_below(end, since.leader_epoch).await?,
                before => before,
            };
            let Some(before) = before.filter(|before| before.end_offset > start) else { break };
            found.push(before.end_offset);
            leader_epoch = before.leader_epoch;
        }
        Ok(found)
    }

    /// The last leader epoch that ended below `end`, of those before `since`. There may be hundreds: halved, as ends only rise.
    async fn ended_below(&self, end: i64, since: i32) -> Result<Option<EpochEnd>, Error> {
        let (mut below, mut since, mut found) = (-1, since, None);
        while since - below > 1 {
            let middle = below + (since - below) / 2;
            match self.ended(middle).await? {
                Some(later) if later.end_offset >= end => since = middle.min(later.leader_epoch),
                ended => (below, found) = (middle, ended.or(found)),
            }
        }
        Ok(found)
    }

    /// # Errors
    /// Those of [`offsets::agreed_end`].
    pub async fn ended(&self, leader_epoch: i32) -> Result<Option<EpochEnd>, Error> {
        offsets::agreed_end(self.connection, self.of, self.leader_epoch, leader_epoch).await
    }
}
