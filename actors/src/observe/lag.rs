//! How long a mirror partition has been behind: since its source first passed the offset at which the mirror ends.

use std::time::Duration;

use catalog::SourceStep as Step;

/// Steps of the source's end that are remembered.
const STEPS_MAX: usize = 12;

/// Who has been behind for so long tells the next owner, and tells it anew when that would be wrong by as much, or by this part of it
/// where that is more.
const LONG: Duration = Duration::from_secs(60);
const WRONG_PART: i64 = 8;

/// The steps that the mirror hasn't taken yet, oldest first.
#[derive(Debug, Default)]
pub(super) struct Lag {
    steps: [Step; STEPS_MAX],
    len: usize,
}

impl Lag {
    /// Both ends as of `now_ms`.
    pub fn note(&mut self, source_end: i64, mirror_end: i64, now_ms: i64) {
        let steps = &self.steps[..self.len];
        let taken = steps.iter().take_while(|step| step.end <= mirror_end || step.end > source_end).count();
        self.steps.copy_within(taken..self.len, 0);
        self.len -= taken;
        let known = self.steps[..self.len].last().map_or(mirror_end, |newest| newest.end);
        if source_end > known {
            self.push(Step { end: source_end, at_ms: now_ms });
        }
    }

    /// What is between two steps counts from the earlier one, where not all can be remembered: of two that lie near to each other.
    fn push(&mut self, step: Step) {
        if self.len == STEPS_MAX {
            let at_ms = |index: usize| self.steps.get(index).unwrap_or(&step).at_ms;
            let nearest =
                (0..STEPS_MAX - 1).min_by_key(|first| at_ms(first + 2) - at_ms(*first)).unwrap_or(0);
            self.steps[nearest].end = self.steps[nearest + 1].end;
            self.steps.copy_within(nearest + 2.., nearest + 1);
            self.len -= 1;
        }
        self.steps[self.len] = step;
        self.len += 1;
    }

    /// Goes on from what the owner before knew.
    pub fn resume(&mut self, known: &[Step]) {
        if self.len == 0 {
            self.len = known.len().min(STEPS_MAX);
            self.steps[..self.len].copy_from_slice(&known[..self.len]);
        }
    }

    /// What the next owner should know instead of `known`.
    pub fn to_tell(&self, known: &[Step], mirror_end: i64, now_ms: i64) -> Option<&[Step]> {
        let steps = &self.steps[..self.len];
        let (oldest, newest) = (steps.first()?, steps.last()?);
        let since_ms = known.iter().find(|step| step.end > mirror_end).map_or(now_ms, |step| step.at_ms);
        // What came after all that is known would seem to have come just now.
        let last = known.last().filter(|last| mirror_end < last.end && last.end < newest.end);
        let after_ms = last.map_or(0, |last| now_ms - last.at_ms);
        let wrong_ms = (since_ms - oldest.at_ms).abs().max(after_ms);
        (wrong_ms > (LONG.as_millis() as i64).max((now_ms - oldest.at_ms) / WRONG_PART)).then_some(steps)
    }

