//! Applies a profile to single requests and responses. It covers the request versions and three quirks. The other
//! quirks and the rules for topic configs exist only in the embedded cluster.

use anyhow::{Context, Result, ensure};
use broker::{Profile, Quirk};
use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, FindCoordinatorResponse, InitProducerIdRequest,
    ListOffsetsRequest, MetadataResponse, RequestHeader, ResponseHeader, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

const CONSUMER_REPLICA: BrokerId = BrokerId(-1);

pub(super) struct Mask {
    pub profile: Profile,
    pub cluster_id: Option<&'static str>,
    /// The proxy's port. It replaces the broker's port, so that no client finds a way around the proxy.
    pub port: i32,
}

/// The proxy's action for a request.
pub(super) enum Route {
    Forward { key: ApiKey, version: i16, frame: Bytes },
    Respond(Bytes),
}

impl Mask {
    /// Fails if the profile does not allow the request.
    pub fn request(&self, mut frame: Bytes) -> Result<Route> {
        let mut start = &frame[..];
        let (key, version) = (start.try_get_i16()?, start.try_get_i16()?);
        let key = ApiKey::try_from(key).ok().with_context(|| format!("the unknown API key {key}"))?;
        // A client cannot know the versions of ApiVersions before it has sent one.
        let is_allowed = key == ApiKey::ApiVersions || self.profile.offers_version(key, version);
        ensure!(is_allowed, "{key:?} version {version}, which is masked");
        let mut body = frame.clone();
        let header = RequestHeader::decode(&mut body, key.request_header_version(version))?;
        match key {
            ApiKey::ListOffsets if self.profile.has(Quirk::IgnoresDebuggingReplica) => {
                frame = edit(&frame, body, version, |request: &mut ListOffsetsRequest| {
                    request.replica_id = CONSUMER_REPLICA;
                })?;
            }
            ApiKey::InitProducerId if self.profile.has(Quirk::NoTransactions) => {
                let id = InitProducerIdRequest::decode(&mut body, version)?.transactional_id;
                ensure!(id.is_none(), "a transactional id, although transactions are masked");
            }
            ApiKey::WriteTxnMarkers if self.profile.has(Quirk::RefusesMarkers) => {
                let mut response = BytesMut::new();
                ResponseHeader::default()
                    .with_correlation_id(header.correlation_id)
                    .encode(&mut response, key.response_header_version(version))?;
                deny_markers(WriteTxnMarkersRequest::decode(&mut body, version)?)
                    .encode(&mut response, version)?;
                return Ok(Route::Respond(response.freeze()));
            }
            _ => {}
        }
        Ok(Route::Forward { key, version, frame })
    }

    pub fn response(&self, key: ApiKey, version: i16, frame: Bytes) -> Result<Bytes> {
        let mut body = frame.clone();
        ResponseHeader::decode(&mut body, key.response_header_version(version))?;
        match key {
            ApiKey::ApiVersions => edit(&frame, body, version, |response: &mut ApiVersionsResponse| {
                response.api_keys.retain_mut(|api| {
                    let range = self.profile.mask(api.api_key, (api.min_version, api.max_version));
                    (api.min_version, api.max_version) = range.unwrap_or_default();
                    range.is_some()
                });
            }),
            ApiKey::Metadata => edit(&frame, body, version, |response: &mut MetadataResponse| {
                response.brokers.iter_mut().for_each(|broker| broker.port = self.port);
                if let (Some(id), Some(replacement)) = (&mut response.cluster_id, self.cluster_id) {
                    *id = StrBytes::from_static_str(replacement);
                }
            }),
            ApiKey::FindCoordinator => {
                edit(&frame, body, version, |response: &mut FindCoordinatorResponse| {
                    let ports = response.coordinators.iter_mut().map(|coordinator| &mut coordinator.port);
                    ports
                        .chain([&mut response.port])
                        .filter(|port| **port > 0)
                        .for_each(|port| *port = self.port);
                })
            }
            _ => Ok(frame),
        }
    }
}

/// Returns `frame` with a changed body. `body` is the part of the frame after its header.
fn edit<M: Decodable + Encodable>(
    frame: &[u8],
    mut body: Bytes,
    version: i16,
    change: impl FnOnce(&mut M),
) -> Result<Bytes> {
    let mut edited = BytesMut::from(&frame[..frame.len() - body.len()]);
    let mut message = M::decode(&mut body, version)?;
    change(&mut message);
    message.encode(&mut edited, version)?;
    Ok(edited.freeze())
}

fn deny_markers(request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let denied = |partition| {
        WritableTxnMarkerPartitionResult::default()
            .with_partition_index(partition)
            .with_error_code(ResponseError::ClusterAuthorizationFailed.code())
    };
    let markers = request.markers.into_iter().map(|marker| {
        let topics = marker.topics.into_iter().map(|topic| {
            WritableTxnMarkerTopicResult::default()
                .with_name(topic.name)
                .with_partitions(topic.partition_indexes.into_iter().map(denied).collect())
        });
        WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics.collect())
    });
    WriteTxnMarkersResponse::default().with_markers(markers.collect())
}
