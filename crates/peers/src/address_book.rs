//! Tracks the members' addresses, from the catalog and from what each member advertised when it last
//! connected.
//!
//! A node that restarts at a new address connects to the others before the catalog is updated. Without a Raft
//! leader, the catalog cannot be updated at all. The advertised address therefore takes precedence until the
//! catalog's address changes.
//!
//! A replaced pod keeps its name and gets a new IP address, which DNS caches hide for a while. The IP address from
//! which a member has connected is therefore kept as its *observed address*.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use catalog::{Catalog, NodeId};
use parking_lot::Mutex;
use runtime::address::Address;

use crate::pki::identity::{IdentityError, read, replace};

/// The members of the fleet according to the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressBook {
    /// The members and their addresses (`host:port`), where known.
    pub members: BTreeMap<NodeId, Option<Arc<str>>>,
    /// The former members. Their connections are rejected with an error that reports the removal.
    pub removed: BTreeSet<NodeId>,
}

impl AddressBook {
    pub fn from_catalog(catalog: &Catalog) -> Self {
        let members = catalog.nodes.iter().map(|(id, node)| (*id, node.address.clone())).collect();
        Self { members, removed: catalog.fleet.removed.keys().copied().collect() }
    }

    fn address(&self, node: NodeId) -> Option<&Arc<str>> {
        self.members.get(&node)?.as_ref()
    }
}

/// The members' addresses (`host:port`).
pub type Addresses = BTreeMap<NodeId, Arc<str>>;

/// The file in the data directory that has one line per member, with its id and address.
const FILE: &str = "peer-addresses";

/// Returns the addresses that [`save`] wrote, or an empty map if the file does not exist.
///
/// # Errors
/// Returns an [`IdentityError`] if the file cannot be read or parsed.
pub fn load(directory: &Path) -> Result<Addresses, IdentityError> {
    let path = directory.join(FILE);
    let Some(text) = read(&path)? else { return Ok(Addresses::new()) };
    let text = String::from_utf8_lossy(&text);
    let line = |line: &str| {
        let (id, address) = line.split_once(' ')?;
        Some((NodeId(u64::from_str_radix(id, 16).ok()?), address.into()))
    };
    text.lines().map(|text| line(text).ok_or_else(|| text.to_owned())).collect::<Result<_, String>>().map_err(
        |text| IdentityError::Contents {
            path,
            why: format!("the line '{text}' is not a node id followed by an address"),
        },
    )
}

/// Saves the addresses for the next start, when the catalog may not be available yet.
///
/// # Errors
/// Returns an [`IdentityError`] if the file cannot be written.
pub fn save(directory: &Path, addresses: &Addresses) -> Result<(), IdentityError> {
    let lines: String = addresses.iter().map(|(id, address)| format!("{id} {address}\n")).collect();
    replace(&directory.join(FILE), &lines)
}

/// The number of advertised addresses above which nodes that are not in the catalog are ignored. Such nodes
/// have usually just joined through another member.
const UNKNOWN_NODES_MAX: usize = 1_000;

/// The addresses that nodes advertised when they connected.
#[derive(Default)]
pub(crate) struct AdvertisedAddresses {
    by_node: Mutex<BTreeMap<NodeId, Advertisement>>,
}

struct Advertisement {
    address: Arc<str>,
    observed: Option<SocketAddr>,
    /// The catalog's address at the time of the advertisement. If it changes, the catalog takes precedence.
    catalog_address: Option<Arc<str>>,
}

impl AdvertisedAddresses {
    /// `from` is the remote address of the connection, if the node has authenticated on it.
    pub fn record(&self, book: &AddressBook, node: NodeId, address: Arc<str>, from: Option<&str>) {
        let observed = from.and_then(|from| observed_address(&address, from));
        let catalog_address = book.address(node).cloned();
        let mut by_node = self.by_node.lock();
        if by_node.len() < UNKNOWN_NODES_MAX || book.members.contains_key(&node) {
            by_node.insert(node, Advertisement { address, observed, catalog_address });
        }
    }

    pub fn observed(&self, node: NodeId) -> Option<SocketAddr> {
        self.by_node.lock().get(&node)?.observed
    }

    pub fn retain(&self, keep: impl Fn(NodeId) -> bool) {
        self.by_node.lock().retain(|node, _| keep(*node));
    }

