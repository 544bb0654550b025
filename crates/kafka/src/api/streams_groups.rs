//! Reads the topologies of groups that use the streams protocol (KIP-1071).
//!
//! The bounds check has no schema for a nullable struct, which this response has. The module therefore follows Kafka's
//! message definition itself, and reserves no memory for a count that a broker claims.

use std::collections::BTreeSet;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::GroupId;

use crate::error::Error;
use crate::net::bounds_check::Field::{self, Array, Bool, I16, I32, I64, Str, Tags};
use crate::net::bounds_check::{Version, prefix_bytes};
use crate::net::connection::versions::STREAMS_GROUP_DESCRIBE_KEY;
use crate::net::connection::{Api, Connection};

/// The request has no response schema, because [`Reader`] checks each length as it reads.
pub(super) static STREAMS_GROUP_DESCRIBE: Api =
    Api { key: STREAMS_GROUP_DESCRIBE_KEY, name: "StreamsGroupDescribe", versions: &[(0, true, &[])] };

const KEY_VALUES: Field = Array(&[Str, Str, Tags]);
const TASK_OFFSETS: Field = Array(&[Str, I32, I64, Tags]);
const TASKS: Field = Array(&[Str, Array(&[I32]), Tags]);
const ASSIGNMENT: &[Field] = &[TASKS, TASKS, TASKS, Tags];

#[derive(Debug, PartialEq, Eq)]
pub(super) struct StreamsGroup {
    pub id: String,
    pub error_code: i16,
    /// The source, repartition and changelog topics. The set is empty while the coordinator shows no topology.
    pub topics: BTreeSet<String>,
}

/// Describes groups of this coordinator. A group needs DESCRIBE on itself and on all topics of its topology.
pub(super) async fn describe(connection: &Connection, ids: &[GroupId]) -> Result<Vec<StreamsGroup>, Error> {
    let response = connection.call_for_raw_list(&STREAMS_GROUP_DESCRIBE, request(ids)).await?;
    Reader(&response).response().ok_or_else(|| Error::Protocol {
        address: connection.address().to_owned(),
        reason: "the StreamsGroupDescribe response is malformed".to_owned(),
    })
}

fn request(ids: &[GroupId]) -> Bytes {
    let mut body = Vec::new();
    put_length(&mut body, ids.len());
    for id in ids {
        put_length(&mut body, id.as_str().len());
        body.extend(id.as_str().bytes());
    }
    // The request asks for no authorized operations, and has no tagged fields.
    body.extend([0, 0]);
    body.into()
}

