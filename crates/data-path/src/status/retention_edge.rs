//! Tells from the source's log start whether its retention is about to overtake a partition's mirror.

/// Retention deletes whole segments, at intervals of five minutes by default. A mirror needs this many such steps in
/// hand.
const STEPS_IN_HAND: i64 = 2;

/// What the fetch responses have shown of the source's log start. It outlasts a run, because an overtaken run ends.
#[derive(Clone, Copy, Debug, Default)]
pub struct RetentionEdge {
    log_start: Option<i64>,
    /// The offsets by which the log start has last advanced.
    step: i64,
}

impl RetentionEdge {
    /// Records the log start of a response, which is negative if the broker does not report it.
    pub fn record(&mut self, log_start: i64) {
        if log_start < 0 {
            return;
        }
        if let Some(before) = self.log_start.replace(log_start).filter(|before| *before < log_start) {
            self.step = log_start - before;
        }
    }

    /// Returns true if the next deletions would probably remove the unfetched records from `position` on.
    pub fn is_near(&self, position: i64) -> bool {
        self.log_start.is_some_and(|start| position - start < self.step.saturating_mul(STEPS_IN_HAND))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_log_start_that_advances_threatens_a_mirror() {
        let mut edge = RetentionEdge::default();
        [5_000, 5_000].into_iter().for_each(|start| edge.record(start));
        assert!(!edge.is_near(5_000));
        [5_100, -1, 5_100].into_iter().for_each(|start| edge.record(start));
        assert_eq!([5_100, 5_299, 5_300].map(|position| edge.is_near(position)), [true, true, false]);
    }
}
