//! Finds the ACLs that cover a mirror at the destination, although their authors did not mean that topic (ADR 32).

use catalog::homes::OwnAcl;
use catalog::routes::Hop;
use catalog::{Catalog, Link};
use kafka::api::acls::{Acl, Permission};

use crate::record::binding;

/// Returns the other link that mirrors the topic, if the ACL comes from no cluster from which the topic's records have
/// ever come, or is the DENY of a former host. The ACL has its destination form.
pub fn other_route<'a>(catalog: &'a Catalog, link: &'a Link, acl: &Acl, topic: &str) -> Option<&'a Link> {
    let routes = catalog.routes();
    let hop = routes.mirrors_at(&link.destination_cluster_id, topic).find(|hop| hop.is_copy())?;
    if hop.link.source_cluster_id == link.source_cluster_id {
        return None;
    }
    let feeders = routes.feeders(&link.destination_cluster_id, &hop.mirror.name);
    // The source's ACL concerns other records if the source has had these under another name.
    let has_fed = |cluster: &str| feeders.iter().any(|(feeder, _)| *feeder == cluster);
    let has_same_origin = topic
        .strip_prefix(link.prefix())
        .is_some_and(|original| feeders.contains(&(&link.source_cluster_id, original)))
        || routes.acl_route(link, &binding(acl)).iter().any(|cluster| has_fed(cluster));
    (!has_same_origin || is_deny_of_former_host(catalog, link, acl, hop)).then_some(hop.link)
}

/// Returns true if the link's source had this DENY before the topic came there, and the records of `hop` no longer pass
/// that cluster.
fn is_deny_of_former_host(catalog: &Catalog, link: &Link, acl: &Acl, hop: Hop<'_>) -> bool {
    let routes = catalog.routes();
    let had_it_before = |arriving: &Link| {
        arriving.mirrors.contains_key(&hop.mirror.name)
            && arriving
                .homes
                .own
                .as_ref()
                .is_some_and(|own| own.acls.get(&binding(acl)) == Some(&OwnAcl::OnlyHere))
    };
    acl.permission == Permission::Deny
        && routes.arriving_at(&link.source_cluster_id).any(had_it_before)
        && routes
            .to_origin(hop.link, &hop.mirror.source_topic)
            .iter()
            .all(|earlier| earlier.link.source_cluster_id != link.source_cluster_id)
}

/// Returns the other link that mirrors the topic, if this link's source has only a failed-over copy of the same origin, or
/// a mirror of one. The grants on that copy no longer follow the revocations which the other link follows.
pub fn route_past_stopped_copy<'a>(catalog: &'a Catalog, link: &'a Link, topic: &str) -> Option<&'a Link> {
    let routes = catalog.routes();
    let hop = routes.mirrors_at(&link.destination_cluster_id, topic).find(|hop| hop.is_copy())?;
    let original = topic.strip_prefix(link.prefix())?;
    let mut copies =
        routes.mirrors_at(&link.source_cluster_id, original).chain(routes.lineage(link, original).hops);
    let is_stale = copies.any(|copy| {
        copy.mirror.is_fenced()
            && !copy.mirror.is_promoted()
            && routes
                .feeders(&copy.link.destination_cluster_id, &copy.mirror.name)
                .iter()
                .any(|(feeder, _)| **feeder == *hop.link.source_cluster_id)
    });
    // A former source keeps its grants for the clients' return, wherever they came from.
    (is_stale && !routes.leads_home(hop.link, hop.mirror)).then_some(hop.link)
}

/// Returns true if the topic is a mirror in its own home, and another cluster had this DENY before the topic came there.
/// That cluster may refuse a guest, but it must not refuse the same user at home.
pub fn is_deny_of_host(catalog: &Catalog, link: &Link, acl: &Acl, topic: &str) -> bool {
    acl.permission == Permission::Deny && {
        let lists = catalog.routes().lists_of_hosts(link, topic);
        lists.iter().any(|list| list.acls.get(&binding(acl)) == Some(&OwnAcl::OnlyHere))
    }
}

/// Returns true if one of the two functions above applies to a DENY.
pub fn is_foreign_deny(catalog: &Catalog, link: &Link, acl: &Acl, topic: &str) -> bool {
    acl.permission == Permission::Deny
        && (other_route(catalog, link, acl, topic).is_some() || is_deny_of_host(catalog, link, acl, topic))
}
