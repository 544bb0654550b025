//! Reads both clusters to predict how each user's access changes when the clients of some mirrors move.

use std::sync::Arc;

use access_rules::after_move::{self, Prediction};
use access_rules::settings::AclSettings;
use catalog::{Catalog, Link, MirrorTopic};
use futures_util::future::BoxFuture;
use kafka::Client;
use kafka::client::Dial;

use super::authorizers::Clusters;
use super::preview::plan_now;

/// # Errors
/// Returns the reason why the access cannot be compared.
pub fn predict<'a>(
    dial: Arc<dyn Dial>,
    source: &'a Client,
    destination: &'a Client,
    catalog: &'a Catalog,
    link: &'a Link,
    mirrors: &'a [&'a MirrorTopic],
) -> BoxFuture<'a, Result<Prediction, String>> {
    Box::pin(async move {
        let settings = AclSettings::configured(&link.configs);
        let planned =
            Box::pin(plan_now(&dial, Clusters { source, destination }, catalog, link, &settings)).await;
        let (lists, plan) = planned.map_err(|error| error.detail)?;
        after_move::predict(catalog, link, &settings, lists, plan, mirrors)
    })
}
