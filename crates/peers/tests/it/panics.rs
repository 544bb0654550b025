//! Tests of panics in the transport's tasks, injected through the listener and the dialler.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use peers::dial::{AcceptFuture, Dial, DialFuture, Listen};
use peers::{Call, CallError, Security, Service, Transport, transport};

use crate::support::{A, B, MemberSpec, Net, SECOND, book, echo, fleet};

struct PanickingListener;

impl Listen for PanickingListener {
    fn accept(&mut self) -> AcceptFuture<'_> {
        panic!("injected")
    }
}

struct PanicsOnce(Net, AtomicBool);

impl Dial for PanicsOnce {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        assert!(self.1.swap(true, Ordering::Relaxed), "injected");
        self.0.dial(address)
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_the_listener_is_a_critical_failure() {
    let member = MemberSpec::new(&Net::default(), A, "a:1").start();
    member.transport.listen(Box::new(PanickingListener), echo(), None);
    tokio::time::sleep(SECOND).await;
    let failure = member.transport.critical_tasks().failure().expect("a failure");
    assert!(failure.contains("PeerListener panicked: injected"), "{failure}");
}

#[tokio::test(start_paused = true)]
async fn a_member_is_dialled_again_after_a_panic_of_the_connection() {
    let net = Net::default();
    let _b = MemberSpec::new(&net, B, "b:1").start();
    let (_book, book) = tokio::sync::watch::channel(Arc::new(book(&[(A, "a:1"), (B, "b:1")])));
    let a = Transport::new(transport::Options {
        node: A,
        fleet: fleet(),
        address: "a:1".into(),
        level: 2,
        version: "0.1.0".into(),
        security: Security::UnprotectedForSimulation,
        dial: Arc::new(PanicsOnce(net, AtomicBool::new(false))),
        book,
    });
    let first = a.call(B, Service::Raft, "one".into(), SECOND).await;
    tokio::time::sleep(SECOND).await;
    assert!(a.call(B, Service::Raft, "two".into(), SECOND).await.is_ok());
    assert!(
        matches!(&first, Err(CallError::Unreachable { why, .. }) if why.contains("injected")),
        "{first:?}"
    );
}
