//! Gives the embedded clusters the PLAIN logins and the quotas of users, which they do not model.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka::client::{Dial, DialFuture};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, DescribeClientQuotasResponse, FetchResponse, RequestHeader, ResponseHeader,
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};
use runtime::stream::BoxedStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex};

/// The only user with a quota.
pub const LIMITED: &str = "limited";
/// The only password that is refused.
pub const WRONG_PASSWORD: &str = "wrong";

/// The quota that the brokers describe. They do not measure the user's rate.
#[derive(Clone, Copy, Debug)]
pub struct Quota {
    pub key: &'static str,
    pub bytes_per_second: f64,
    /// The throttle time of each of the user's fetches.
    pub throttle_ms: i32,
}

/// Puts a proxy before each broker. One connection fetches 1 MB a second.
#[derive(Clone)]
pub struct WithLogins {
    pub brokers: Arc<dyn Dial>,
    pub quota: Quota,
}

impl Dial for WithLogins {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        let Self { brokers, quota } = self.clone();
        Box::pin(async move {
            let (near, far) = duplex(1 << 16);
            tokio::spawn(serve(far, brokers.dial(address).await?, quota));
            Ok(Box::new(near) as BoxedStream)
        })
    }
}

async fn serve(mut client: DuplexStream, mut broker: BoxedStream, quota: Quota) -> io::Result<()> {
    let mut user = String::new();
    loop {
        let frame = read_frame(&mut client).await?;
        let api = ApiKey::try_from(i16::from_be_bytes([frame[0], frame[1]])).expect("a known request");
        let version = i16::from_be_bytes([frame[2], frame[3]]);
        let mut body = frame.clone();
        let header = RequestHeader::decode(&mut body, api.request_header_version(version)).expect("a header");
        let mut forward = async || {
            write_frame(&mut broker, &frame).await?;
            read_frame(&mut broker).await
        };
        let response = match api {
            ApiKey::SaslHandshake => encode(&header, &SaslHandshakeResponse::default()),
            ApiKey::SaslAuthenticate => {
                let proof = SaslAuthenticateRequest::decode(&mut body, version).expect("a login").auth_bytes;
                let fields: Vec<&str> = str::from_utf8(&proof).expect("text").split('\0').collect();
                fields[1].clone_into(&mut user);
                let is_wrong = fields[2] == WRONG_PASSWORD;
                let code = if is_wrong { ResponseError::SaslAuthenticationFailed.code() } else { 0 };
                encode(&header, &SaslAuthenticateResponse::default().with_error_code(code))
            }
            ApiKey::DescribeClientQuotas => encode(&header, &describe(quota)),
            // The response to an unknown version has another format.
            ApiKey::ApiVersions if version <= 3 => {
                let mut response: ApiVersionsResponse = decode(forward().await?, version);
                let added = [ApiKey::SaslHandshake, ApiKey::SaslAuthenticate, ApiKey::DescribeClientQuotas];
                let range = |key| ApiVersion::default().with_api_key(key as i16).with_max_version(1);
                response.api_keys.extend(added.map(range));
                encode(&header, &response)
            }
            ApiKey::Fetch if user == LIMITED && quota.throttle_ms > 0 => {
                let response: FetchResponse = decode(forward().await?, version);
                encode(&header, &response.with_throttle_time_ms(quota.throttle_ms))
            }
            ApiKey::Fetch => {
                let response = forward().await?;
                tokio::time::sleep(Duration::from_micros(response.len() as u64)).await;
                response
            }
            _ => forward().await?,
        };
        write_frame(&mut client, &response).await?;
    }
}

fn describe(quota: Quota) -> DescribeClientQuotasResponse {
    let user = EntityData::default().with_entity_type("user".into()).with_entity_name(Some(LIMITED.into()));
    let value = ValueData::default().with_key(quota.key.into()).with_value(quota.bytes_per_second);
    let entry = EntryData::default().with_entity(vec![user]).with_values(vec![value]);
    DescribeClientQuotasResponse::default().with_entries(Some(vec![entry]))
}

fn decode<R: Decodable + HeaderVersion>(mut frame: Bytes, version: i16) -> R {
    ResponseHeader::decode(&mut frame, R::header_version(version)).expect("a header");
    R::decode(&mut frame, version).expect("a response")
}

fn encode<R: Encodable + HeaderVersion>(request: &RequestHeader, response: &R) -> Bytes {
    let (mut frame, version) = (BytesMut::new(), request.request_api_version);
    let header = ResponseHeader::default().with_correlation_id(request.correlation_id);
    header.encode(&mut frame, R::header_version(version)).expect("a header");
    response.encode(&mut frame, version).expect("a response");
    frame.freeze()
}

async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let mut frame = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut frame).await?;
    Ok(frame.into())
}

async fn write_frame(stream: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    stream.write_u32(frame.len() as u32).await?;
    stream.write_all(frame).await
}
