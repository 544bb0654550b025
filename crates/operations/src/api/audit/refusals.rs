//! Merges the refusals of one interval into a bounded list. This module does no I/O.

use std::sync::Arc;

use api_model::text::{Length, shorten};
use catalog::audit::{REFUSALS_PER_COMMAND_MAX, RefusedAttempts, RefusedRequest};

use super::Refusal;

/// The number of different requests that a batch describes for callers with a key, and again for callers
/// without one. Further requests are only counted.
pub(super) const DESCRIBED_MAX: usize = 8;
pub(super) const PATH_BYTES_MAX: usize = 200;
const METHOD_BYTES_MAX: usize = 16;
const ELLIPSIS: &str = "...";

/// Equal refusals of one caller.
#[derive(Clone)]
pub(super) struct Group {
    pub key: Option<Arc<str>>,
    /// Only the log shows the subject.
    pub subject: Option<Arc<str>>,
    pub request: Option<RefusedRequest>,
    pub count: u64,
}

impl Group {
    pub(super) fn into_attempts(self) -> RefusedAttempts {
        RefusedAttempts { key: self.key, request: self.request, count: self.count }
    }
}

/// Groups of equal refusals, in the order of their first attempts.
#[derive(Default)]
pub(super) struct RefusalBatch(Vec<Group>);

impl RefusalBatch {
    /// Counts a refusal. Returns its group if the refusal is the first in that group.
    pub(super) fn add(&mut self, refusal: &Refusal) -> Option<Group> {
        let mut group = Group {
            key: refusal.key.clone(),
            subject: refusal.subject.clone(),
            request: Some(describe(refusal)),
            count: 1,
        };
        let same_kind =
            |other: &&Group| other.request.is_some() && other.key.is_some() == refusal.key.is_some();
        if self.position(&group).is_none() && self.0.iter().filter(same_kind).count() >= DESCRIBED_MAX {
            group.request = None;
        }
        // The last place is reserved for the group that has neither a key nor a request.
        if self.position(&group).is_none() && self.0.len() + 1 >= REFUSALS_PER_COMMAND_MAX {
            group.key = None;
            group.subject = None;
            group.request = None;
        }
        match self.position(&group) {
            Some(index) => {
                self.0[index].count += 1;
                None
            }
            None => {
                self.0.push(group.clone());
                Some(group)
            }
        }
    }

    pub(super) fn take(&mut self) -> Vec<Group> {
        std::mem::take(&mut self.0)
    }

    fn position(&self, group: &Group) -> Option<usize> {
        self.0.iter().position(|other| {
            other.key == group.key && other.subject == group.subject && other.request == group.request
        })
    }
}

fn describe(refusal: &Refusal) -> RefusedRequest {
    // A query can contain a secret that a client put in the wrong place.
    let path = refusal.path.split('?').next().unwrap_or_default();
    RefusedRequest {
        method: percent_encoded(refusal.method.as_str(), METHOD_BYTES_MAX),
        path: percent_encoded(path, PATH_BYTES_MAX),
        status: refusal.status.as_u16(),
        // The port differs for each connection, so it would prevent merging.
        peer: refusal.peer.map(|peer| peer.ip().to_canonical().to_string().into()),
    }
}

/// Returns at most `bytes_max` bytes of visible ASCII characters. Other bytes are percent-encoded.
fn percent_encoded(text: &str, bytes_max: usize) -> Arc<str> {
    let encode = |byte: u8| match byte.is_ascii_graphic() {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    let shown: String = text.bytes().take(bytes_max).map(encode).collect();
    shorten(&shown, Length::Bytes(bytes_max - ELLIPSIS.len()), ELLIPSIS).into()
}
