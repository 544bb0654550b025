//! Asks a broker which request versions it offers, and picks the version of each request.

use std::collections::BTreeMap;

use kafka_protocol::messages::{ApiKey, ApiVersionsRequest};
use kafka_protocol::protocol::StrBytes;

use super::{Api, Connection};
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check::Field::{self, Array, Bool, I16, I32, I64, KnownTags, Since, Str, Tags};

/// The lowest and the highest version that a broker offers, by API key.
pub type Offered = BTreeMap<i16, (i16, i16)>;

/// Builds an [`Api`] from its `ApiKey` variant, its versions (most preferred first), its first flexible
/// version and the schema of its response.
macro_rules! api {
    ($key:ident, versions: [$($version:literal),+], flexible_from: $flexible:expr, response: $schema:expr $(,)?) => {
        $crate::net::connection::Api {
            key: kafka_protocol::messages::ApiKey::$key as i16,
            name: stringify!($key),
            versions: &[$(($version, $version >= $flexible, $schema)),+],
        }
    };
}
pub(crate) use api;

pub(crate) const STREAMS_GROUP_DESCRIBE_KEY: i16 = ApiKey::StreamsGroupDescribe as i16;
const UNSUPPORTED_VERSION: i16 = 35;

const FEATURES: &[Field] = &[Array(&[Str, I16, I16, Tags])];
const RESPONSE: &[Field] = &[
    I16,
    Array(&[I16, I16, I16, Tags]),
    Since(1, &[I32]),
    KnownTags(&[(0, FEATURES), (1, &[I64]), (2, FEATURES), (3, &[Bool])]),
];

pub(crate) static API_VERSIONS: Api =
    api!(ApiVersions, versions: [0, 1, 2, 3], flexible_from: 3, response: RESPONSE);

/// The requests for a broker that refuses version 0. Until the broker has listed its versions, a connection
/// sends the first version of an [`Api`], so each version needs its own.
static FALLBACKS: [Api; 3] = [
    api!(ApiVersions, versions: [2], flexible_from: 3, response: RESPONSE),
    api!(ApiVersions, versions: [3], flexible_from: 3, response: RESPONSE),
    api!(ApiVersions, versions: [1], flexible_from: 3, response: RESPONSE),
];

/// The first version that lists the cluster's features (KIP-584).
static WITH_FEATURES: Api = api!(ApiVersions, versions: [3], flexible_from: 3, response: RESPONSE);

fn request() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("lockstep"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")))
}

impl Api {
    /// Returns the entry of the most preferred version that is offered.
    pub(crate) fn choose(&self, offered: &Offered) -> Option<(i16, bool, &'static [Field])> {
        let &(min, max) = offered.get(&self.key)?;
        self.versions.iter().copied().find(|(version, ..)| (min..=max).contains(version))
    }

    /// Returns the supported versions for a message, such as "4 to 12" or "2 or 4".
    pub(crate) fn format_versions(&self) -> String {
        let mut versions: Vec<i16> = self.versions.iter().map(|(version, ..)| *version).collect();
        versions.sort_unstable();
        match versions[..] {
            [first, _, .., last] if (first..=last).eq(versions.iter().copied()) => {
                format!("{first} to {last}")
            }
            _ => versions.iter().map(i16::to_string).collect::<Vec<_>>().join(" or "),
        }
    }

    /// Returns whether the response header of a flexible version has tagged fields. ApiVersions is the
    /// exception, because a client must be able to read its error code in any version (KIP-511).
    pub(super) fn has_flexible_response_header(&self) -> bool {
        self.key != API_VERSIONS.key
    }
}

impl Connection {
    /// Returns the most preferred version that the broker supports, whether it is flexible, and its response
    /// schema.
    ///
    /// # Errors
    /// Returns [`Error::Unsupported`] if the broker supports none of Lockstep's versions.
    pub fn version(&self, api: &'static Api) -> Result<(i16, bool, &'static [Field]), Error> {
        let Some(offered) = self.offered() else { return Ok(api.versions[0]) };
        api.choose(offered).ok_or_else(|| self.unsupported(api, offered))
    }

    /// Returns the broker's versions. They are known once [`Connection::open`] has returned.
    pub(crate) fn offered(&self) -> Option<&Offered> {
        self.shared.versions.get()
    }

    /// Asks the broker for its versions. A broker that refuses ApiVersions 0 lists the versions of ApiVersions
    /// that it accepts (KIP-511), and is asked again with one of them.
    pub(super) async fn request_versions(&self) -> Result<Offered, Error> {
        let (mut code, mut offered) = self.request_versions_with(&API_VERSIONS).await?;
        if code == UNSUPPORTED_VERSION {
            let may_work = |api: &&Api| !offered.contains_key(&api.key) || api.choose(&offered).is_some();
            let api =
                FALLBACKS.iter().find(may_work).ok_or_else(|| self.unsupported(&API_VERSIONS, &offered))?;
            (code, offered) = self.request_versions_with(api).await?;
        }
        ErrorCode::check(code, "ApiVersions")?;
        Ok(offered)
    }

    async fn request_versions_with(&self, api: &'static Api) -> Result<(i16, Offered), Error> {
        let (response, _) = self.call(api, &request()).await?;
        let offered = response.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version)));
        Ok((response.error_code, offered.collect()))
    }

    /// Returns the level that the cluster has finalized for a feature, or `None` if it has no such feature.
    pub(crate) async fn feature_level(&self, name: &str) -> Result<Option<i16>, Error> {
        if self.version(&WITH_FEATURES).is_err() {
            return Ok(None);
        }
        let (response, _) = self.call(&WITH_FEATURES, &request()).await?;
        ErrorCode::check(response.error_code, "ApiVersions")?;
        let feature = response.finalized_features.iter().find(|feature| feature.name.as_str() == name);
        Ok(feature.map(|feature| feature.max_version_level))
    }

    fn unsupported(&self, api: &Api, offered: &Offered) -> Error {
        Error::Unsupported {
            address: self.address().to_owned(),
            api: api.name,
            offered: match offered.get(&api.key) {
                Some((min, max)) => format!("only in versions {min} to {max}"),
                None => "in no version".to_owned(),
            },
            needed: api.format_versions(),
        }
    }
}
