//! Reads the limits of the destination's brokers from their configs.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka::api::topics;
use kafka::config::limits::{self, ClusterLimits};
use kafka::{Client, ErrorCode};
use tokio::task::JoinSet;

const PRODUCER_EXPIRATION_KEY: &str = "producer.id.expiration.ms";
/// Before Kafka 3.4, this key also sets the expiration of non-transactional producers (`LogManager`).
const OLD_PRODUCER_EXPIRATION_KEY: &str = "transactional.id.expiration.ms";
const REQUEST_BYTES_KEY: &str = "socket.request.max.bytes";
const CHECKPOINT_KEY: &str = "log.flush.start.offset.checkpoint.interval.ms";
const LOG_DIRS_KEY: &str = "log.dirs";
const KEYS: [&str; 5] =
    [PRODUCER_EXPIRATION_KEY, OLD_PRODUCER_EXPIRATION_KEY, REQUEST_BYTES_KEY, CHECKPOINT_KEY, LOG_DIRS_KEY];
const CHECKPOINT_DEFAULT: Duration = Duration::from_secs(60);

/// The longest wait for broker configs. A dead broker must not delay the metadata refresh.
const CONFIGS_TIMEOUT: Duration = Duration::from_secs(3);

/// The config values of each broker, by broker id and key.
pub type ConfigsByBroker = BTreeMap<i32, BTreeMap<String, String>>;

/// The limits of the destination. Each is the strictest value among the brokers that reported it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerLimits {
    /// How long a broker keeps producer state after the producer's newest record timestamp, in milliseconds.
    pub producer_expiration_ms: i64,
    /// The maximum request size. A broker closes the connection without a response if a request is larger.
    pub request_bytes_max: usize,
    /// The longest interval at which a broker checkpoints log start offsets, minus Kafka's default interval.
    pub checkpoint_excess: Duration,
    /// True if every broker has Apache Kafka's checkpoint of log starts, and one log directory.
    pub has_one_checkpoint: bool,
}

impl Default for BrokerLimits {
    /// Returns Kafka's defaults, which are assumed if Lockstep is not authorized to read broker configs.
    fn default() -> Self {
        Self {
            producer_expiration_ms: kafka::api::producers::PRODUCER_ID_EXPIRATION_DEFAULT.as_millis() as i64,
            request_bytes_max: 100 * 1024 * 1024,
            checkpoint_excess: Duration::ZERO,
            has_one_checkpoint: false,
        }
    }
}

/// Queries all brokers concurrently and returns their combined limits. A broker that does not respond keeps
/// its previous values.
pub(crate) async fn read_limits(
    destination: &Client,
    brokers: &[i32],
    by_broker: &mut ConfigsByBroker,
) -> BrokerLimits {
    let mut requests = JoinSet::new();
    for &broker in brokers {
        let client = destination.clone();
        requests.spawn(async move { (broker, topics::broker_configs(&client, broker, &KEYS).await) });
    }
    let responses = async {
        while let Some(Ok((broker, response))) = requests.join_next().await {
            match response {
                Ok(configs) => {
                    let values = configs.into_iter().map(|(key, config)| (key, config.value));
                    by_broker.insert(broker, values.collect());
                }
                Err(error)
                    if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
                        || error.is_beyond_limits() =>
                {
                    by_broker.entry(broker).or_insert_with(|| {
                        if destination.limits().producer_expiration_ms.is_none() {
                            tracing::warn!(
                                %error,
                                "cannot read the producer expiration time of the destination's brokers, \
                                 assuming one day; grant DESCRIBE_CONFIGS on the destination cluster, or set {}",
                                limits::PRODUCER_EXPIRATION_KEY
                            );
                        }
                        BTreeMap::new()
                    });
                }
                Err(error) => tracing::debug!(%error, "cannot read a broker's configs"),
            }
        }
    };
    if tokio::time::timeout(CONFIGS_TIMEOUT, responses).await.is_err() {
        tracing::debug!("not all brokers returned their configs within {CONFIGS_TIMEOUT:?}");
    }
    BrokerLimits::strictest(by_broker, destination.limits())
}

impl BrokerLimits {
    /// Returns the limits that apply until a broker has reported its own.
    pub fn assumed(destination: &Client) -> Self {
        Self::strictest(&ConfigsByBroker::new(), destination.limits())
    }

