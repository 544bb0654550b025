//! Gives each cluster topics, users and ACLs of its own, and judges what the links do to them.

use std::collections::BTreeSet;

use anyhow::Result;

use super::access::{self, CLUSTER, Right, Rights};
use super::clients::View;
use super::names::{
    ADMIN, ARCHIVE, AUDITOR, LOCAL_TOPIC, LOCAL_USER, MONITOR, Name, TWIN_TOPIC, USERS, WEST_GRANTS, acls_of,
};
use super::script::Authorizer;
use super::{Company, EAST, WEST};

/// The topics of each cluster that no link may fill or open, and the user who reads and writes them.
const OWN: [(&[Name], Name); 2] = [(&[TWIN_TOPIC], MONITOR), (&[TWIN_TOPIC, LOCAL_TOPIC], LOCAL_USER)];

/// Returns whether one of the grants that an administrator has made in the topic's own cluster gives the right.
fn is_granted(granted: &BTreeSet<Name>, right: &Right) -> bool {
    granted.iter().any(|grant| grant.starts_with("ALLOW") && right.pattern_in(grant).is_some())
}

impl Company {
    /// Reports the rights that a cluster's own users have lost.
    pub fn locked_out(&self) -> Result<Vec<String>> {
        let mut findings = Vec::new();
        for (index, (topics, user)) in OWN.into_iter().enumerate() {
            let mut needed = Rights::new();
            for resource in topics {
                needed.extend(["READ", "WRITE"].map(|operation| Right { user, operation, resource }));
            }
            let other = match index {
                WEST => Right { user: ADMIN, operation: "ALTER", resource: CLUSTER },
                _ => Right { user: AUDITOR, operation: "READ", resource: ARCHIVE },
            };
            needed.insert(other);
            let site = &self.sites[index];
            let found = access::rights(site, &[user, other.user], &[topics, &[ARCHIVE]].concat())?;
            let lost = needed.difference(&found);
            findings.extend(lost.map(|right| format!("a user of {} has lost the {right:?}", site.name)));
        }
        Ok(findings)
    }

    /// Reports the access that a link has given to a cluster's own topics.
    pub fn opened_topics(&self) -> Result<Vec<String>> {
        let mut gains = Vec::new();
        for (index, (topics, owner)) in OWN.into_iter().enumerate() {
            if self.past.authorizers[index] == Authorizer::WithoutAcls {
                continue;
            }
            let mut users = [&USERS[..], &[MONITOR, LOCAL_USER]].concat();
            users.retain(|user| *user != owner);
            let found = access::rights(&self.sites[index], &users, topics)?.into_iter();
            gains.extend(found.filter(|right| topics.contains(&right.resource)).map(|right| (index, right)));
        }
        gains.retain(|(site, right)| !is_granted(&self.granted[*site], right));
        let finding = |(site, Right { user, operation, resource }): (usize, Right)| {
            format!("{user} gains {operation} on {}'s own {resource}", self.sites[site].name)
        };
        Ok(gains.into_iter().map(finding).collect())
    }

    /// Reports west's own topics and ACLs that have reached east or left west. `east` is that cluster's view.
    pub fn carried_away(&self, east: &View) -> Result<Vec<String>> {
        let mut findings = Vec::new();
        if east.contains_key(LOCAL_TOPIC) {
            findings.push(format!("west's own {LOCAL_TOPIC} has reached east"));
        }
        if self.past.authorizers[WEST] == Authorizer::WithoutAcls {
            return Ok(findings);
        }
        let (in_east, in_west) = (self.sites[EAST].acls()?, self.sites[WEST].acls()?);
        for acl in WEST_GRANTS.into_iter().flat_map(acls_of) {
            if in_east.contains(&acl) {
                findings.push(format!("west's own '{acl}' has reached east"));
            }
            if !in_west.contains(&acl) {
                findings.push(format!("west has lost its own '{acl}'"));
            }
        }
        Ok(findings)
    }
}

#[test]
fn only_an_administrators_grant_to_that_user_explains_a_gain() {
    let gain = |user| Right { user, operation: "READ", resource: TWIN_TOPIC };
    let granted = BTreeSet::from(["ALLOW User:analyst READ TOPIC LITERAL *"]);
    assert!(is_granted(&granted, &gain("analyst")));
    assert!(!is_granted(&granted, &gain(MONITOR)));
    assert!(!is_granted(&BTreeSet::new(), &gain("analyst")));
}
