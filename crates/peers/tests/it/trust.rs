//! Tests of peer authentication. A wrong fleet, node or certificate is rejected with a message that gives the
//! reason.

use std::path::PathBuf;
use std::sync::Arc;

use catalog::{FleetId, NodeId};
use peers::pki::authority::{self, renewal_is_due};
use peers::pki::identity::Identity;
use peers::tls::TlsMaterial;
use peers::{CallError, HandshakeError, Security, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::tls::{AcceptAnyServer, DAY_MS, der, identity, new_authority, now_ms, secured, tls};
use crate::support::{A, B, Member, MemberSpec, Net, SECOND, book, fleet, pair};

const OTHER: NodeId = NodeId(0xc);

fn start(net: &Net, node: NodeId, address: &'static str, security: Security) -> Member {
    let mut spec = MemberSpec::new(net, node, address);
    spec.security = security;
    spec.start()
}

#[tokio::test(start_paused = true)]
async fn nodes_with_certificates_of_their_fleet_talk_both_ways() {
    let (net, authority) = (Net::default(), new_authority(&fleet()));
    let a = start(&net, A, "a:1", secured(&authority, &fleet(), A));
    let b = start(&net, B, "b:1", secured(&authority, &fleet(), B));
    let large = vec![7; 1 << 20];
    assert_eq!(a.call(B, large.clone()).await.expect("answered"), large);
    assert_eq!(b.call(A, "x").await.expect("answered"), "x");
}

#[tokio::test(start_paused = true)]
async fn another_fleet_is_refused() {
    let net = Net::default();
    let mut b = MemberSpec::new(&net, B, "b:1");
    b.fleet = FleetId("another".into());
    let (a, _b) = (MemberSpec::new(&net, A, "a:1").start(), b.start());
    let message = "fleet: the called node belongs to fleet another, not to fleet aB_-xyzXYZ0123456789ab";
    assert_eq!(a.rejection_message(B).await, message);
    assert_eq!(a.transport.handshake_errors().borrow()[&B].name(), "fleet");
}

#[tokio::test(start_paused = true)]
async fn another_node_at_the_address_is_refused_until_the_right_one_is_there() {
    let net = Net::default();
    let mut a = MemberSpec::new(&net, A, "a:1");
    a.book = book(&[(B, "o:1")]);
    let (a, _other) = (a.start(), MemberSpec::new(&net, OTHER, "o:1").start());
    let message =
        "node: the called node is 000000000000000c, not 000000000000000b, whose address may have changed";
    assert_eq!(a.rejection_message(B).await, message);
    a.book.send_replace(Arc::new(book(&[(B, "b:1")])));
    let _b = MemberSpec::new(&net, B, "b:1").start();
    tokio::time::sleep(6 * SECOND).await;
    a.call(B, "x").await.expect("answered");
    assert!(a.transport.handshake_errors().borrow().is_empty(), "forgotten once they have met");
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_node_is_refused() {
    let net = Net::default();
    let mut copy = MemberSpec::new(&net, B, "copy:1");
    copy.book = book(&[(A, "b:1")]);
    let (_b, copy) = (MemberSpec::new(&net, B, "b:1").start(), copy.start());
    assert_eq!(
        copy.rejection_message(A).await,
        "node: the called node is also node 000000000000000b: either the node called itself, or two nodes \
         use copies of one data directory. Each node needs its own data directory"
    );
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_learns_it_at_its_next_call_and_keeps_no_connection() {
    let net = Net::default();
    let (a, b) = pair(&net);
    a.call(B, "x").await.expect("still a member");
    let mut without = book(&[(B, "b:1")]);
    without.removed.insert(A);
    b.book.send_replace(Arc::new(without));
    let mut refusals = a.transport.handshake_errors();
    a.call(B, "x").await.expect_err("cut off");
    a.call(B, "x").await.expect_err("refused");
    let message = "node 000000000000000a was removed from this fleet; let it join again as a new node, \
                 with an empty data directory";
    assert!(refusals.has_changed().expect("alive"));
    assert_eq!(refusals.borrow_and_update()[&B], HandshakeError::Removed(message.into()));
    let error = a.call(B, "x").await.expect_err("refused");
    assert_eq!(
        error.to_string(),
        format!("the handshake with node 000000000000000b at b:1 failed: {message}")
    );
    assert_eq!(b.call(A, "x").await, Err(CallError::NoAddress(A)), "nor is it called");
}

#[tokio::test(start_paused = true)]
async fn an_authority_of_another_fleet_is_not_trusted() {
    let (net, ours, theirs) = (Net::default(), new_authority(&fleet()), new_authority(&fleet()));
    let a = start(&net, A, "a:1", secured(&ours, &fleet(), A));
    let b = start(&net, B, "b:1", secured(&theirs, &fleet(), B));
    let message = "certificate: the peer's certificate is not signed by an authority that this node trusts: check \
         that the peer belongs to this fleet";
    assert_eq!(a.rejection_message(B).await, message);
    assert_eq!(b.rejection_message(A).await, message);
}

#[tokio::test(start_paused = true)]
async fn a_caller_whom_the_called_node_doesnt_trust_learns_why() {
    let (net, ours, theirs) = (Net::default(), new_authority(&fleet()), new_authority(&fleet()));
    // The stranger trusts both authorities, but the fleet does not trust the stranger's authority.
    let stranger = identity(&[(*theirs).clone()], &[&ours, &theirs], &fleet(), A, now_ms());
    let a = start(&net, A, "a:1", Security::Tls(tls(&stranger)));
    let _b = start(&net, B, "b:1", secured(&ours, &fleet(), B));
    assert_eq!(
        a.rejection_message(B).await,
        "certificate: the peer does not trust the authority that signed this node's certificate: check \
         that both nodes belong to the same fleet"
    );
}

#[tokio::test(start_paused = true)]
async fn an_expired_certificate_is_refused_by_either_side() {
    let net = Net::default();
    let then = now_ms() - 100 * DAY_MS;
    let authority = Arc::new(authority::create(&fleet(), then).expect("founded"));
    let signing = [(*authority).clone()];
    let expired = |node| Security::Tls(tls(&identity(&signing, &[&authority], &fleet(), node, then)));
    let a = start(&net, A, "a:1", secured(&authority, &fleet(), A));
    let b = start(&net, B, "b:1", expired(B));
    assert_eq!(
        a.rejection_message(B).await,
        "certificate: the peer's certificate has expired: check the clocks of both nodes"
    );
    assert_eq!(
        b.rejection_message(A).await,
        "certificate: the peer reports that this node's certificate has expired or is not valid yet"
    );
}

#[tokio::test(start_paused = true)]
async fn a_connection_ends_with_the_first_of_its_certificates() {
    let soon = 40 * SECOND;
    for expires_soon in [A, B] {
        let (net, authority) = (Net::default(), new_authority(&fleet()));
        let signing = [(*authority).clone()];
        let made_ms = now_ms() - 90 * DAY_MS + 40_000;
        let security = |node| match node == expires_soon {
            true => Security::Tls(tls(&identity(&signing, &[&authority], &fleet(), node, made_ms))),
            false => secured(&authority, &fleet(), node),
        };
        let a = start(&net, A, "a:1", security(A));
        let _b = start(&net, B, "b:1", security(B));
        for _ in 0..2 {
            a.call(B, "x").await.expect("answered");
            tokio::time::sleep(soon / 2 - SECOND).await;
        }
        a.call(B, "x").await.expect("answered");
        assert_eq!(net.dials(), 1, "as long as it is valid");
        tokio::time::sleep(3 * SECOND).await;
        // Only tokio's clock has advanced. By the system clock the certificate is valid, so a new connection succeeds.
        a.call(B, "x").await.expect("answered");
        assert_eq!(net.dials(), 2, "{expires_soon}'s certificate has expired");
    }
}

#[tokio::test(start_paused = true)]
async fn a_certificate_of_the_future_is_refused_beyond_the_tolerance() {
    let (net, authority) = (Net::default(), new_authority(&fleet()));
    let signing = [(*authority).clone()];
    let at = |ms| Security::Tls(tls(&identity(&signing, &[&authority], &fleet(), B, now_ms() + ms)));
    let a = start(&net, A, "a:1", secured(&authority, &fleet(), A));
    let fast = start(&net, B, "b:1", at(DAY_MS / 24));
    a.call(B, "x").await.expect("a clock that is an hour off is tolerated");
    fast.transport.stop();
    let _faster = start(&net, B, "b:1", at(DAY_MS));
    tokio::time::sleep(SECOND).await;
    assert_eq!(
        a.rejection_message(B).await,
        "certificate: the peer's certificate is not valid yet: check the clocks of both nodes"
    );
}

#[tokio::test(start_paused = true)]
async fn a_certificate_of_another_node_is_refused_by_either_side() {
    let (net, authority) = (Net::default(), new_authority(&fleet()));
    let a = start(&net, A, "a:1", secured(&authority, &fleet(), A));
    let b = start(&net, B, "b:1", secured(&authority, &fleet(), OTHER));
    assert_eq!(
        a.rejection_message(B).await,
        "certificate: the certificate belongs to node 000000000000000c, not to node 000000000000000b"
    );
    assert_eq!(
        b.rejection_message(A).await,
        "certificate: the certificate belongs to node 000000000000000c, not to node 000000000000000b"
    );
}

#[tokio::test(start_paused = true)]
async fn a_certificate_of_another_fleet_by_the_same_authority_is_refused() {
    let (net, authority) = (Net::default(), new_authority(&fleet()));
    let signing = [(*authority).clone()];
    // The certificate is issued under the authority's own fleet name, because its chain would not verify otherwise.
    let wrong = identity(&signing, &[&authority], &fleet(), B, now_ms());
    let own = TlsMaterial { fleet: Some(FleetId("another".into())), ..TlsMaterial::from_identity(&wrong) };
    let a = start(&net, A, "a:1", Security::Tls(Tls::new(own).expect("usable")));
    let _b = start(&net, B, "b:1", secured(&authority, &fleet(), B));
    assert_eq!(
        a.rejection_message(B).await,
        "fleet: the certificate belongs to fleet aB_-xyzXYZ0123456789ab, not to fleet another"
    );
}

#[tokio::test(start_paused = true)]
async fn connection_without_tls_is_rejected() {
    let (net, authority) = (Net::default(), new_authority(&fleet()));
    let a = MemberSpec::new(&net, A, "a:1").start();
    let b = start(&net, B, "b:1", secured(&authority, &fleet(), B));
    assert!(a.rejection_message(B).await.starts_with("garbage"), "{}", a.rejection_message(B).await);
    let error = b.call(A, "x").await.expect_err("no TLS there");
    assert!(error.to_string().contains("is not TLS"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_caller_without_a_certificate_is_refused_and_so_is_an_older_tls() {
    let (net, authority) = (Net::default(), new_authority(&fleet()));
    let _b = start(&net, B, "b:1", secured(&authority, &fleet(), B));
    let mut roots = rustls::RootCertStore::empty();
    roots.add(der(&authority.certificate)).expect("a root");
    let connect = |version: &'static rustls::SupportedProtocolVersion| {
        let provider = peers::tls::provider();
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .expect("a version")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AcceptAnyServer))
            .with_no_client_auth();
        let stream = net.open("b:1").expect("open");
        let name = "b".try_into().expect("a name");
        tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, stream)
    };
    let error = connect(&rustls::version::TLS12).await.expect_err("too old");
    assert!(error.to_string().contains("ProtocolVersion"), "{error}");
    let mut stream = connect(&rustls::version::TLS13).await.expect("connected");
    let mut hello = b"LSTP\0\x01\0\x01".to_vec();
    hello.extend([0, 22]);
    hello.extend(fleet().0.as_bytes());
    hello.extend(A.0.to_be_bytes());
    hello.extend([0, 0]);
    hello.extend(B.0.to_be_bytes());
    hello.extend([1, 0, 0, 0, 2, 0, 0]);
    let mut frame = u32::try_from(14 + hello.len()).expect("short").to_be_bytes().to_vec();
    frame.extend([1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    frame.extend(hello);
    stream.write_all(&frame).await.expect("sent");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.expect("closed");
    assert!(String::from_utf8_lossy(&response).ends_with("the calling node presented no certificate"));
}

#[tokio::test(start_paused = true)]
async fn fleet_rotates_its_authority_without_a_restart_and_rejects_the_old_one() {
    let (net, old, new) = (Net::default(), new_authority(&fleet()), new_authority(&fleet()));
    let both = [(*old).clone(), (*new).clone()];
    let material = |node, signing: &[_], trusted: &[&_]| {
        TlsMaterial::from_identity(&identity(signing, trusted, &fleet(), node, now_ms()))
    };
    let tls_of = |node| Tls::new(material(node, &both[..1], &[&old])).expect("usable");
    let (tls_a, tls_b) = (tls_of(A), tls_of(B));
    let a = start(&net, A, "a:1", Security::Tls(tls_a.clone()));
    let _b = start(&net, B, "b:1", Security::Tls(tls_b.clone()));
    let calls_pass = async || a.call(B, "x").await.expect("answered");
    calls_pass().await;
    // The nodes trust both authorities, renew their certificates and then trust only the new one. No call may fail.
    for tls in [(A, &tls_a), (B, &tls_b)] {
        tls.1.replace(material(tls.0, &both[..1], &[&old, &new])).expect("usable");
        calls_pass().await;
    }
    for tls in [(A, &tls_a), (B, &tls_b)] {
        tls.1.replace(material(tls.0, &both, &[&old, &new])).expect("usable");
        calls_pass().await;
    }
    assert_eq!(net.dials(), 1, "connections outlive renewal");
    tls_b.replace(material(B, &both, &[&new])).expect("usable");
    tokio::time::sleep(SECOND / 10).await;
    calls_pass().await;
    assert_eq!(net.dials(), 2, "what was connected under the old authority is closed");
    // Someone has the old authority's key.
    a.transport.stop();
    let thief = material(A, &both[..1], &[&old, &new]);
    let thief = start(&net, A, "thief:1", Security::Tls(Tls::new(thief).expect("usable")));
    assert!(
        thief.rejection_message(B).await.starts_with("certificate: the peer does not trust the authority")
    );
}

#[test]
fn renewal_is_due_after_two_thirds_or_with_a_new_authority() {
    let (old, new) = (new_authority(&fleet()), new_authority(&fleet()));
    let both = [(*old).clone(), (*new).clone()];
    let made = now_ms();
    let certificate = identity(&both[..1], &[&old], &fleet(), A, made).certificate;
    assert!(!renewal_is_due(&certificate, &both[..1], made));
    assert!(!renewal_is_due(&certificate, &both[..1], made + 59 * DAY_MS));
    assert!(renewal_is_due(&certificate, &both[..1], made + 61 * DAY_MS));
    assert!(renewal_is_due(&certificate, &both, made), "another one signs now");
    let renewed = identity(&both, &[&old], &fleet(), A, made).certificate;
    assert!(!renewal_is_due(&renewed, &both, made));
    assert!(renewal_is_due(&der(b"none"), &both, made));
}

#[test]
fn how_long_a_certificate_is_valid_is_known() {
    let (authority, at) = (new_authority(&fleet()), now_ms());
    let identity = identity(&[(*authority).clone()], &[&authority], &fleet(), A, at);
    let expires_ms = tls(&identity).expires_ms().expect("known");
    assert_eq!(expires_ms / 1_000, (at + 90 * DAY_MS) / 1_000);
}

#[test]
fn invalid_public_key_is_not_signed() {
    let authority = new_authority(&fleet());
    let signed = authority::sign(&[(*authority).clone()], &fleet(), A, b"no key", now_ms());
    assert_eq!(signed, Err(authority::CertificateError::PublicKey));
    let signed = authority::sign(&[], &fleet(), A, &[4; 65], now_ms());
    assert_eq!(signed, Err(authority::CertificateError::NoAuthority));
}

/// An operator's own CA, which issues certificates for host names.
struct OperatorCa {
    authority: rcgen::CertifiedIssuer<'static, rcgen::KeyPair>,
    directory: tempfile::TempDir,
}

impl OperatorCa {
    fn new() -> Self {
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let key = rcgen::KeyPair::generate().expect("a key");
        let authority = rcgen::CertifiedIssuer::self_signed(params, key).expect("an authority");
        Self { authority, directory: tempfile::tempdir().expect("a directory") }
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.directory.path().join(name);
        std::fs::write(&path, text).expect("written");
        path
    }

    fn files(&self, host: &str) -> [PathBuf; 3] {
        let params = rcgen::CertificateParams::new(vec![host.into()]).expect("a name");
        let key = rcgen::KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.authority).expect("signed");
        [
            self.write(&format!("{host}.crt"), &certificate.pem()),
            self.write(&format!("{host}.key"), &key.serialize_pem()),
            self.write("ca.crt", &self.authority.pem()),
        ]
    }

    fn tls(&self, host: &str) -> Security {
        let [certificate, key, authorities] = self.files(host);
        let material = TlsMaterial::from_pem_files(&certificate, &key, &authorities, |path| {
            std::fs::read_to_string(path)
        })
        .expect("readable");
        Security::Tls(Tls::new(material).expect("usable"))
    }
}

#[tokio::test(start_paused = true)]
async fn certificates_of_the_operators_own_authority_let_their_holders_talk_and_no_one_else() {
    let (net, operator) = (Net::default(), OperatorCa::new());
    let a = start(&net, A, "a:1", operator.tls("a.example"));
    let _b = start(&net, B, "b:1", operator.tls("b.example"));
    a.call(B, "x").await.expect("answered");
    a.transport.stop();
    let a = start(&net, A, "a:2", OperatorCa::new().tls("a.example"));
    assert!(a.rejection_message(B).await.starts_with("certificate: "), "{}", a.rejection_message(B).await);
}

#[test]
fn unusable_certificate_files_are_named_in_the_error() {
    let operator = OperatorCa::new();
    let [certificate, key, authorities] = operator.files("a.example");
    let wrong = |certificate: &PathBuf, key: &PathBuf, authorities: &PathBuf| {
        let material =
            TlsMaterial::from_pem_files(certificate, key, authorities, |path| std::fs::read_to_string(path));
        material.and_then(Tls::new).err().expect("unusable").to_string()
    };
    let missing = operator.directory.path().join("missing.crt");
    assert!(wrong(&missing, &key, &authorities).contains("missing.crt cannot be used: "));
    assert!(
        wrong(&key, &key, &authorities)
            .contains("a.example.key cannot be used: the file contains no PEM certificate")
    );
    assert!(wrong(&certificate, &certificate, &authorities).contains("a.example.crt cannot be used: "));
    let [_, other_key, _] = operator.files("b.example");
    assert!(
        wrong(&certificate, &other_key, &authorities).starts_with("this node's certificate cannot be used")
    );
    let secret = std::fs::read_to_string(&key).expect("a key");
    let secret = secret.lines().nth(1).expect("a line");
    assert!(!wrong(&certificate, &other_key, &authorities).contains(secret));
}

#[test]
fn identity_never_prints_its_key() {
    let authority = new_authority(&fleet());
    let identity: Identity = identity(&[(*authority).clone()], &[&authority], &fleet(), A, now_ms());
    let shown = format!("{:?}", TlsMaterial::from_identity(&identity));
    assert!(shown.contains("secret key elided"), "{shown}");
}
