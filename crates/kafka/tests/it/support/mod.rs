//! Generates valid responses from their schemas, and damages them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use kafka::api::versions;
use kafka::net::bounds_check::{self, Field, Version};
use kafka::net::connection::Api;
use kafka_protocol::messages as m;
use kafka_protocol::protocol::{Decodable, Encodable};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

/// A response type that the client uses, with its schema and its decoder.
pub struct Parser {
    pub name: String,
    pub shape: &'static [Field],
    pub version: Version,
    recode: Recode,
}

/// Decodes a body of the given version and encodes the result again.
type Recode = fn(Bytes, i16) -> Result<Vec<u8>, String>;

fn recode<R: Decodable + Encodable>(mut body: Bytes, version: i16) -> Result<Vec<u8>, String> {
    let response = R::decode(&mut body, version).map_err(|e| e.to_string())?;
    let mut out = Vec::new();
    response.encode(&mut out, version).map_err(|e| e.to_string())?;
    Ok(out)
}

/// Returns the function that recodes the responses to `$api`.
macro_rules! codecs {
    ($api:expr; $($response:ident),+ $(,)?) => {
        match format!("{}Response", $api.name).as_str() {
            $(stringify!($response) => recode::<m::$response>,)+
            other => panic!("add {other} to the codecs"),
        }
    };
}

fn codec(api: &Api) -> Recode {
    codecs!(api;
        AddPartitionsToTxnResponse, AlterConfigsResponse, ApiVersionsResponse, CreateAclsResponse,
        CreatePartitionsResponse, CreateTopicsResponse, DeleteAclsResponse, DeleteRecordsResponse,
        DeleteTopicsResponse, DescribeAclsResponse, DescribeConfigsResponse, DescribeLogDirsResponse,
        DescribeProducersResponse, EndTxnResponse, FetchResponse, FindCoordinatorResponse,
        IncrementalAlterConfigsResponse, InitProducerIdResponse, ListGroupsResponse, ListOffsetsResponse,
        MetadataResponse, OffsetCommitResponse, OffsetFetchResponse, OffsetForLeaderEpochResponse,
        ProduceResponse, SaslAuthenticateResponse, SaslHandshakeResponse, WriteTxnMarkersResponse,
        ConsumerGroupDescribeResponse, DescribeGroupsResponse, ShareGroupDescribeResponse,
        DescribeClientQuotasResponse, DescribeUserScramCredentialsResponse,
        AlterShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponse, ListConfigResourcesResponse,
        AlterPartitionReassignmentsResponse,
    )
}

/// One parser for every version of every request that the client sends.
pub static PARSERS: LazyLock<Vec<Parser>> = LazyLock::new(|| {
    let parsers = |api: &'static Api| {
        api.versions.iter().map(move |&(number, is_flexible, shape)| Parser {
            name: format!("{} {number}", api.name),
            shape,
            version: Version { number, is_flexible },
            recode: codec(api),
        })
    };
    versions::spoken().iter().copied().flat_map(parsers).collect()
});

fn varint(mut value: usize) -> Vec<u8> {
    let mut out = Vec::new();
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
    out
}

/// Generates a valid body for this schema.
pub fn any_body(shape: &'static [Field], version: Version) -> BoxedStrategy<Vec<u8>> {
    let fields: Vec<_> = shape.iter().map(|field| any_field(field, version)).collect();
    fields.prop_map(|parts| parts.concat()).boxed()
}

