//! Encodes request frames and decodes response frames. Both kinds of connection use this module.

use std::error::Error;
use std::io;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};

/// The size of the length that precedes each frame.
const LENGTH_BYTES: usize = 4;
/// A larger length indicates a peer that does not speak the Kafka protocol.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Numbers the requests of one connection and matches responses to them.
#[derive(Debug)]
pub struct Framer {
    client_id: &'static str,
    /// The correlation id of the latest request. The first request has id 1.
    correlation_id: i32,
}

impl Framer {
    pub fn new(client_id: &'static str) -> Self {
        Self { client_id, correlation_id: 0 }
    }

    pub fn encode<Q: Request>(&mut self, version: i16, request: &Q) -> io::Result<BytesMut> {
        let api = ApiKey::try_from(Q::KEY).map_err(|()| io::ErrorKind::InvalidInput)?;
        self.encode_with(api, version, |frame| request.encode(frame, version))
    }

    /// Returns the next request frame, including its length. `body` appends the request.
    pub fn encode_with<E: Into<Box<dyn Error + Send + Sync>>>(
        &mut self,
        api: ApiKey,
        version: i16,
        body: impl FnOnce(&mut BytesMut) -> Result<(), E>,
    ) -> io::Result<BytesMut> {
        self.correlation_id += 1;
        let header = RequestHeader::default()
            .with_request_api_key(api as i16)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(StrBytes::from_static_str(self.client_id)));
        let mut frame = BytesMut::zeroed(LENGTH_BYTES);
        header.encode(&mut frame, api.request_header_version(version)).map_err(io::Error::other)?;
        body(&mut frame).map_err(io::Error::other)?;
        let length = i32::try_from(frame.len() - LENGTH_BYTES).map_err(io::Error::other)?;
        frame[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        Ok(frame)
    }

    /// Returns `frame` if it is the response to the latest request.
    pub fn accept(&self, frame: Vec<u8>) -> io::Result<Bytes> {
        let expected = self.correlation_id;
        match frame.first_chunk().copied().map(i32::from_be_bytes) {
            Some(id) if id == expected => Ok(frame.into()),
            Some(id) => Err(invalid(format!("the response has correlation id {id} instead of {expected}"))),
            None => Err(invalid(format!("the response has only {} bytes", frame.len()))),
        }
    }
}

/// Returns a buffer for a response frame that announces `length` bytes.
pub fn response_buffer(length: u32) -> io::Result<Vec<u8>> {
    match usize::try_from(length) {
        Ok(length) if length <= RESPONSE_BYTES_MAX => Ok(vec![0; length]),
        _ => Err(invalid(format!("the response is too large: {length} bytes"))),
    }
}

pub fn decode<Q: Request>(mut frame: Bytes, version: i16) -> io::Result<Q::Response> {
    ResponseHeader::decode(&mut frame, Q::Response::header_version(version)).map_err(io::Error::other)?;
    Q::Response::decode(&mut frame, version).map_err(io::Error::other)
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
