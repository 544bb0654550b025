//! The routes of a replay.

use api_model::{DigestRecords, RecordDigests, ReplayRecords, ReplayedRecords};

use super::paths::cluster;
use super::received::parse;
use super::{Client, Method, json};
use crate::failure::Failure;

impl Client {
    pub fn digest_records(&self, name: &str, body: &DigestRecords) -> Result<RecordDigests, Failure> {
        let path = format!("{}/records:digest", cluster(name));
        Ok(parse(self.call(&Method::SlowPost(json(body)?), &path)?)?.body)
    }

    pub fn replay_records(&self, name: &str, body: &ReplayRecords) -> Result<ReplayedRecords, Failure> {
        let path = format!("{}/records:replay", cluster(name));
        Ok(parse(self.call(&Method::SlowPost(json(body)?), &path)?)?.body)
    }
}