    fn strictest(by_broker: &ConfigsByBroker, stated: ClusterLimits) -> Self {
        let default = Self::default();
        // For each broker, use the first of the keys that it reports.
        let smallest = |keys: &[&str], stated: Option<i64>| {
            let broker_value = |configs: &BTreeMap<String, String>| {
                keys.iter().find_map(|key| configs.get(*key)).and_then(|value| value.parse::<i64>().ok())
            };
            by_broker.values().filter_map(broker_value).filter(|value| *value > 0).chain(stated).min()
        };
        Self {
            producer_expiration_ms: smallest(
                &[PRODUCER_EXPIRATION_KEY, OLD_PRODUCER_EXPIRATION_KEY],
                stated.producer_expiration_ms,
            )
            .unwrap_or(default.producer_expiration_ms),
            request_bytes_max: smallest(
                &[REQUEST_BYTES_KEY],
                stated.request_bytes_max.map(|bytes| bytes as i64),
            )
            .and_then(|bytes| usize::try_from(bytes).ok())
            .unwrap_or(default.request_bytes_max),
            checkpoint_excess: by_broker
                .values()
                .filter_map(|configs| configs.get(CHECKPOINT_KEY)?.parse().ok())
                .max()
                .map_or(Duration::ZERO, |ms| Duration::from_millis(ms).saturating_sub(CHECKPOINT_DEFAULT)),
            has_one_checkpoint: !by_broker.is_empty()
                && by_broker.values().all(|configs| {
                    configs.contains_key(CHECKPOINT_KEY)
                        && configs
                            .get(LOG_DIRS_KEY)
                            .is_some_and(|dirs| !dirs.is_empty() && !dirs.contains(','))
                }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNSTATED: ClusterLimits =
        ClusterLimits { list_bytes_max: 0, request_bytes_max: None, producer_expiration_ms: None };

    fn reported(by_broker: &ConfigsByBroker) -> BrokerLimits {
        BrokerLimits::strictest(by_broker, UNSTATED)
    }

    #[test]
    fn a_stated_limit_applies_unless_a_broker_reports_a_lower_one() {
        let stated = ClusterLimits {
            request_bytes_max: Some(1_046_528),
            producer_expiration_ms: Some(604_800_000),
            ..UNSTATED
        };
        let limits = |by_broker: ConfigsByBroker| {
            let limits = BrokerLimits::strictest(&by_broker, stated);
            (limits.producer_expiration_ms, limits.request_bytes_max)
        };
        assert_eq!(limits(BTreeMap::new()), (604_800_000, 1_046_528));
        assert_eq!(limits([(1, broker_config("3600000", "104857600"))].into()), (3_600_000, 1_046_528));
    }

    fn broker_config(expiration: &str, bytes: &str) -> BTreeMap<String, String> {
        [(PRODUCER_EXPIRATION_KEY, expiration), (REQUEST_BYTES_KEY, bytes)]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into()
    }

    #[test]
    fn the_smallest_value_of_any_broker_sets_each_limit() {
        let limits = reported(
            &[(1, broker_config("86400000", "5000000")), (2, broker_config("3600000", "104857600"))].into(),
        );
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
    fn the_longest_checkpoint_interval_extends_the_wait_for_a_trim() {
        let every = |ms: &str| BTreeMap::from([(CHECKPOINT_KEY.to_owned(), ms.to_owned())]);
        let excess = |by_broker: ConfigsByBroker| reported(&by_broker).checkpoint_excess;
        assert_eq!(excess([(1, every("1000"))].into()), Duration::ZERO);
        assert_eq!(excess([(1, every("1000")), (2, every("300000"))].into()), Duration::from_secs(240));
    }

    #[test]
    fn a_broker_with_two_log_directories_has_two_checkpoints() {
        let with = |dirs: &str| {
            BTreeMap::from(
                [(CHECKPOINT_KEY, "60000"), (LOG_DIRS_KEY, dirs)]
                    .map(|(key, value)| (key.to_owned(), value.to_owned())),
            )
        };
        let has_one = |dirs| reported(&[(1, with("/a")), (2, with(dirs))].into()).has_one_checkpoint;
        assert_eq!(["/b", "/b,/c", ""].map(has_one), [true, false, false]);
    }

    /// Kafka 2.8 to 3.3 expires producer state by `transactional.id.expiration.ms`. Assuming one day there
    /// could treat expired state as guarded.
    #[test]
    fn before_3_4_producers_expire_like_transactional_ids() {
        let expiration = |keys: &[(&str, &str)]| {
            let configs = keys.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
            reported(&[(1, configs.collect())].into()).producer_expiration_ms
        };
        let hour = (OLD_PRODUCER_EXPIRATION_KEY, "3600000");
        assert_eq!(expiration(&[hour]), 3_600_000);
        assert_eq!(expiration(&[hour, (PRODUCER_EXPIRATION_KEY, "86400000")]), 86_400_000);
    }

    #[test]
    fn missing_or_invalid_values_use_kafka_defaults() {
        assert_eq!(reported(&BTreeMap::new()), BrokerLimits::default());
        assert_eq!(reported(&[(1, broker_config("", "-1"))].into()), BrokerLimits::default());
    }
}