fn put_length(body: &mut Vec<u8>, length: usize) {
    let mut rest = length + 1;
    while rest >= 0x80 {
        body.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    body.push(rest as u8);
}

/// The unread part of a response. Each method returns `None` if the bytes do not match the definition.
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn response(&mut self) -> Option<Vec<StreamsGroup>> {
        // The header's tagged fields precede the throttle time.
        self.skip(&[Tags, I32])?;
        let mut groups = Vec::new();
        for _ in 0..self.length()? {
            groups.push(self.group()?);
        }
        self.skip(&[Tags])?;
        self.0.is_empty().then_some(groups)
    }

    fn group(&mut self) -> Option<StreamsGroup> {
        let error_code = self.0.try_get_i16().ok()?;
        let _error_message = self.text()?;
        let id = self.text()?;
        // The state and two epochs precede the topology.
        self.skip(&[Str, I32, I32])?;
        let topics = if self.has_struct()? { self.topology()? } else { BTreeSet::new() };
        for _ in 0..self.length()? {
            self.skip_member()?;
        }
        self.skip(&[I32, Tags])?;
        Some(StreamsGroup { id, error_code, topics })
    }

    fn topology(&mut self) -> Option<BTreeSet<String>> {
        let mut topics = BTreeSet::new();
        self.skip(&[I32])?;
        for _ in 0..self.length()? {
            let _subtopology_id = self.text()?;
            let sources = self.names(&[])?;
            let _repartition_sinks = self.names(&[])?;
            let changelogs = self.names(&[I32, I16, KEY_VALUES, Tags])?;
            let repartition_sources = self.names(&[I32, I16, KEY_VALUES, Tags])?;
            topics.extend([sources, changelogs, repartition_sources].into_iter().flatten());
            self.skip(&[Tags])?;
        }
        self.skip(&[Tags])?;
        Some(topics)
    }

    fn skip_member(&mut self) -> Option<()> {
        self.skip(&[Str, I32, Str, Str, Str, Str, I32, Str])?;
        let has_endpoint = self.has_struct()?;
        if has_endpoint {
            self.skip(&[Str, I16, Tags])?;
        }
        self.skip(&[KEY_VALUES, TASK_OFFSETS, TASK_OFFSETS])?;
        self.skip(ASSIGNMENT)?;
        self.skip(ASSIGNMENT)?;
        self.skip(&[Bool, Tags])
    }

    /// Reads an array whose elements consist of a name and the fields `rest`.
    fn names(&mut self, rest: &[Field]) -> Option<Vec<String>> {
        let mut names = Vec::new();
        for _ in 0..self.length()? {
            names.push(self.text()?);
            self.skip(rest)?;
        }
        Some(names)
    }

    /// Reads the byte that precedes a nullable struct.
    fn has_struct(&mut self) -> Option<bool> {
        Some(self.0.try_get_i8().ok()? >= 0)
    }

    fn text(&mut self) -> Option<String> {
        let length = self.length()?;
        Some(std::str::from_utf8(self.0.split_off(..length)?).ok()?.to_owned())
    }

    /// Reads the length of a compact string or array. Null counts as empty.
    fn length(&mut self) -> Option<usize> {
        let mut value = 0usize;
        for shift in (0..35).step_by(7) {
            let byte = self.0.try_get_u8().ok()?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value.saturating_sub(1));
            }
        }
        None
    }

    fn skip(&mut self, fields: &[Field]) -> Option<()> {
        let bytes = prefix_bytes(self.0, fields, Version { number: 0, is_flexible: true }).ok()?;
        self.0.advance(bytes);
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::StrBytes;

    use super::*;

    /// Kafka 4.4.0's own message class wrote this response. One of its two members has an endpoint.
    const RESPONSE: &[u8] = b"\
        \0\0\0\0\0\x03\0\0\0\x04app\x01\0\0\0\0\0\0\0\0\x01\0\0\0\0\x02\x02s\x02\x03in\x02\x05sink\x02\
        \x04log\0\0\0\0\0\0\x02\x02k\x02v\0\0\x02\x08shuffle\0\0\0\0\0\0\x01\0\0\0\x03\x02m\0\0\0\0\0\
        \0\x01\x01\0\0\0\0\x01\x01\x02h\0\x50\0\x02\x02k\x02v\0\x02\x02s\0\0\0\0\0\0\0\0\0\0\0\x07\0\x01\
        \x02\x02s\x02\0\0\0\x01\0\x01\x01\0\x01\x01\x01\0\0\0\x01\0\0\0\0\0\0\x01\x01\0\0\0\0\x01\xff\
        \x01\x01\x01\x01\x01\x01\0\x01\x01\x01\0\0\0\x80\0\0\0\0\0\x1e\0\x07closed\x01\0\0\0\0\0\0\0\0\
        \xff\x01\x80\0\0\0\0\0";

    #[test]
    fn a_group_reads_its_sources_changelogs_and_repartition_topics() {
        let topics = ["in", "log", "shuffle"].map(String::from).into();
        let expected = [
            StreamsGroup { id: "app".into(), error_code: 0, topics },
            StreamsGroup { id: "closed".into(), error_code: 30, topics: BTreeSet::new() },
        ];
        assert_eq!(Reader(RESPONSE).response().unwrap(), expected);
    }

    #[test]
    fn a_short_response_and_a_wrong_count_are_refused() {
        for length in 0..RESPONSE.len() {
            assert_eq!(Reader(&RESPONSE[..length]).response(), None, "{length}");
        }
        assert_eq!(Reader(b"\0\0\0\0\0\xff\xff\xff\xff\x07\0").response(), None);
    }

    #[test]
    fn a_long_group_id_has_a_length_of_two_bytes() {
        let body = request(&[GroupId(StrBytes::from_string("a".repeat(127)))]);
        assert_eq!(body[..4], [2, 0x80, 1, b'a']);
        assert_eq!(body.len(), 132);
    }
}
