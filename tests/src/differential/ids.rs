//! Maps the ids that a cluster assigns to placeholders, which are the same for both clusters. A placeholder
//! stands for the n-th id that appeared in the sequence's responses. Requests are generated with
//! placeholders, and each cluster receives its own ids.

use std::collections::BTreeMap;

use uuid::Uuid;

/// The first placeholder for producer ids. It is above every id that a cluster assigns.
const PRODUCER_PLACEHOLDERS: i64 = 7_000_000_000;
/// The first of the producer ids that a sequence invents. These ids are the same for both clusters.
pub const FOREIGN_PRODUCERS: i64 = 1 << 40;
const SESSION_PLACEHOLDERS: i32 = 0x7d1f_0000;
const TOPIC_PLACEHOLDERS: u128 = 0x7d1f_7d1f_0000_0000_0000_0000_0000_0000;

/// The ids that one cluster has assigned.
#[derive(Debug, Default)]
pub struct Ids {
    producers: Placeholders<i64>,
    sessions: Placeholders<i32>,
    topics: Placeholders<Uuid>,
    members: Placeholders<String>,
}

#[derive(Debug)]
struct Placeholders<T> {
    own: Vec<T>,
    by_own: BTreeMap<T, usize>,
}

impl<T> Default for Placeholders<T> {
    fn default() -> Self {
        Placeholders { own: Vec::new(), by_own: BTreeMap::new() }
    }
}

impl<T: Ord + Clone> Placeholders<T> {
    fn number(&mut self, own: T) -> usize {
        let next = self.own.len();
        let number = *self.by_own.entry(own.clone()).or_insert(next);
        if number == next {
            self.own.push(own);
        }
        number
    }
}

impl Ids {
    /// Returns the placeholder for a producer id in a response.
    pub fn producer_placeholder(&mut self, own: i64) -> i64 {
        if !(0..FOREIGN_PRODUCERS).contains(&own) {
            return own;
        }
        PRODUCER_PLACEHOLDERS + self.producers.number(own) as i64
    }

    /// Returns this cluster's producer id for a placeholder in a request.
    pub fn producer(&self, placeholder: i64) -> i64 {
        let number =
            placeholder.checked_sub(PRODUCER_PLACEHOLDERS).and_then(|number| usize::try_from(number).ok());
        number.and_then(|number| self.producers.own.get(number)).copied().unwrap_or(placeholder)
    }

    pub fn session_placeholder(&mut self, own: i32) -> i32 {
        if own == 0 {
            return own;
        }
        SESSION_PLACEHOLDERS + self.sessions.number(own) as i32
    }

    pub fn session(&self, placeholder: i32) -> i32 {
        let number =
            placeholder.checked_sub(SESSION_PLACEHOLDERS).and_then(|number| usize::try_from(number).ok());
        number.and_then(|number| self.sessions.own.get(number)).copied().unwrap_or(placeholder)
    }

    pub fn topic_placeholder(&mut self, own: Uuid) -> Uuid {
        // The topic ids that the sequence invents are small numbers.
        if own.as_u128() < u128::from(u64::MAX) {
            return own;
        }
        Uuid::from_u128(TOPIC_PLACEHOLDERS + self.topics.number(own) as u128)
    }

    pub fn topic(&self, placeholder: Uuid) -> Uuid {
        let number = placeholder
            .as_u128()
            .checked_sub(TOPIC_PLACEHOLDERS)
            .and_then(|number| usize::try_from(number).ok());
        number.and_then(|number| self.topics.own.get(number)).copied().unwrap_or(placeholder)
    }

    pub fn member_placeholder(&mut self, own: &str) -> String {
        if own.is_empty() {
            return String::new();
        }
        format!("member-{}", self.members.number(own.to_owned()))
    }

    pub fn member(&self, placeholder: &str) -> String {
        let number = placeholder.strip_prefix("member-").and_then(|number| number.parse::<usize>().ok());
        number
            .and_then(|number| self.members.own.get(number))
            .cloned()
            .unwrap_or_else(|| placeholder.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corresponding_ids_get_the_same_placeholder() {
        let (mut here, mut there) = (Ids::default(), Ids::default());
        let marks = [
            here.producer_placeholder(4_000),
            here.producer_placeholder(17),
            here.producer_placeholder(4_000),
        ];
        assert_eq!(
            marks,
            [there.producer_placeholder(0), there.producer_placeholder(9), there.producer_placeholder(0)]
        );
        assert_ne!(marks[0], marks[1]);
        assert_eq!((here.producer(marks[1]), there.producer(marks[1])), (17, 9));
        assert_eq!(here.producer_placeholder(-1), -1);
        assert_eq!(here.producer(FOREIGN_PRODUCERS + 1), FOREIGN_PRODUCERS + 1);
    }
}
