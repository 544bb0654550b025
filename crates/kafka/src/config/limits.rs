//! The limits that an operator sets for one cluster.

use std::collections::BTreeMap;

use super::ConfigError;

pub const LIST_BYTES_KEY: &str = "list.response.max.bytes";
/// About 350,000 ACLs, or the metadata of 750,000 partitions with three replicas, fit.
pub const LIST_BYTES_DEFAULT: usize = 32 * 1024 * 1024;
pub const LIST_BYTES_RANGE: (i64, i64) = (64 * 1024, 256 * 1024 * 1024);

pub const REQUEST_BYTES_KEY: &str = "broker.request.max.bytes";
pub const REQUEST_BYTES_RANGE: (i64, i64) = (512 * 1024, i32::MAX as i64);

pub const PRODUCER_EXPIRATION_KEY: &str = "broker.producer.id.expiration.ms";
pub const PRODUCER_EXPIRATION_RANGE: (i64, i64) = (1, i32::MAX as i64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterLimits {
    /// The size limit of a response that lists topics, ACLs, groups, committed offsets or log sizes.
    pub list_bytes_max: usize,
    /// The largest request that the brokers accept, if the operator has stated it.
    pub request_bytes_max: Option<usize>,
    /// The time for which the brokers remember a producer, if the operator has stated it.
    pub producer_expiration_ms: Option<i64>,
}

impl ClusterLimits {
    pub(super) fn from_configs(configs: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let number = |key: &str, (min, max): (i64, i64)| {
            let parse = |text: &str| {
                let number = text.parse::<i64>().ok().filter(|number| (min..=max).contains(number));
                number.ok_or_else(|| ConfigError::new(key, format!("must be a number, {min} to {max}")))
            };
            configs.get(key).map(|text| text.trim()).filter(|text| !text.is_empty()).map(parse).transpose()
        };
        Ok(Self {
            list_bytes_max: number(LIST_BYTES_KEY, LIST_BYTES_RANGE)?
                .map_or(LIST_BYTES_DEFAULT, |n| n as usize),
            request_bytes_max: number(REQUEST_BYTES_KEY, REQUEST_BYTES_RANGE)?.map(|n| n as usize),
            producer_expiration_ms: number(PRODUCER_EXPIRATION_KEY, PRODUCER_EXPIRATION_RANGE)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_a_number_within_its_range() {
        let read = |key: &str, value: &str| ClusterLimits::from_configs(&[(key.into(), value.into())].into());
        assert_eq!(read(LIST_BYTES_KEY, "").expect("unset").list_bytes_max, LIST_BYTES_DEFAULT);
        assert_eq!(read(REQUEST_BYTES_KEY, " 1046528").expect("valid").request_bytes_max, Some(1_046_528));
        for key in [LIST_BYTES_KEY, REQUEST_BYTES_KEY, PRODUCER_EXPIRATION_KEY] {
            for value in ["0", "-1", "1MiB", "9999999999"] {
                assert_eq!(read(key, value).expect_err(value).key, key);
            }
        }
    }
}
