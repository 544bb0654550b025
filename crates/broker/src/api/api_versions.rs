//! Handles ApiVersions. Only the modelled requests and versions are advertised, so that clients choose among
//! them.

use kafka_protocol::error::ResponseError as Code;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};

use super::{APIS, Handler, Reply, Step, encode};
use crate::connection::ConnectionError;
use crate::fault::Caller;
use crate::state::State;

/// The first version in which clients send their software name and version (KIP-511).
const NAMED_FROM_VERSION: i16 = 3;

pub(crate) struct ApiVersions;

impl Handler for ApiVersions {
    type Request = ApiVersionsRequest;

    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=3;

    fn handle(state: &mut State, caller: &Caller, request: ApiVersionsRequest) -> Step<ApiVersionsResponse> {
        let named = [&request.client_software_name, &request.client_software_version];
        if caller.version >= NAMED_FROM_VERSION && !named.into_iter().all(|name| is_valid_software_name(name))
        {
            return Step::Done(ApiVersionsResponse::default().with_error_code(Code::InvalidRequest.code()));
        }
        let profile = state.profile.for_client(&caller.client_id);
        let is_offered = |key| key != ApiKey::DescribeLogDirs || state.settings.offers_log_sizes;
        let ranges = APIS.iter().filter(|api| is_offered(api.key)).filter_map(|api| {
            let (first, last) = profile.mask(api.key as i16, api.versions.clone().into_inner())?;
            Some(range(api.key, first, last))
        });
        Step::Done(ApiVersionsResponse::default().with_api_keys(ranges.collect()))
    }
}

/// Returns the response to an unknown version. It has version 0 and lists the supported versions (KIP-511).
pub(crate) fn unsupported_version(correlation_id: i32) -> Result<Reply, ConnectionError> {
    let (first, last) = ApiVersions::VERSIONS.into_inner();
    let response = ApiVersionsResponse::default()
        .with_error_code(Code::UnsupportedVersion.code())
        .with_api_keys(vec![range(ApiKey::ApiVersions, first, last)]);
    encode(&response, correlation_id, 0).map(Reply::Respond).map_err(ConnectionError)
}

/// Returns true if the name has only letters, digits, dots and hyphens, and starts and ends with a letter or digit.
fn is_valid_software_name(name: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-');
    let outer = |byte: Option<u8>| byte.is_some_and(|byte| byte.is_ascii_alphanumeric());
    name.bytes().all(inner) && outer(name.bytes().next()) && outer(name.bytes().last())
}

fn range(key: ApiKey, first: i16, last: i16) -> ApiVersion {
    ApiVersion::default().with_api_key(key as i16).with_min_version(first).with_max_version(last)
}
