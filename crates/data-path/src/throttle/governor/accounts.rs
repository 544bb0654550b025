//! Keeps a node's requests to one cluster apart by principal, because a broker keeps a quota for each.
//!
//! Each principal also has its own windows, as if it were another node. Its requests wait behind its own throttle times,
//! and may take their own route, so their latency says nothing about those of the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::broker::BrokerControl;

/// A broker counts as in use for this time after a request, or idle brokers would be probed and add to the budget.
const IN_USE_TIME: Duration = Duration::from_secs(2);

/// Identifies the links of a node that have the same credentials and client id at one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoginId(pub(super) u64);

/// The requests of one login to one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane {
    pub(super) login: LoginId,
    pub(super) broker: i32,
}

/// The clients that share one quota.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Principal {
    /// The user is not known yet, or only the brokers can derive it from a token or a certificate.
    Unnamed(LoginId),
    /// All clients of a user that is known to have one quota for all of them.
    User(Arc<str>),
    /// Without such a quota, a broker may keep one for each client id.
    Client { user: Arc<str>, client_id: Arc<str> },
}

/// The state of one principal.
pub struct Account {
    /// The configured quota in bytes per second, which each broker applies separately.
    pub quota: Option<f64>,
    /// This node's part of the principal's traffic, with which a further broker starts.
    pub share: f64,
    pub brokers: BTreeMap<i32, UsedBroker>,
}

pub struct UsedBroker {
    pub control: BrokerControl,
    /// The time and the login of the last request.
    pub used_at: Duration,
    pub used_by: LoginId,
}

#[derive(Default)]
pub struct Accounts {
    principals: BTreeMap<LoginId, Principal>,
    accounts: BTreeMap<Principal, Account>,
}

impl Default for Account {
    fn default() -> Self {
        Self { quota: None, share: 1.0, brokers: BTreeMap::new() }
    }
}

impl Account {
    pub fn brokers_in_use(&self, now: Duration) -> impl Iterator<Item = (&i32, &UsedBroker)> {
        self.brokers.iter().filter(move |(_, used)| now < used.used_at + IN_USE_TIME)
    }
}

impl Accounts {
    pub fn principals(&self) -> &BTreeMap<LoginId, Principal> {
        &self.principals
    }

    /// Sets a login's principal and that principal's quota. A login that was alone takes its estimates along.
    pub fn identify(&mut self, login: LoginId, principal: Principal, quota: Option<f64>) {
        let left = self.remove(login);
        self.principals.insert(login, principal.clone());
        let account = self.accounts.entry(principal).or_insert_with(|| left.unwrap_or_default());
        account.quota = quota;
        account.brokers.values_mut().for_each(|used| used.control.set_quota(quota));
    }

    /// Forgets a login. Returns its account if no other login has the same principal.
    pub fn remove(&mut self, login: LoginId) -> Option<Account> {
        let principal = self.principals.remove(&login)?;
        let is_shared = self.principals.values().any(|other| *other == principal);
        if is_shared { None } else { self.accounts.remove(&principal) }
    }

    pub fn of(&mut self, login: LoginId) -> &mut Account {
        let principal = self.principals.entry(login).or_insert(Principal::Unnamed(login));
        self.accounts.entry(principal.clone()).or_default()
    }

    pub fn at(&mut self, Lane { login, broker }: Lane) -> &mut UsedBroker {
        let Account { quota, share, brokers } = self.of(login);
        brokers.entry(broker).or_insert_with(|| UsedBroker {
            control: BrokerControl::new(*share, *quota),
            used_at: Duration::ZERO,
            used_by: login,
        })
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&Principal, &mut Account)> {
        self.accounts.iter_mut()
    }

    pub fn controls(&self) -> impl Iterator<Item = &BrokerControl> {
        self.accounts.values().flat_map(|account| account.brokers.values().map(|used| &used.control))
    }

    pub fn controls_mut(&mut self) -> impl Iterator<Item = &mut BrokerControl> {
        self.accounts
            .values_mut()
            .flat_map(|account| account.brokers.values_mut().map(|used| &mut used.control))
    }

    /// Returns one lane for each principal and each broker that it has recently used.
    pub fn lanes_in_use(&self, now: Duration) -> Vec<Lane> {
        let in_use = self.accounts.values().flat_map(|account| account.brokers_in_use(now));
        in_use.map(|(&broker, used)| Lane { login: used.used_by, broker }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_follows_its_only_login_and_ends_with_its_last() {
        let (mut accounts, [first, second]) = (Accounts::default(), [1, 2].map(LoginId));
        accounts.of(first).share = 0.25;
        for login in [first, second] {
            accounts.identify(login, Principal::User("mirror".into()), Some(1e6));
        }
        accounts.remove(first);
        assert_eq!((accounts.of(second).share, accounts.of(second).quota), (0.25, Some(1e6)));
        accounts.remove(second);
        assert!(accounts.accounts.is_empty() && accounts.principals.is_empty());
    }
}