    /// Returns the address for a connection attempt. Attempts alternate between the advertised address and
    /// the catalog's address, starting with the advertised one.
    pub fn address(&self, book: &AddressBook, node: NodeId, attempt: u32) -> Option<Arc<str>> {
        let catalog_address = book.address(node);
        let by_node = self.by_node.lock();
        let advertised = by_node
            .get(&node)
            .filter(|entry| entry.catalog_address.as_ref() == catalog_address)
            .map(|word| &word.address);
        let preferred = if attempt.is_multiple_of(2) {
            advertised.or(catalog_address)
        } else {
            catalog_address.or(advertised)
        };
        preferred.cloned()
    }
}

/// Combines the IP address of `from` with the advertised port. An advertised IP address cannot be stale, and a
/// connection from loopback may come from a local proxy, so neither has an observed address.
fn observed_address(advertised: &str, from: &str) -> Option<SocketAddr> {
    let ip = from.parse::<SocketAddr>().ok()?.ip().to_canonical();
    let port = Address::parse_node(advertised)?.port;
    let is_name = advertised.parse::<SocketAddr>().is_err();
    (is_name && !ip.is_loopback()).then_some(SocketAddr::new(ip, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(7);

    fn book(address: Option<&str>) -> AddressBook {
        AddressBook { members: [(NODE, address.map(Arc::from))].into(), removed: BTreeSet::new() }
    }

    fn address_for(advertised: &AdvertisedAddresses, book: &AddressBook, attempt: u32) -> Option<String> {
        advertised.address(book, NODE, attempt).map(|address| address.to_string())
    }

    #[test]
    fn an_advertised_address_is_used_until_the_catalog_address_changes() {
        let advertised = AdvertisedAddresses::default();
        assert_eq!(address_for(&advertised, &book(None), 0), None);
        assert_eq!(address_for(&advertised, &book(Some("a:1")), 0).as_deref(), Some("a:1"));
        advertised.record(&book(Some("a:1")), NODE, "b:1".into(), None);
        assert_eq!(address_for(&advertised, &book(Some("a:1")), 0).as_deref(), Some("b:1"));
        assert_eq!(address_for(&advertised, &book(Some("c:1")), 0).as_deref(), Some("c:1"));
    }

    #[test]
    fn only_a_name_that_connects_from_another_machine_has_an_observed_address() {
        for (advertised, from, expected) in [
            ("a:1", "192.0.2.7:40000", Some("192.0.2.7:1")),
            ("a:1", "[2001:db8::7]:40000", Some("[2001:db8::7]:1")),
            ("a:1", "[::ffff:127.0.0.6]:40000", None),
            ("192.0.2.1:1", "192.0.2.7:40000", None),
        ] {
            let observed = observed_address(advertised, from).map(|address| address.to_string());
            assert_eq!(observed.as_deref(), expected, "{advertised} from {from}");
        }
    }

    #[test]
    fn after_a_failure_the_other_address_is_tried() {
        let advertised = AdvertisedAddresses::default();
        advertised.record(&book(Some("a:1")), NODE, "b:1".into(), None);
        let tried: Vec<_> =
            (0..4).map(|attempt| address_for(&advertised, &book(Some("a:1")), attempt)).collect();
        assert_eq!(tried, ["b:1", "a:1", "b:1", "a:1"].map(|a| Some(a.to_owned())));
    }

    #[test]
    fn a_node_missing_from_the_catalog_is_reached_at_its_advertised_address() {
        let advertised = AdvertisedAddresses::default();
        advertised.record(&AddressBook::default(), NODE, "b:1".into(), None);
        assert_eq!(address_for(&advertised, &AddressBook::default(), 1).as_deref(), Some("b:1"));
        advertised.retain(|_| false);
        assert_eq!(address_for(&advertised, &AddressBook::default(), 0), None);
    }

    #[test]
    fn saved_addresses_are_loaded_and_an_invalid_line_is_reported() {
        let directory = tempfile::TempDir::new().expect("a directory");
        assert_eq!(load(directory.path()).expect("none yet"), Addresses::new());
        for all in [vec![(NODE, "a:1")], vec![(NODE, "b:1"), (NodeId(u64::MAX), "[::1]:2")]] {
            let all: Addresses = all.into_iter().map(|(id, address)| (id, address.into())).collect();
            save(directory.path(), &all).expect("written");
            assert_eq!(load(directory.path()).expect("read"), all);
        }
        std::fs::write(directory.path().join(FILE), "7 a:1\nnobody").expect("written");
        let message = load(directory.path()).expect_err("broken").to_string();
        assert!(message.contains(FILE) && message.contains("'nobody'"), "{message}");
    }
}
