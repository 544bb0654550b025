//! Describes the ACLs of a link with a prefix that apply outside that prefix.

use api_model::limits::DETAILED_MAX;
use api_model::text::{capped, flag};
use kafka::api::acls::Acl;
use kafka::authorizer::Resource;

pub const NOT_COPIED: &str = "is not copied, because a link with a prefix gives no power over the destination: to copy it, \
     name the resourceType CLUSTER in acl.filters";

/// Returns the error for an administrative grant that the destination has already got.
pub fn copied_earlier(acl: &Acl) -> String {
    // The tool spells operations like the variants, such as `DescribeConfigs`.
    let flags = flag("allow-principal", &acl.principal)
        + &flag("allow-host", &acl.host)
        + &flag("operation", &format!("{:?}", acl.operation));
    format!(
        "gives power over the whole destination, although the link has a prefix. To keep it, name the resourceType \
         CLUSTER in acl.filters. To remove it, run at the destination: kafka-acls --bootstrap-server HOST:PORT \
         --remove{flags} --cluster"
    )
}

/// Returns the lines of a plan for the grants that the link leaves out, and for the ACLs that it copies without the prefix.
pub fn describe(barred: &[&Acl], mut unchanged: Vec<&Acl>) -> Vec<String> {
    // A pattern is the most likely to reach another site's resources.
    unchanged.sort_by_key(|acl| Resource::of(acl).prefix().is_none());
    let barred = listed(barred).map(|acls| {
        format!(
            "a link with a prefix gives no power over the destination, so these grants are not copied: {acls}"
        )
    });
    let unchanged = listed(&unchanged).map(|acls| {
        format!("these ACLs do not get the link's prefix, so they also apply to the destination's other resources: {acls}")
    });
    barred.into_iter().chain(unchanged).collect()
}

fn listed(acls: &[&Acl]) -> Option<String> {
    let named = capped(acls.iter().map(ToString::to_string), DETAILED_MAX, |more| format!("and {more} more"));
    (!named.is_empty()).then(|| named.join("; "))
}
