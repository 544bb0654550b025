//! Keeps the configs of a share group that has not started from circling under ever longer ids (ADR 32).
//!
//! Such a group reads no topic that could show its home, so only the prefixes of its id show its route.

use catalog::{Catalog, Link};

use crate::settings::OffsetSettings;

/// An id that has the link's prefix this often has passed the link before. One occurrence may be chance.
const CIRCLING_FROM: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigRoute {
    Onward,
    /// The configs have come from the link's destination.
    Returns,
    /// Links that this fleet cannot follow lead back to the link's source.
    Circles,
}

/// `id` is the group's id at the source.
pub fn of(catalog: &Catalog, link: &Link, id: &str) -> ConfigRoute {
    let mut places = vec![(&*link.source_cluster_id, id)];
    let mut next = 0;
    while let Some(&(cluster_id, id)) = places.get(next) {
        for earlier in catalog.routes().arriving_at(cluster_id) {
            let settings = OffsetSettings::of(&earlier.configs);
            let Some(before) = settings.and_then(|settings| settings.at_source(id)) else { continue };
            // A link without a group prefix leaves no trace, so the id may be its destination's own.
            let is_renamed = before.len() < id.len();
            if is_renamed
                && (earlier.source_cluster_id == link.destination_cluster_id || earlier.id == link.id)
            {
                return ConfigRoute::Returns;
            }
            let place = (&*earlier.source_cluster_id, before);
            if !places.contains(&place) {
                places.push(place);
            }
        }
        next += 1;
    }
    let prefix = Link::group_prefix(&link.configs);
    match !prefix.is_empty() && id.matches(prefix).count() >= CIRCLING_FROM {
        true => ConfigRoute::Circles,
        false => ConfigRoute::Onward,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use catalog::LinkId;
    use settings::link_keys::{OFFSET_GROUP_FILTERS, OFFSET_SYNC_ENABLE};

    use super::*;

    const EVERY_GROUP: &str =
        r#"{"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;

    /// Copies the id `app` of cluster `a` along links that are written as `ab`, or as `ab+` with a group prefix.
    fn spread(links: &str, is_one_fleet: bool) -> Vec<String> {
        let link = |text: &str| {
            let configs = [
                (OFFSET_SYNC_ENABLE.name, "true".to_owned()),
                (OFFSET_GROUP_FILTERS.name, EVERY_GROUP.to_owned()),
                (Link::PREFIX_KEY, format!("{}.", &text[..1])),
                (Link::GROUP_PREFIX_KEY, text.ends_with('+').to_string()),
            ];
            Link {
                id: LinkId(text.into()),
                source_cluster_id: text[..1].into(),
                destination_cluster_id: text[1..2].into(),
                configs: configs.map(|(key, value)| (key.to_owned(), value)).into(),
                ..Link::default()
            }
        };
        let links = Vec::from_iter(links.split(' ').map(link));
        let mut catalog = Catalog::default();
        for link in links.iter().filter(|_| is_one_fleet) {
            catalog.links.insert(link.id.clone(), link.clone().into());
        }
        let mut ids = BTreeSet::from(["a:app".to_owned()]);
        for link in links.iter().cycle().take(20 * links.len()) {
            for known in ids.clone().iter().filter(|known| known[..1] == *link.source_cluster_id) {
                if of(&catalog, link, &known[2..]) == ConfigRoute::Onward {
                    let prefix = Link::group_prefix(&link.configs);
                    ids.insert(format!("{}:{prefix}{}", link.destination_cluster_id, &known[2..]));
                }
            }
        }
        Vec::from_iter(ids)
    }

    #[test]
    fn configs_do_not_return_under_a_longer_id() {
        assert_eq!(spread("ab+ ba+", true), ["a:app", "b:a.app"]);
        assert_eq!(spread("ab+ bc+ ca+", true), ["a:app", "b:a.app", "c:b.a.app"]);
        assert_eq!(spread("ab+ ba", true), ["a:app", "b:a.app"]);
        assert_eq!(spread("ab bc ca", true), ["a:app", "b:app", "c:app"]);
    }

    #[test]
    fn a_ring_that_cannot_be_followed_ends() {
        assert_eq!(spread("ab ba+", true), ["a:app", "a:b.app", "b:app"]);
        assert_eq!(spread("ab+ ba+", false).len(), 5);
    }
}
