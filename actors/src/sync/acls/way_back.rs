//! Reads both clusters to say which ACLs a reverse link would carry home, and which it would leave.

use access_rules::record;
use access_rules::scope::Scopes;
use access_rules::settings::AclSettings;
use access_rules::way_back::AclCargo;
use catalog::{Catalog, Link};
use futures_util::future::BoxFuture;
use kafka::Client;

use super::read::{own_principals, read_both};

/// The clients are those of the reverse link `back`. The result is empty if that link syncs no ACLs.
///
/// # Errors
/// Returns the reason why the ACLs cannot be read.
pub fn cargo<'a>(
    source: &'a Client,
    destination: &'a Client,
    catalog: &'a Catalog,
    back: &'a Link,
) -> BoxFuture<'a, Result<AclCargo, String>> {
    Box::pin(async move {
        let Some(settings) = AclSettings::of(&back.configs) else { return Ok(AclCargo::default()) };
        let own = own_principals(source, destination, &settings).await.map_err(|error| error.detail)?;
        let scopes = Scopes::of(&settings, &record::recorded(catalog, &back.id));
        let read = read_both(source, destination, &scopes, &own, 0).await.map_err(|error| error.detail)?;
        Ok(AclCargo::of(catalog, back, &settings, &read.lists))
    })
}
