//! Serves one connection to one broker, one request at a time as Kafka does. A protocol violation closes the
//! connection and logs a warning with the cause.

use std::time::Duration;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{ApiKey, RequestHeader};
use kafka_protocol::protocol::Decodable;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::api::{self, Reply};
use crate::cluster::Cluster;
use crate::fault::Caller;
use crate::path::{Delivery, NetworkPath};
use crate::profile::Profile;

/// The size of the API key, version and correlation id, which identify a request.
const HEADER_BYTES_MIN: usize = 8;
/// The time without traffic after which a connection closes (`connections.max.idle.ms`).
const IDLE_MAX: Duration = Duration::from_secs(600);

/// The reason why the broker closes a connection.
#[derive(Debug)]
pub(crate) struct ConnectionError(pub String);

pub(crate) async fn serve(
    cluster: &Cluster,
    broker: i32,
    mut stream: impl AsyncRead + AsyncWrite + Unpin + Send,
) {
    let connection = cluster.next_connection_id();
    let bytes_max = cluster.with(|state| state.settings.socket_request_max_bytes);
    let mut path = NetworkPath::open();
    loop {
        let frame = match with_idle_timeout(read_frame(&mut stream, bytes_max)).await.flatten() {
            Ok(Some(frame)) => frame,
            Ok(None) => return,
            Err(ConnectionError(why)) => {
                tracing::warn!(broker, why, "connection ended");
                return;
            }
        };
        let profile = cluster.profile();
        let profile = profile.for_client(client_id(&frame).unwrap_or_default());
        match path.carry_request(profile, frame.len()).await {
            Delivery::Arrives => {}
            Delivery::Closes(why) => return tracing::warn!(broker, why, "connection ended"),
            Delivery::Lost => {
                tracing::warn!(broker, "an idle connection was dropped in silence");
                let _ = with_idle_timeout(tokio::io::copy(&mut stream, &mut tokio::io::sink())).await;
                return;
            }
        }
        let (frame, mute) =
            match with_idle_timeout(handle_frame(cluster, profile, (broker, connection), frame))
                .await
                .flatten()
            {
                Ok(Reply::Respond(frame)) => (frame, Duration::ZERO),
                Ok(Reply::RespondThenMute(frame, mute)) => (frame, mute),
                Ok(Reply::HangUpThenMute(frame, mute)) => {
                    // The socket keeps its unread requests, whether or not these writes succeed.
                    let _ = with_idle_timeout(stream.write_all(&frame.unwrap_or_default())).await;
                    let _ = with_idle_timeout(stream.shutdown()).await;
                    tokio::time::sleep(mute).await;
                    continue;
                }
                Ok(Reply::NoResponse) => continue,
                Ok(Reply::Close) => return,
                Err(ConnectionError(why)) => {
                    tracing::warn!(broker, why, "request refused, connection ended");
                    return;
                }
            };
        let written = path.carry_response(profile, &mut stream, &frame);
        if !matches!(with_idle_timeout(written).await, Ok(Ok(()))) {
            return;
        }
        if !mute.is_zero() {
            tokio::time::sleep(mute).await;
        }
    }
}

/// Runs `step`, and fails if it takes longer than Kafka's idle timeout.
async fn with_idle_timeout<T>(step: impl Future<Output = T>) -> Result<T, ConnectionError> {
    let waited = tokio::time::timeout(IDLE_MAX, step).await;
    waited.map_err(|_| ConnectionError(format!("idle for {IDLE_MAX:?}")))
}

/// Reads one request frame. Returns `None` if the client has disconnected.
async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> Result<Option<Bytes>, ConnectionError> {
    let mut length = [0; 4];
    if stream.read_exact(&mut length).await.is_err() {
        return Ok(None);
    }
    let claimed = i32::from_be_bytes(length);
    let length =
        usize::try_from(claimed).ok().filter(|length| (HEADER_BYTES_MIN..=bytes_max).contains(length));
    let Some(length) = length else {
        return Err(ConnectionError(format!(
            "a frame claims {claimed} bytes, allowed are {HEADER_BYTES_MIN} to {bytes_max}"
        )));
    };
    // The buffer grows as bytes arrive, because the claimed length is not trusted.
    let mut frame = Vec::new();
    match stream.take(length as u64).read_to_end(&mut frame).await {
        Ok(read) if read == length => Ok(Some(frame.into())),
        _ => Ok(None),
    }
}

/// Returns the client id of a request. It has the same place in every header version.
fn client_id(frame: &[u8]) -> Option<&str> {
    let (length, rest) = frame.get(HEADER_BYTES_MIN..)?.split_first_chunk()?;
    std::str::from_utf8(rest.get(..usize::try_from(i16::from_be_bytes(*length)).ok()?)?).ok()
}

async fn handle_frame(
    cluster: &Cluster,
    profile: &Profile,
    (broker, connection): (i32, u64),
    mut frame: Bytes,
) -> Result<Reply, ConnectionError> {
    let (key, version) = (i16::from_be_bytes([frame[0], frame[1]]), i16::from_be_bytes([frame[2], frame[3]]));
    let api = ApiKey::try_from(key).map_err(|()| ConnectionError(format!("api key {key} doesn't exist")))?;
    let correlation_id = (&frame[4..8]).get_i32();
    let Some(known) = api::find(api, version) else {
        if api == ApiKey::ApiVersions {
            return api::api_versions::unsupported_version(correlation_id);
        }
        return Err(ConnectionError(format!(
            "{api:?} version {version} isn't modelled (crates/broker/README.md)"
        )));
    };
    // A client cannot know the offered versions before its first ApiVersions request.
    if api != ApiKey::ApiVersions && !profile.offers_version(api, version) {
        return Err(ConnectionError(format!("the profile does not offer {api:?} version {version}")));
    }
    let malformed =
        |error: &dyn std::fmt::Display| ConnectionError(format!("{api:?} version {version}: {error}"));
    let header = RequestHeader::decode(&mut frame, api.request_header_version(version));
    let header = header.map_err(|error| malformed(&error))?;
    let client_id = header.client_id.map(|id| id.to_string()).unwrap_or_default();
    let caller = Caller { broker, connection, client_id, api, version };
    known.run(cluster, caller, correlation_id, frame).await
}