    /// Since when the source is further than the mirror, milliseconds since 1970.
    pub fn since_ms(&self) -> Option<i64> {
        self.steps[..self.len].first().map(|oldest| oldest.at_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mirror_that_follows_closely_is_behind_by_the_last_moment_alone() {
        let mut lag = Lag::default();
        for second in 1..1_000 {
            // Ten records a second, of which the mirror lacks the last twenty.
            lag.note(second * 10, second * 10 - 20, second * 1_000);
            let behind = second * 1_000 - lag.since_ms().expect("behind");
            assert!(behind <= 2_000, "{behind} ms behind after {second} s");
        }
        lag.note(9_990, 9_990, 1_000_000);
        assert_eq!(lag.since_ms(), None);
    }

    #[test]
    fn a_mirror_that_stands_still_is_behind_since_the_first_record_it_lacks() {
        let mut lag = Lag::default();
        lag.note(100, 100, 1_000);
        for second in 2..100 {
            lag.note(100 + second, 100, second * 1_000);
        }
        assert_eq!(lag.since_ms(), Some(2_000));
        lag.note(199, 150, 100_000);
        let since = lag.since_ms().expect("behind");
        assert!((2_000..=51_000).contains(&since), "the source was at 151 after 51 s, not before {since} ms");
    }

    /// Found by reading: what was remembered of a long backlog was its beginning, so that a mirror seemed to fall further behind while
    /// it caught up.
    #[test]
    fn a_mirror_that_catches_up_is_less_and_less_behind() {
        const HOURS: i64 = 6;
        let mut lag = Lag::default();
        for second in 1..HOURS * 3_600 {
            lag.note(second, 0, second * 1_000);
        }
        // Ten times as fast as the source.
        for second in 0..2_400 {
            let (source_end, mirror_end) = (HOURS * 3_600 + second, second * 10);
            lag.note(source_end, mirror_end, source_end * 1_000);
            if mirror_end < source_end {
                let (is, behind) =
                    (source_end - lag.since_ms().expect("behind") / 1_000, source_end - mirror_end);
                assert!(is >= behind - 1 && is <= behind + HOURS * 600 + 60, "{is} s, not {behind}");
            }
        }
    }

    /// Found by reading: after a restart a mirror that was hours behind seemed to be so for seconds.
    #[test]
    fn the_next_owner_knows_about_how_long_it_has_been_however_often_that_is_told() {
        const HOURS: i64 = 6;
        let (mut lag, mut known, mut told) = (Lag::default(), Vec::<Step>::new(), 0);
        for second in 1..HOURS * 3_600 {
            let now_ms = second * 1_000;
            // A record a second, and the mirror has a tenth of them.
            lag.note(second, second / 10, now_ms);
            if second % 30 == 0
                && let Some(steps) = lag.to_tell(&known, second / 10, now_ms)
            {
                (known, told) = (steps.to_vec(), told + 1);
            }
            let mut next = Lag::default();
            next.resume(&known);
            for mirror_end in [second / 10, second / 2] {
                next.note(second, mirror_end, now_ms);
                let [was, is] =
                    [lag.since_ms(), next.since_ms()].map(|since| now_ms - since.expect("behind"));
                let behind = now_ms - mirror_end * 1_000;
                assert!(
                    (is - behind).abs() <= 100_000 + behind / 3,
                    "{is} ms, not {behind}, after {second} s ({was})"
                );
            }
        }
        assert!(told < 60, "{told} times");
    }

    #[test]
    fn nothing_is_told_of_a_mirror_that_follows_nor_twice_of_a_source_that_is_quiet() {
        let mut lag = Lag::default();
        for second in 1..1_000 {
            lag.note(second * 10, second * 10 - 20, second * 1_000);
            assert_eq!(lag.to_tell(&[], second * 10 - 20, second * 1_000), None);
        }
        let steps = lag.to_tell(&[], 9_970, 1_100_000).expect("behind for long").to_vec();
        assert_eq!(lag.to_tell(&steps, 9_970, 9_000_000), None);
        lag.note(9_990, 9_990, 9_000_000);
        assert_eq!(lag.to_tell(&steps, 9_990, 9_000_000), None);
    }

    #[test]
    fn nothing_more_is_told_of_a_mirror_that_was_far_behind_once_and_follows_now() {
        let (mut lag, known) = (Lag::default(), [Step { end: 100, at_ms: 1_000 }]);
        lag.note(510, 500, 900_000);
        assert_eq!(lag.to_tell(&known, 500, 900_005), None);
    }

    #[test]
    fn what_the_source_has_lost_is_no_distance() {
        let mut lag = Lag::default();
        lag.note(200, 100, 1_000);
        lag.note(100, 100, 2_000);
        assert_eq!(lag.since_ms(), None);
        lag.note(101, 100, 3_000);
        assert_eq!(lag.since_ms(), Some(3_000));
    }
}
