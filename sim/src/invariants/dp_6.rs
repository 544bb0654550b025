//! DP-6: if a request that arrives after every wait makes a mirror partition wrong, the partition soon stops showing
//! RUNNING. It fails with an error that names Lockstep's own write and its offset. If the request did no harm, the
//! partition does not fail.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::Invariant;
use super::dp_1::InOrderImage;
use super::walk::Walked;
use crate::history::Key;
use crate::judge::{Logs, Seen, Shown};

/// A node reads the log ends of its idle mirrors every five seconds.
const NOTICED_WITHIN: Duration = Duration::from_secs(15);

#[derive(Default)]
pub struct LateWritesAreNamed {
    walks: BTreeMap<Key, Walked<InOrderImage>>,
    /// The time at which each partition became wrong, and the offsets that were new then.
    wrong: BTreeMap<Key, (Duration, Range<i64>)>,
    now: Duration,
}

impl Invariant for LateWritesAreNamed {
    fn id(&self) -> &'static str {
        "DP-6"
    }

    fn see(&mut self, seen: Seen<'_>) -> Result<(), String> {
        match seen {
            Seen::Logs(logs) => self.walk(logs),
            Seen::Shown(shown) => return self.none_looks_healthy(shown),
            Seen::End(_, shown) => return self.check_failures(shown),
            _ => {}
        }
        Ok(())
    }
}

impl LateWritesAreNamed {
    fn walk(&mut self, logs: &Logs<'_>) {
        self.now = logs.at;
        if !logs.struck.has_late_writes() {
            return;
        }
        for image in logs.all_images().filter(|image| logs.struck.has_late_write(&image.key)) {
            let walk = self.walks.entry(image.key.clone()).or_default();
            let from = walk.to;
            if !self.wrong.contains_key(&image.key)
                && let Err(why) = walk.walk(&image)
            {
                tracing::info!("late: {}[{}] has become wrong: {why}", image.key.0, image.key.1);
                self.wrong.insert(image.key.clone(), (logs.at, from..image.end));
            }
        }
    }

    fn none_looks_healthy(&self, shown: &Shown<'_>) -> Result<(), String> {
        for row in shown.rows.iter().filter(|row| row.is_owned && row.view.state == "RUNNING") {
            if let Some((since, _)) =
                self.wrong.get(&row.key).filter(|(at, _)| self.now > *at + NOTICED_WITHIN)
            {
                return Err(format!(
                    "{}[{}] has been wrong since {since:?} and shows RUNNING",
                    row.key.0, row.key.1
                ));
            }
        }
        Ok(())
    }

    fn check_failures(&self, shown: &Shown<'_>) -> Result<(), String> {
        for key @ (topic, index) in self.walks.keys() {
            let mirror =
                shown.applied.catalog.links.values().find_map(|link| link.mirrors.get(topic.as_str()));
            let failure = mirror.and_then(|mirror| mirror.partitions.get(*index as usize)?.failure.as_ref());
            let wrong = self.wrong.get(key).map(|(_, offsets)| offsets);
            let is_right = match (wrong, failure) {
                (None, None) => true,
                (Some(offsets), Some(failure)) => {
                    failure.error.name() == "DESTINATION_LOG_DIVERGED"
                        && failure.message.starts_with("Lockstep's own")
                        && offsets.contains(&failure.offset)
                }
                _ => false,
            };
            if !is_right {
                return Err(format!(
                    "{topic}[{index}] is wrong at offsets {wrong:?}, and its failure is {failure:?}"
                ));
            }
        }
        Ok(())
    }
}