fn any_field(field: &'static Field, version: Version) -> BoxedStrategy<Vec<u8>> {
    fn counted<T: std::fmt::Debug + 'static>(
        items: BoxedStrategy<Vec<T>>,
        count: fn(usize) -> Vec<u8>,
        bytes: fn(Vec<T>) -> Vec<u8>,
    ) -> BoxedStrategy<Vec<u8>> {
        items.prop_map(move |items| [count(items.len()), bytes(items)].concat()).boxed()
    }
    let text = || "[a-z]{0,12}".prop_map(String::into_bytes).boxed();
    let bytes = || vec(any::<u8>(), 0..40).boxed();
    let elements = |fields: &'static [Field]| vec(any_body(fields, version), 0..4).boxed();
    match field {
        Field::Bool => (0u8..2).prop_map(|b| vec![b]).boxed(),
        Field::I8 => vec(any::<u8>(), 1).boxed(),
        Field::I16 => vec(any::<u8>(), 2).boxed(),
        Field::I32 => vec(any::<u8>(), 4).boxed(),
        Field::I64 => vec(any::<u8>(), 8).boxed(),
        Field::Uuid => vec(any::<u8>(), 16).boxed(),
        Field::Str if !version.is_flexible => counted(text(), |n| (n as i16).to_be_bytes().to_vec(), |b| b),
        Field::Str => counted(text(), |n| varint(n + 1), |b| b),
        Field::Bytes if !version.is_flexible => {
            counted(bytes(), |n| (n as i32).to_be_bytes().to_vec(), |b| b)
        }
        Field::Bytes => counted(bytes(), |n| varint(n + 1), |b| b),
        Field::Array(fields) if !version.is_flexible => {
            counted(elements(fields), |n| (n as i32).to_be_bytes().to_vec(), |e| e.concat())
        }
        Field::Array(fields) => counted(elements(fields), |n| varint(n + 1), |e| e.concat()),
        Field::Tags if version.is_flexible => tags(&[], version),
        Field::KnownTags(known) if version.is_flexible => tags(known, version),
        Field::Since(first, fields) if version.number >= *first => any_body(fields, version),
        Field::Until(last, fields) if version.number <= *last => any_body(fields, version),
        Field::Tags | Field::KnownTags(_) | Field::Since(..) | Field::Until(..) => Just(Vec::new()).boxed(),
    }
}

/// Generates valid tagged fields, both with tags that the codec knows and with unknown tags.
fn tags(known: &'static [(u32, &'static [Field])], version: Version) -> BoxedStrategy<Vec<u8>> {
    const UNKNOWN_FROM: u32 = 20;
    let known: Vec<_> = known
        .iter()
        .map(|(tag, fields)| {
            // The codec omits a tagged field that has its default value, which is zero or an empty array.
            let is_default = move |value: &[u8]| match fields {
                [Field::Array(_)] => value == [1],
                _ => value.iter().all(|byte| *byte == 0),
            };
            proptest::option::of(any_body(fields, version))
                .prop_map(move |value| Some((*tag, value.filter(|value| !is_default(value))?)))
        })
        .collect();
    let unknown = btree_map(UNKNOWN_FROM..UNKNOWN_FROM + 200, vec(any::<u8>(), 0..6), 0..3);
    (known, unknown)
        .prop_map(|(known, unknown)| {
            let all: BTreeMap<u32, Vec<u8>> = known.into_iter().flatten().chain(unknown).collect();
            let mut out = varint(all.len());
            for (tag, value) in all {
                out.extend(varint(tag as usize));
                out.extend(varint(value.len()));
                out.extend(value);
            }
            out
        })
        .boxed()
}

/// One way to damage a frame, by overwriting bytes, inserting bytes or truncating it. The position is a
/// fraction of the frame's length.
#[derive(Clone, Debug)]
pub enum Damage {
    Overwrite(f64, Vec<u8>),
    Insert(f64, Vec<u8>),
    Truncate(f64),
}

pub fn damage() -> impl Strategy<Value = Damage> {
    // These bytes are the most likely to produce extreme lengths and counts.
    let extreme = prop_oneof![Just(0xff), Just(0x7f), Just(0x80), Just(0), Just(1), any::<u8>()];
    let evil = vec(extreme, 1..6);
    prop_oneof![
        4 => (0.0..1.0, evil.clone()).prop_map(|(at, bytes)| Damage::Overwrite(at, bytes)),
        2 => (0.0..1.0, evil).prop_map(|(at, bytes)| Damage::Insert(at, bytes)),
        1 => (0.0..1.0).prop_map(Damage::Truncate),
    ]
}

pub fn damaged(mut frame: Vec<u8>, damages: &[Damage]) -> Vec<u8> {
    for damage in damages {
        let position = |at: &f64| (at * frame.len() as f64) as usize;
        match damage {
            Damage::Overwrite(at, bytes) => {
                let at = position(at);
                let end = (at + bytes.len()).min(frame.len());
                let count = end - at;
                frame[at..end].copy_from_slice(&bytes[..count]);
            }
            Damage::Insert(at, bytes) => {
                let at = position(at);
                frame.splice(at..at, bytes.iter().copied());
            }
            Damage::Truncate(at) => frame.truncate(position(at)),
        }
    }
    frame
}

/// Checks and decodes a body as the client does. Returns `None` if the bounds check fails.
pub fn parse(parser: &Parser, body: &[u8]) -> Option<Result<Vec<u8>, String>> {
    bounds_check::check(body, parser.shape, parser.version).ok()?;
    Some((parser.recode)(Bytes::copy_from_slice(body), parser.version.number))
}
