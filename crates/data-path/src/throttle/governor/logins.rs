//! Keeps the clients of the links that are registered with a governor, and finds the principal of any link of the fleet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::{Catalog, Link};
use kafka::{Client, ClientConfig};

use super::End;
use super::accounts::{LoginId, Principal};
use crate::config::client::cluster_configs;

/// The governor's client for one registered link.
#[derive(Clone)]
pub struct Member {
    pub number: u64,
    pub login: LoginId,
    pub client: Client,
}

/// The registered links, oldest first.
#[derive(Default)]
pub struct Logins {
    members: Vec<Member>,
    next_number: u64,
}

fn is_same_login(one: &ClientConfig, other: &ClientConfig) -> bool {
    one.security == other.security && one.client_id == other.client_id
}

/// Returns the name in a principal such as `User:mirror`.
pub fn user_of(principal: Option<String>) -> Option<Arc<str>> {
    Some(principal?.strip_prefix("User:")?.into())
}

impl Logins {
    pub fn add(&mut self, client: Client) -> (u64, LoginId) {
        let number = self.next_number;
        self.next_number += 1;
        let same = self.members.iter().find(|member| is_same_login(member.client.config(), client.config()));
        let login = same.map_or(LoginId(number), |member| member.login);
        self.members.push(Member { number, login, client });
        (number, login)
    }

    pub fn remove(&mut self, number: u64) {
        self.members.retain(|member| member.number != number);
    }

    pub fn client_of(&self, login: LoginId) -> Option<&Client> {
        self.members.iter().find(|member| member.login == login).map(|member| &member.client)
    }

    /// Returns one member for each set of client settings, because the others would get the same responses.
    pub fn distinct(&self) -> Vec<Member> {
        let mut distinct: Vec<Member> = Vec::new();
        for member in &self.members {
            if distinct.iter().all(|known| known.client.config() != member.client.config()) {
                distinct.push(member.clone());
            }
        }
        distinct
    }
}

type Configs = BTreeMap<String, String>;

/// The logins of the fleet's links by their stored configs. A link that runs only on other nodes shares a quota too.
pub struct FleetLogins {
    end: End,
    known: BTreeMap<Configs, (ClientConfig, Option<Arc<str>>)>,
}

impl FleetLogins {
    pub fn new(end: End) -> Self {
        Self { end, known: BTreeMap::new() }
    }

    fn configs_of<'a>(&self, catalog: &'a Catalog, link: &'a Link) -> Option<&'a Configs> {
        let (source, destination) = cluster_configs(catalog, link).ok()?;
        Some(if self.end == End::Source { source } else { destination })
    }

    /// Reads the users of new configs with the secrets of `client`'s node, and forgets the configs that no link has.
    pub async fn refresh(&mut self, catalog: &Catalog, links: &[&Link], client: &Client) {
        let in_use: BTreeSet<&Configs> =
            links.iter().filter_map(|link| self.configs_of(catalog, link)).collect();
        self.known.retain(|configs, _| in_use.contains(configs));
        for configs in in_use {
            // A link whose configs or secrets cannot be read reports that itself.
            if !self.known.contains_key(configs)
                && let Ok(config) = ClientConfig::from_configs(configs)
            {
                let user = client.principal_with(&config).await.ok().and_then(user_of);
                self.known.insert(configs.clone(), (config, user));
            }
        }
    }

    /// Returns the links of each of the `principals`, which are those of this node's `members`.
    pub fn group<'a>(
        &self,
        catalog: &Catalog,
        links: &[&'a Link],
        members: &[Member],
        principals: &BTreeMap<LoginId, Principal>,
    ) -> BTreeMap<Principal, Vec<&'a Link>> {
        let mut groups: BTreeMap<_, _> = principals.values().map(|one| (one.clone(), Vec::new())).collect();
        for link in links {
            if let Some(principal) = self.principal_of(catalog, link, members, principals) {
                groups.entry(principal.clone()).or_default().push(*link);
            }
        }
        groups
    }

    fn principal_of<'a>(
        &self,
        catalog: &Catalog,
        link: &Link,
        members: &[Member],
        principals: &'a BTreeMap<LoginId, Principal>,
    ) -> Option<&'a Principal> {
        let (config, user) = self.known.get(self.configs_of(catalog, link)?)?;
        if let Some(member) = members.iter().find(|member| is_same_login(member.client.config(), config)) {
            return principals.get(&member.login);
        }
        principals.values().find(|principal| match principal {
            Principal::Unnamed(_) => false,
            Principal::User(name) => Some(name) == user.as_ref(),
            Principal::Client { user: name, client_id } => {
                Some(name) == user.as_ref() && *client_id == config.client_id
            }
        })
    }
}
