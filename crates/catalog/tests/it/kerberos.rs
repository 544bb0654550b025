//! Tests that a mixed fleet stores no Kerberos login.

use crate::support::founded;

#[test]
fn gssapi_needs_an_upgraded_fleet() {
    let configs = [("sasl.mechanism".into(), "gssapi".into())].into();
    assert_eq!([18, 19].map(|level| founded(level, &[]).may_store(&configs).is_ok()), [false, true]);
}
