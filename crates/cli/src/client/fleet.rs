//! The routes for the fleet and its nodes, authorities, secret keys, relays and events.

use api_model::{
    AuthorityRow, CreateJoinToken, CreateRelay, CreatedRelay, EventRow, FleetBody, JoinTokenBody, LinkRow,
    NodeRow, RelayRow, SecretKeyRow,
};

use super::Client;
use super::paths::{Query, escaped};
use super::received::{Response, parse};

const NODES: &str = "/lockstep/v1/nodes";
const TOKENS: &str = "/lockstep/v1/join-tokens";
const AUTHORITIES: &str = "/lockstep/v1/authorities";
const SECRET_KEYS: &str = "/lockstep/v1/secret-keys";
const RELAYS: &str = "/lockstep/v1/relays";
/// The largest page size that the API accepts.
const PAGE_MAX: usize = 1_000;

#[derive(Clone, Copy, Debug)]
pub struct EventFilter<'a> {
    pub cluster: Option<&'a str>,
    pub link: Option<&'a str>,
    pub topic: Option<&'a str>,
    pub node: Option<&'a str>,
    pub key: Option<&'a str>,
    pub kind: Option<&'a str>,
    pub since_ms: Option<i64>,
    pub until_ms: Option<i64>,
}

impl Client {
    pub fn fleet_with_links(&self) -> Response<(FleetBody, Vec<LinkRow>)> {
        Ok(parse::<FleetBody>(self.get("/lockstep/v1/fleet")?)?.joined("link_list", self.links(None)?))
    }

    pub fn nodes(&self) -> Response<Vec<NodeRow>> {
        parse(self.list(NODES)?)
    }

    pub fn node(&self, name: &str) -> Response<NodeRow> {
        parse(self.get(&format!("{NODES}/{}", escaped(name)))?)
    }

    pub fn drain_node(&self, name: &str) -> Response<NodeRow> {
        parse(self.post(&format!("{NODES}/{}:drain", escaped(name)), &())?)
    }

    pub fn undrain_node(&self, name: &str) -> Response<NodeRow> {
        parse(self.post(&format!("{NODES}/{}:undrain", escaped(name)), &())?)
    }

    pub fn remove_node(&self, name: &str, is_lost: bool) -> Response<NodeRow> {
        parse(self.delete(&format!("{NODES}/{}?lost={is_lost}", escaped(name)))?)
    }

    pub fn create_join_token(&self, body: &CreateJoinToken) -> Response<JoinTokenBody> {
        parse(self.post(TOKENS, body)?)
    }

    pub fn authorities(&self) -> Response<Vec<AuthorityRow>> {
        parse(self.list(AUTHORITIES)?)
    }

    pub fn create_authority(&self) -> Response<AuthorityRow> {
        parse(self.post(AUTHORITIES, &())?)
    }

    pub fn remove_authority(&self, id: &str) -> Response<AuthorityRow> {
        parse(self.delete(&format!("{AUTHORITIES}/{}", escaped(id)))?)
    }

    pub fn secret_keys(&self) -> Response<Vec<SecretKeyRow>> {
        parse(self.list(SECRET_KEYS)?)
    }

    pub fn rotate_secret_key(&self) -> Response<SecretKeyRow> {
        parse(self.post(SECRET_KEYS, &())?)
    }

    pub fn relays(&self) -> Response<Vec<RelayRow>> {
        parse(self.list(RELAYS)?)
    }

    pub fn create_relay(&self, body: &CreateRelay) -> Response<CreatedRelay> {
        parse(self.post(RELAYS, body)?)
    }

    pub fn delete_relay(&self, name: &str) -> Response<RelayRow> {
        parse(self.delete(&format!("{RELAYS}/{}", escaped(name)))?)
    }

    /// Returns at most `count` events, newest first.
    pub fn events(&self, filter: EventFilter<'_>, count: usize) -> Response<Vec<EventRow>> {
        let query = Query::default()
            .with("page_size", count.min(PAGE_MAX))
            .optional("cluster", filter.cluster)
            .optional("link", filter.link)
            .optional("topic", filter.topic)
            .optional("node", filter.node)
            .optional("key", filter.key)
            .optional("kind", filter.kind)
            .optional("since_ms", filter.since_ms)
            .optional("until_ms", filter.until_ms);
        parse(self.first(&format!("/lockstep/v1/events{query}"), count)?)
    }
}
