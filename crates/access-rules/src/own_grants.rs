//! Names the grants on mirrors that only the destination has, for the plan of a failover that cannot read the source.

use std::collections::BTreeSet;

use catalog::homes::OwnAcl;
use catalog::{Link, MirrorTopic};
use kafka::api::acls::Permission;

use crate::homes::listed_for;
use crate::record::binding;
use crate::settings::own_principals_of;
use crate::stop::topic::listed;

/// Returns the warning, if the link's list of the destination's own ACLs has such a grant. `login` is the principal with
/// which Lockstep logs in there, if that is known.
pub fn describe(link: &Link, mirrors: &[&MirrorTopic], login: Option<String>) -> Option<String> {
    let own = link.homes.own.as_ref()?;
    let mut lockstep = own_principals_of(&link.configs);
    lockstep.extend(login);
    let mut grants = BTreeSet::from_iter(mirrors.iter().flat_map(|mirror| listed_for(own, &mirror.name)));
    grants.retain(|acl| {
        acl.permission == Permission::Allow
            && own.acls.get(&binding(acl)) == Some(&OwnAcl::OnlyHere)
            && !lockstep.contains(&*acl.principal)
    });
    (!grants.is_empty()).then(|| {
        format!(
            "users may have more access on '{}', because the source lacked these grants on the topics when it was last \
             read: {}",
            link.destination,
            listed(&grants)
        )
    })
}

#[cfg(test)]
mod tests {
    use catalog::homes::OwnResources;
    use data_path::support::fixture;

    use super::*;
    use crate::fixture::acl;

    #[test]
    fn only_the_grants_that_the_source_lacks_on_the_stopping_mirrors_are_named() {
        let mut link = fixture::link(&[("orders", vec![]), ("audit", vec![])]);
        let acls = [
            ("ALLOW User:intern READ TOPIC LITERAL orders *", OwnAcl::OnlyHere),
            ("ALLOW User:analyst READ TOPIC PREFIXED ord *", OwnAcl::OnlyHere),
            ("ALLOW User:shop READ TOPIC LITERAL orders *", OwnAcl::InBoth),
            ("DENY User:guest READ TOPIC LITERAL orders *", OwnAcl::OnlyHere),
            ("ALLOW User:auditor READ TOPIC LITERAL audit *", OwnAcl::OnlyHere),
            ("ALLOW User:lockstep WRITE TOPIC LITERAL * *", OwnAcl::OnlyHere),
        ];
        let acls = acls.into_iter().map(|(text, place)| (binding(&acl(text)), place)).collect();
        link.homes.own = Some(OwnResources { acls, ..OwnResources::default() });
        let warning = describe(&link, &[&link.mirrors["orders"]], Some("User:lockstep".into())).unwrap();
        let users = ["intern", "analyst", "shop", "guest", "auditor", "lockstep"];
        assert_eq!(
            users.map(|user| warning.contains(user)),
            [true, true, false, false, false, false],
            "{warning}"
        );
        assert_eq!(describe(&link, &[], None), None);
    }
}
