//! The first frame in each direction, which identifies both nodes and negotiates the protocol version.
//!
//! The start of the frame never changes, so any two builds can report why they are incompatible. Newer builds
//! may add fields at the end.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use catalog::NodeId;
use catalog::fleet::FleetId;

use crate::address_book::AddressBook;
use crate::handshake_error::HandshakeError;

/// The prefix that distinguishes this protocol from others.
const MAGIC: &[u8; 4] = b"LSTP";

/// The versions of the frame and call formats that this build supports.
pub(crate) const VERSIONS: Versions = Versions { min: 1, max: 1 };

/// The maximum length of each string in a hello.
const TEXT_BYTES_MAX: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Versions {
    pub min: u16,
    pub max: u16,
}

impl Versions {
    /// Returns the newest version that both nodes support.
    pub fn common(self, other: Self) -> Result<u16, HandshakeError> {
        let newest = self.max.min(other.max);
        if newest >= self.min.max(other.min) {
            return Ok(newest);
        }
        let older = if self.max < other.min { "the called" } else { "the calling" };
        Err(HandshakeError::Version(format!(
            "the called node supports peer protocol versions {} to {}, and the calling node supports {} to \
             {}: upgrade {older} node",
            self.min, self.max, other.min, other.max
        )))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub versions: Versions,
    pub fleet: FleetId,
    /// The id of the calling node. `address` is its advertised address.
    pub node: NodeId,
    pub address: String,
    /// The id of the node that the caller intends to reach.
    pub to: NodeId,
    /// The traffic class of the connection.
    pub class: u8,
    /// The feature level of the caller's build.
    pub level: u32,
    pub version: String,
}

impl Hello {
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        put_versions(&mut bytes, self.versions);
        put_text(&mut bytes, &self.fleet.0);
        bytes.put_u64(self.node.0);
        put_text(&mut bytes, &self.address);
        bytes.put_u64(self.to.0);
        bytes.put_u8(self.class);
        bytes.put_u32(self.level);
        put_text(&mut bytes, &self.version);
        bytes.freeze()
    }

    /// Decodes a hello.
    ///
    /// # Errors
    /// Returns the error to send to the caller if the hello is malformed or its versions are unsupported.
    pub fn decode(mut bytes: Bytes) -> Result<Self, HandshakeError> {
        let versions = take_versions(&mut bytes)?;
        // An unsupported version may use a different layout for the remaining fields.
        VERSIONS.common(versions)?;
        let mut rest = || -> Option<Self> {
            Some(Self {
                versions,
                fleet: FleetId(take_text(&mut bytes)?.into()),
                node: NodeId(bytes.try_get_u64().ok()?),
                address: take_text(&mut bytes)?,
                to: NodeId(bytes.try_get_u64().ok()?),
                class: bytes.try_get_u8().ok()?,
                level: bytes.try_get_u32().ok()?,
                version: take_text(&mut bytes)?,
            })
        };
        rest().ok_or_else(malformed_error)
    }
}

/// The response to an accepted hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Welcome {
    pub version: u16,
    pub fleet: FleetId,
    pub node: NodeId,
}

impl Welcome {
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        bytes.put_u16(self.version);
        put_text(&mut bytes, &self.fleet.0);
        bytes.put_u64(self.node.0);
        bytes.freeze()
    }

    pub fn decode(mut bytes: Bytes) -> Result<Self, HandshakeError> {
        let mut whole = || -> Option<Self> {
            let version = bytes.try_get_u16().ok()?;
            let fleet = FleetId(take_text(&mut bytes)?.into());
            Some(Self { version, fleet, node: NodeId(bytes.try_get_u64().ok()?) })
        };
        whole().ok_or_else(malformed_error)
    }
}

/// The first frame of a node that wants to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JoinHello {
    pub token: String,
    pub proof: Vec<u8>,
}

impl JoinHello {
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        put_versions(&mut bytes, VERSIONS);
        put_text(&mut bytes, &self.token);
        bytes.put_slice(&self.proof);
        bytes.freeze()
    }

    pub fn decode(mut bytes: Bytes) -> Result<Self, HandshakeError> {
        VERSIONS.common(take_versions(&mut bytes)?)?;
        let token = take_text(&mut bytes).ok_or_else(malformed_error)?;
        Ok(Self { token, proof: bytes.to_vec() })
    }
}

/// Checks that the caller may connect to this node, and returns the negotiated version.
///
/// Any required certificate must be verified first, so that an impostor cannot learn the status of the node
/// that it claims to be.
pub(crate) fn validate_hello(
    hello: &Hello,
    me: NodeId,
    fleet: &FleetId,
    book: &AddressBook,
) -> Result<u16, HandshakeError> {
    let version = VERSIONS.common(hello.versions)?;
    if hello.fleet != *fleet {
        return Err(HandshakeError::Fleet(format!(
            "the called node belongs to fleet {fleet}, not to fleet {}",
            hello.fleet
        )));
    }
    if book.removed.contains(&hello.node) {
        return Err(HandshakeError::Removed(format!(
            "node {} was removed from this fleet; let it join again as a new node, with an empty data \
             directory",
            hello.node
        )));
    }
    if hello.node == me {
        return Err(HandshakeError::Node(format!(
            "the called node is also node {me}: either the node called itself, or two nodes use copies of \
             one data directory. Each node needs its own data directory"
        )));
    }
    if hello.to != me {
        return Err(HandshakeError::Node(format!(
            "the called node is {me}, not {}, whose address may have changed",
            hello.to
        )));
    }
    Ok(version)
}

pub(crate) fn malformed_error() -> HandshakeError {
    HandshakeError::Malformed(
        "the received data is not the Lockstep peer protocol: check that this is a node's peer address"
            .into(),
    )
}

fn put_versions(bytes: &mut BytesMut, versions: Versions) {
    bytes.put_slice(MAGIC);
    bytes.put_u16(versions.min);
    bytes.put_u16(versions.max);
}

fn take_versions(bytes: &mut Bytes) -> Result<Versions, HandshakeError> {
    if !bytes.starts_with(MAGIC) {
        return Err(malformed_error());
    }
    bytes.advance(MAGIC.len());
    let (min, max) = (bytes.try_get_u16(), bytes.try_get_u16());
    match (min, max) {
        (Ok(min), Ok(max)) => Ok(Versions { min, max }),
        _ => Err(malformed_error()),
    }
}

fn put_text(bytes: &mut BytesMut, text: &str) {
    let text = phrases::shorten(text, phrases::Length::Bytes(TEXT_BYTES_MAX), "");
    bytes.put_u16(text.len() as u16);
    bytes.put_slice(text.as_bytes());
}

fn take_text(bytes: &mut Bytes) -> Option<String> {
    let length = usize::from(bytes.try_get_u16().ok()?);
    if length > bytes.len() || length > TEXT_BYTES_MAX {
        return None;
    }
    String::from_utf8(bytes.split_to(length).to_vec()).ok()
}
