//! Under which identities gaps in a mirror partition are filled with control batches (DESIGN 2.6).

use serde::{Deserialize, Serialize};

/// Producer epochs from here on are kept back: before they are used up, another id is taken.
pub const FILL_EPOCHS_MAX: i16 = 32_000;

/// A producer id without a transactional id, for markers alone, and the producer epochs that nobody has used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fill {
    pub producer_id: i64,
    /// Each is taken once: by a run of an owner that may have lost count of its markers, or by a new owner.
    pub next_epoch: i16,
    /// Ids that were used before: their markers stand in the log.
    pub earlier: Vec<i64>,
}

/// What markers are written under: a broker refuses those of an older producer epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FillIdentity {
    pub producer_id: i64,
    pub producer_epoch: i16,
}

impl Fill {
    /// The next identity, while this id has one.
    pub fn next(&self) -> Option<FillIdentity> {
        let Self { producer_id, next_epoch, .. } = *self;
        (next_epoch < FILL_EPOCHS_MAX).then_some(FillIdentity { producer_id, producer_epoch: next_epoch })
    }

    /// Of the markers behind which the brokers refuse what any owner still sends. `raised`: the producer epoch that this try's
    /// fence has, of a mirror that was set up with `first`. The marker of a try before may still arrive, too: each has a
    /// higher one, whoever makes it.
    ///
    /// The id before this one has one as well: it may have been given up a moment ago, with markers in doubt.
    pub fn fences(&self, raised: Option<i32>, first: i16) -> impl Iterator<Item = FillIdentity> + use<> {
        let tries = raised.map_or(0, |epoch| epoch - i32::from(first)).max(0);
        let before = self.earlier.last().map(|producer_id| (*producer_id, FILL_EPOCHS_MAX));
        before.into_iter().chain([(self.producer_id, self.next_epoch)]).map(move |(producer_id, unused)| {
            let producer_epoch = i16::try_from(i32::from(unused) + tries).unwrap_or(i16::MAX);
            FillIdentity { producer_id, producer_epoch }
        })
    }

    /// Whether a control batch of that producer id is one of the mirror's.
    pub fn has_used(&self, producer_id: i64) -> bool {
        self.producer_id == producer_id || self.earlier.contains(&producer_id)
    }

    /// As it is once `identity` is taken after `known`; None if that was taken before, or may not be.
    pub(crate) fn taken(known: Option<&Self>, identity: FillIdentity) -> Option<Self> {
        let FillIdentity { producer_id, producer_epoch } = identity;
        let is_valid = producer_id >= 0 && (0..FILL_EPOCHS_MAX).contains(&producer_epoch);
        let earlier = match known {
            _ if !is_valid => return None,
            None => Vec::new(),
            Some(known) if known.producer_id == producer_id && producer_epoch >= known.next_epoch => {
                known.earlier.clone()
            }
            Some(known) if known.next().is_none() && !known.has_used(producer_id) => {
                known.earlier.iter().copied().chain([known.producer_id]).collect()
            }
            Some(_) => return None,
        };
        Some(Self { producer_id, next_epoch: producer_epoch + 1, earlier })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The marker of a try whose answer was lost came once the mirror had STOPPED: it had the next one's epoch.
    #[test]
    fn each_fence_outdoes_the_one_before_and_every_owner() {
        let fill = Fill { producer_id: 7, next_epoch: 3, earlier: Vec::new() };
        let fences = [None, Some(5), Some(6), Some(40_000)].map(|raised| fill.fences(raised, 4));
        let epochs: Vec<_> = fences.into_iter().flatten().map(|fence| fence.producer_epoch).collect();
        assert_eq!(epochs, [3, 4, 5, i16::MAX]);
    }

    #[test]
    fn the_id_that_was_used_up_last_is_fenced_too() {
        let fill = Fill { producer_id: 7, next_epoch: 1, earlier: vec![5, 6] };
        let fences: Vec<_> = fill.fences(Some(5), 4).map(|f| (f.producer_id, f.producer_epoch)).collect();
        assert_eq!(fences, [(6, FILL_EPOCHS_MAX + 1), (7, 2)]);
    }
}
