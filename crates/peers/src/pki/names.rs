//! Encodes a node's identity in its certificate as the subject alternative name `lockstep://FLEET/NODE`. The
//! name is a URI because fleet ids, unlike host names, are case-sensitive and may contain `_`.

use catalog::NodeId;
use catalog::fleet::FleetId;
use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

const SCHEME: &str = "lockstep://";

/// The length of a node id in hexadecimal, as ids are displayed.
const NODE_CHARACTERS: usize = 16;

pub(crate) fn uri(fleet: &FleetId, node: NodeId) -> String {
    format!("{SCHEME}{fleet}/{node}")
}

/// Returns the fleet and node named in a certificate from a fleet's own authority.
pub(crate) fn from_certificate(certificate: &CertificateDer<'_>) -> Option<(FleetId, NodeId)> {
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    certificate.valid_uri_names().find_map(parse)
}

fn parse(uri: &str) -> Option<(FleetId, NodeId)> {
    let (fleet, node) = uri.strip_prefix(SCHEME)?.split_once('/')?;
    if node.len() != NODE_CHARACTERS || !node.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    Some((FleetId(fleet.into()), NodeId(u64::from_str_radix(node, 16).ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_round_trips_and_keeps_its_case() {
        let fleet = FleetId("aB_-xyzXYZ0123456789ab".into());
        let name = uri(&fleet, NodeId(0xab));
        assert_eq!(name, "lockstep://aB_-xyzXYZ0123456789ab/00000000000000ab");
        assert_eq!(parse(&name), Some((fleet, NodeId(0xab))));
    }

    #[test]
    fn other_uris_are_rejected() {
        for other in ["", "https://a/00000000000000ab", "lockstep://a/ab", "lockstep://a/+0000000000000ab"] {
            assert_eq!(parse(other), None, "{other}");
        }
    }
}
