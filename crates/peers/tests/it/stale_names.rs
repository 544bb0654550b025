//! Tests with a member whose name still leads to its previous IP address.

use catalog::NodeId;
use catalog::fleet::Authority;
use peers::CallError;

use crate::support::tls::{new_authority, secured};
use crate::support::{A, B, Member, MemberSpec, Net, SECOND, echo, fleet};

/// The IP address from which every test connection comes, with the advertised port.
const OBSERVED: &str = "10.0.0.1:1";

fn start(net: &Net, authority: &Authority, node: NodeId, address: &'static str) -> Member {
    MemberSpec { security: secured(authority, &fleet(), node), ..MemberSpec::new(net, node, address) }.start()
}

#[tokio::test(start_paused = true)]
async fn a_member_is_reached_at_the_address_from_which_it_has_connected() {
    for is_silent in [true, false] {
        let net = Net::default();
        let authority = new_authority(&fleet());
        let a = start(&net, &authority, A, "a:1");
        let b = start(&net, &authority, B, "b:1");
        b.transport.listen(Box::new(net.listener(OBSERVED)), echo(), None);
        // The previous address never responds, or it refuses connections.
        let _previous = is_silent.then_some(net.listener("b:1"));
        for _ in 0..20 {
            tokio::time::sleep(SECOND).await;
            a.call(B, "early").await.expect_err("the name is stale");
        }
        b.call(A, "back").await.expect("a response");
        // An attempt that began earlier must end first.
        tokio::time::sleep(2 * SECOND).await;
        assert_eq!(a.call(B, "late").await.expect("a response"), "late");
    }
}

#[tokio::test(start_paused = true)]
async fn another_node_at_the_observed_address_gets_no_call() {
    let net = Net::default();
    let authority = new_authority(&fleet());
    let a = start(&net, &authority, A, "a:1");
    let b = start(&net, &authority, B, "b:1");
    let _other = start(&net, &authority, NodeId(0xc), OBSERVED);
    b.call(A, "hello").await.expect("a response");
    drop(net.listener("b:1"));
    let error = a.call(B, "hello").await.expect_err("only another node listens");
    assert!(matches!(&error, CallError::Unreachable { address, .. } if address == "b:1"), "{error}");
}
