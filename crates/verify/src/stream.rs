//! The records of one partition in one cluster, as the audit takes them.

use std::vec;

use rdkafka::message::{BorrowedMessage, OwnedMessage};

use super::reader::{Reader, VerifyReadError, record};
use super::record::Record;

pub(crate) enum Stream<'a> {
    Live(&'a Reader, (&'a str, i32)),
    /// All records of the compared range.
    Held(vec::IntoIter<OwnedMessage>),
}

pub(crate) enum Fetched<'a> {
    Live(BorrowedMessage<'a>),
    Held(OwnedMessage),
}

impl<'a> Stream<'a> {
    pub fn start(reader: &'a Reader, at: (&'a str, i32), offset: i64) -> Result<Self, VerifyReadError> {
        reader.start(at.0, at.1, offset).map(|()| Self::Live(reader, at))
    }

    /// Works like [`Reader::next`].
    pub fn next(&mut self, position: i64, to: i64) -> Result<Option<Fetched<'a>>, VerifyReadError> {
        match self {
            Self::Live(reader, at) => Ok(reader.next(*at, position, to)?.map(Fetched::Live)),
            Self::Held(records) => Ok(records.next().map(Fetched::Held)),
        }
    }
}

impl Fetched<'_> {
    pub fn record(&self) -> Result<Record<'_>, VerifyReadError> {
        match self {
            Self::Live(message) => record(message),
            Self::Held(message) => record(message),
        }
    }
}
