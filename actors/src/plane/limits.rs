//! What the destination's brokers allow.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka::{Client, ErrorCode, topics};
use tokio::task::JoinSet;

const PRODUCER_EXPIRATION_KEY: &str = "producer.id.expiration.ms";
/// Says the same of producers without transactions where the other one isn't known: before Kafka 3.4 (`LogManager`).
const OLD_PRODUCER_EXPIRATION_KEY: &str = "transactional.id.expiration.ms";
const REQUEST_BYTES_KEY: &str = "socket.request.max.bytes";
const CHECKPOINT_KEY: &str = "log.flush.start.offset.checkpoint.interval.ms";
const KEYS: [&str; 4] =
    [PRODUCER_EXPIRATION_KEY, OLD_PRODUCER_EXPIRATION_KEY, REQUEST_BYTES_KEY, CHECKPOINT_KEY];
const CHECKPOINT_DEFAULT: Duration = Duration::from_secs(60);

/// Metadata waits for them this long at most: a dead broker must not hold it up.
const WAIT: Duration = Duration::from_secs(3);

/// Each broker's configs, as text by key.
pub(super) type Told = BTreeMap<i32, BTreeMap<String, String>>;

/// What the destination's brokers allow, each the smallest of all that told it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerLimits {
    /// How long a producer is remembered after its newest record, ms.
    pub producer_expiration_ms: i64,
    /// A larger request closes its connection without an answer.
    pub request_bytes_max: usize,
    /// The longest interval at which a broker saves log starts, less Kafka's default interval.
    pub checkpoint_excess: Duration,
}

impl Default for BrokerLimits {
    /// Kafka's own defaults: what is assumed without the right to read broker configs.
    fn default() -> Self {
        Self {
            producer_expiration_ms: kafka::producers::PRODUCER_ID_EXPIRATION_DEFAULT.as_millis() as i64,
            request_bytes_max: 100 * 1024 * 1024,
            checkpoint_excess: Duration::ZERO,
        }
    }
}

/// Asks all brokers at once; what one doesn't tell is as it told last.
pub(super) async fn learn(destination: &Client, brokers: &[i32], told: &mut Told) -> BrokerLimits {
    let mut asked = JoinSet::new();
    for &broker in brokers {
        let client = destination.clone();
        asked.spawn(async move { (broker, topics::broker_configs(&client, broker, &KEYS).await) });
    }
    let answers = async {
        while let Some(Ok((broker, answer))) = asked.join_next().await {
            match answer {
                Ok(configs) => {
                    let values = configs.into_iter().map(|(key, config)| (key, config.value));
                    told.insert(broker, values.collect());
                }
                Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                    told.entry(broker).or_insert_with(|| {
                        tracing::warn!(
                            %error,
                            "how long the destination's brokers remember a producer isn't told, and taken for a day: grant \
                             DESCRIBE_CONFIGS on the cluster there"
                        );
                        BTreeMap::new()
                    });
                }
                Err(error) => tracing::debug!(%error, "a broker's configs can't be read"),
            }
        }
    };
    if tokio::time::timeout(WAIT, answers).await.is_err() {
        tracing::debug!("not all brokers told their configs within {WAIT:?}");
    }
    BrokerLimits::of(told)
}

impl BrokerLimits {
    fn of(told: &Told) -> Self {
        let default = Self::default();
        // Of each broker the first of the keys that it knows.
        let smallest = |keys: &[&str]| {
            let of_broker = |configs: &BTreeMap<String, String>| {
                keys.iter().find_map(|key| configs.get(*key)).and_then(|value| value.parse::<i64>().ok())
            };
            told.values().filter_map(of_broker).filter(|value| *value > 0).min()
        };
        Self {
            producer_expiration_ms: smallest(&[PRODUCER_EXPIRATION_KEY, OLD_PRODUCER_EXPIRATION_KEY])
                .unwrap_or(default.producer_expiration_ms),
            request_bytes_max: smallest(&[REQUEST_BYTES_KEY])
                .and_then(|bytes| usize::try_from(bytes).ok())
                .unwrap_or(default.request_bytes_max),
            checkpoint_excess: told
                .values()
                .filter_map(|configs| configs.get(CHECKPOINT_KEY)?.parse().ok())
                .max()
                .map_or(Duration::ZERO, |ms| Duration::from_millis(ms).saturating_sub(CHECKPOINT_DEFAULT)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(expiration: &str, bytes: &str) -> BTreeMap<String, String> {
        [(PRODUCER_EXPIRATION_KEY, expiration), (REQUEST_BYTES_KEY, bytes)]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into()
    }

    #[test]
    fn the_most_forgetful_and_the_narrowest_broker_set_the_limits() {
        let limits =
            BrokerLimits::of(&[(1, told("86400000", "5000000")), (2, told("3600000", "104857600"))].into());
        assert_eq!(
            limits,
            BrokerLimits {
                producer_expiration_ms: 3_600_000,
                request_bytes_max: 5_000_000,
                ..BrokerLimits::default()
            }
        );
    }

    #[test]
    fn the_broker_that_saves_log_starts_least_often_lengthens_the_wait_for_a_cut() {
        let every = |ms: &str| BTreeMap::from([(CHECKPOINT_KEY.to_owned(), ms.to_owned())]);
        let excess = |told: Told| BrokerLimits::of(&told).checkpoint_excess;
        assert_eq!(excess([(1, every("1000"))].into()), Duration::ZERO);
        assert_eq!(excess([(1, every("1000")), (2, every("300000"))].into()), Duration::from_secs(240));
    }

    /// Found by reading: a destination of Kafka 2.8 to 3.3 that forgets producers after an hour was believed to remember
    /// them for a day, and what it had forgotten counted as guarded.
    #[test]
    fn before_3_4_producers_are_forgotten_like_transactional_ids() {
        let expiration = |keys: &[(&str, &str)]| {
            let configs = keys.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
            BrokerLimits::of(&[(1, configs.collect())].into()).producer_expiration_ms
        };
        let hour = (OLD_PRODUCER_EXPIRATION_KEY, "3600000");
        assert_eq!(expiration(&[hour]), 3_600_000);
        assert_eq!(expiration(&[hour, (PRODUCER_EXPIRATION_KEY, "86400000")]), 86_400_000);
    }

    #[test]
    fn what_is_not_told_is_as_kafka_has_it() {
        assert_eq!(BrokerLimits::of(&BTreeMap::new()), BrokerLimits::default());
        assert_eq!(BrokerLimits::of(&[(1, told("", "-1"))].into()), BrokerLimits::default());
    }
}
