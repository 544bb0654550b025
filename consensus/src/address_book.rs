//! Publishes the members' addresses from the catalog.
//!
//! A starting node knows only its last snapshot until a Raft leader sends it the entries committed since.
//! Until then it also uses the addresses that it saved earlier. A node that was removed while it was down
//! needs them, because no member calls it and it must ask to learn of its removal.

use std::sync::Arc;

use peers::AddressBook;
use peers::address_book::Addresses;
use tokio::sync::watch;

use crate::{Applied, Consensus};

/// Returns an address book that follows the applied catalog.
///
/// `saved` holds the addresses from the previous run, or from the member that admitted this node. `save` is
/// called whenever the addresses change.
pub fn watch_address_book(
    consensus: &Consensus,
    saved: Addresses,
    save: impl Fn(&Addresses) + Send + 'static,
) -> watch::Receiver<Arc<AddressBook>> {
    let book_of = |applied: &Applied| {
        (!applied.catalog.nodes.is_empty()).then(|| AddressBook::from_catalog(&applied.catalog))
    };
    let mut applied = consensus.watch();
    // The catalog may be older than the saved addresses, and may list no node that is still running.
    let mut initial = AddressBook::from_catalog(&applied.borrow_and_update().catalog);
    for (id, address) in &saved {
        if !initial.removed.contains(id) {
            initial.members.entry(*id).or_default().get_or_insert(address.clone());
        }
    }
    let mut kept = saved;
    let mut save_if_changed = move |book: &AddressBook| {
        let addresses: Addresses =
            book.members.iter().filter_map(|(id, address)| Some((*id, address.clone()?))).collect();
        if kept != addresses {
            save(&addresses);
            kept = addresses;
        }
    };
    let (book, receiver) = watch::channel(Arc::new(initial));
    consensus.inner.critical.spawn("AddressBook", async move {
        while applied.changed().await.is_ok() {
            let Some(latest) = book_of(&applied.borrow_and_update()) else { continue };
            save_if_changed(&latest);
            book.send_if_modified(|current| {
                let changed = **current != latest;
                if changed {
                    *current = Arc::new(latest);
                }
                changed
            });
        }
    });
    receiver
}
