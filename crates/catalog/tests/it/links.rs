//! Tests of the limit on links per destination cluster.

use std::collections::BTreeMap;

use catalog::command::NewLink;
use catalog::*;

use crate::support::{apply, founded};

fn catalog(level: u32) -> Catalog {
    founded(level, &["east", "west", "south"])
}

fn link(catalog: &mut Catalog, number: usize, destination: &str) -> Result<Outcome, CommandError> {
    let id = format!("{destination}-{number}");
    let new = NewLink {
        id: LinkId(id.as_str().into()),
        name: id.into(),
        destination: destination.into(),
        source: Some("east".into()),
        source_cluster_id: "id-east".into(),
        configs: BTreeMap::new(),
    };
    apply(catalog, Action::CreateLink(new))
}

#[test]
fn eleventh_link_to_a_cluster_needs_a_raised_limit() {
    let mut catalog = catalog(fleet::LEVEL);
    for number in 1..=10 {
        assert_eq!(link(&mut catalog, number, "west"), Ok(Outcome::Done));
    }
    let message = link(&mut catalog, 11, "west").expect_err("too many").to_string();
    assert_eq!(
        message,
        "cluster 'west' is already the destination of 10 links, and the limit is 10: raise its \
         cluster.links.max (lockstep cluster update west --config cluster.links.max=N)"
    );
    assert_eq!(link(&mut catalog, 1, "south"), Ok(Outcome::Done), "each cluster counts its own");
    let configs = BTreeMap::from([(Cluster::LINKS_MAX_KEY.to_owned(), "11".to_owned())]);
    let raised = Action::UpdateCluster { name: "west".into(), expected: BTreeMap::new(), configs };
    assert_eq!(apply(&mut catalog, raised), Ok(Outcome::Done));
    assert_eq!(link(&mut catalog, 11, "west"), Ok(Outcome::Done));
    assert!(link(&mut catalog, 12, "west").is_err());
}

#[test]
fn bidirectional_link_is_created_atomically() {
    let mut catalog = catalog(fleet::LEVEL);
    let one = |name: &str, source: &str, destination: &str| NewLink {
        id: LinkId(format!("{name}-{destination}").into()),
        name: name.into(),
        destination: destination.into(),
        source: Some(source.into()),
        source_cluster_id: format!("id-{source}").into(),
        configs: BTreeMap::new(),
    };
    let both = |name: &str, back: NewLink| Action::CreateBidirectionalLink {
        forward: one(name, "east", "west"),
        reverse: back,
    };
    assert_eq!(apply(&mut catalog, both("a", one("a", "west", "east"))), Ok(Outcome::Done));
    assert_eq!(catalog.links.len(), 2);
    let before = catalog.clone();
    for back in [one("b", "west", "south"), one("c", "west", "east")] {
        apply(&mut catalog, both("b", back)).expect_err("doesn't lead back");
    }
    assert_eq!(apply(&mut catalog, Action::CreateLink(one("b", "west", "east"))), Ok(Outcome::Done));
    apply(&mut catalog, both("b", one("b", "west", "east"))).expect_err("the way back exists");
    assert_eq!(catalog.links.len(), before.links.len() + 1);
    assert!(catalog.link_on("west", "b").is_none());
}
