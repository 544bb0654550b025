//! Tests of the join handshake: what each side proves, and what a side without the secret can learn.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use catalog::NodeId;
use catalog::command::NodeDescription;
use catalog::fleet::Authority;
use peers::dial::{Dial, DialFuture, TcpDial, TcpListen};
use peers::join::{AdmitFuture, Admitted, Channel, JoinError, JoinGate, JoinRequest, Joiner, join};
use peers::pki::authority;
use peers::pki::identity::{Identity, NodeKey};
use peers::tls::TlsMaterial;
use peers::{Call, CallError, HandshakeError, Security, Service, Tls, Token, Transport, transport};
use runtime::stream::BoxedStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::tls::{AcceptAnyServer, der, identity, new_authority, now_ms, secured, tls};
use crate::support::{A, B, Member, MemberSpec, Net, SECOND, book, echo, fleet};

/// A gate that admits every node that knows a secret, except `REJECTED_NODE`.
struct TestGate {
    authority: Option<Arc<Authority>>,
    secrets: BTreeMap<Arc<str>, Arc<[u8]>>,
    requests: Mutex<Vec<JoinRequest>>,
}

const REJECTED_NODE: NodeId = NodeId(0xbad);

impl TestGate {
    fn new(authority: Option<&Arc<Authority>>, tokens: &[&Token]) -> Arc<Self> {
        let secrets = tokens.iter().map(|token| (token.id.clone(), token.secret.clone())).collect();
        Arc::new(Self { authority: authority.cloned(), secrets, requests: Mutex::default() })
    }

    fn requests(&self) -> Vec<JoinRequest> {
        self.requests.lock().expect("not poisoned").clone()
    }
}

impl JoinGate for TestGate {
    fn secret(&self, token: &str) -> Option<Arc<[u8]>> {
        self.secrets.get(token).cloned()
    }

    fn admit(&self, request: JoinRequest) -> AdmitFuture {
        self.requests.lock().expect("not poisoned").push(request.clone());
        let response = if request.node == REJECTED_NODE {
            Err(HandshakeError::Other("a node named 'bad' is a member already".into()))
        } else {
            let signed = |authority: &Arc<Authority>| {
                let signing = std::slice::from_ref(&**authority);
                authority::sign(signing, &fleet(), request.node, &request.public_key, now_ms())
                    .expect("signed")
            };
            Ok(Admitted {
                fleet: fleet(),
                certificate: self.authority.as_ref().map(signed),
                authorities: self.authority.iter().map(|authority| authority.certificate.clone()).collect(),
                members: vec![(A, "a:1".into())],
            })
        };
        Box::pin(async move { response })
    }
}

fn token() -> Token {
    Token::from_random_bytes([1; 8], [2; 32])
}

fn key() -> Arc<NodeKey> {
    let directory = tempfile::tempdir().expect("a directory");
    Arc::new(NodeKey::open_or_create(directory.path()).expect("a key"))
}

fn joiner(node: NodeId) -> Joiner {
    let description = NodeDescription {
        name: "new".into(),
        address: Some("b:1".into()),
        level: 2,
        version: "0.1.0".into(),
    };
    Joiner { node, description, key: Some(key()), channel: Channel::Tls }
}

fn member(net: &Net, authority: &Arc<Authority>, gate: &Arc<TestGate>) -> Member {
    let mut a = MemberSpec::new(net, A, "a:1");
    a.security = secured(authority, &fleet(), A);
    a.gate = Some(gate.clone());
    a.start()
}

async fn try_join(net: &Net, token: &Token, node: NodeId) -> Result<Admitted, JoinError> {
    join(net, &"a:1".into(), token, &joiner(node)).await
}

fn rejection_message(result: Result<Admitted, JoinError>) -> String {
    match result {
        Err(JoinError::Refused { why, .. }) => why,
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn node_with_the_secret_joins_and_uses_its_new_certificate() {
    let (net, authority) = (Net::default(), new_authority(&fleet()));
    let gate = TestGate::new(Some(&authority), &[&token()]);
    let a = member(&net, &authority, &gate);
    let who = joiner(B);
    let admitted = join(&net, &"a:1".into(), &token(), &who).await.expect("admitted");
    let requests = gate.requests().pop().expect("asked");
    assert_eq!((requests.node, requests.description, requests.token), (B, who.description, Some(token().id)));
    assert_eq!((&admitted.fleet, &admitted.members), (&fleet(), &vec![(A, "a:1".into())]));

    let key = Arc::into_inner(who.key.expect("a key")).expect("the only one");
    let certificate = der(&admitted.certificate.expect("signed"));
    let authorities = admitted.authorities.iter().map(|authority| der(authority)).collect();
    let identity = Identity::new(key, certificate, authorities).expect("an identity");
    assert_eq!((identity.node, &identity.fleet), (B, &fleet()));
    let mut b = MemberSpec::new(&net, B, "b:1");
    b.security = Security::Tls(Tls::new(TlsMaterial::from_identity(&identity)).expect("usable"));
    let b = b.start();
    assert_eq!(b.call(A, "x").await.expect("answered"), "x");
    assert_eq!(a.call(B, "x").await.expect("answered"), "x");
}

#[tokio::test(start_paused = true)]
async fn shared_secret_also_admits_a_node() {
    let (net, authority) = (Net::default(), new_authority(&fleet()));
    let shared = Token::shared(b"correct horse battery staple\n").expect("long enough");
    let gate = TestGate::new(Some(&authority), &[&shared]);
    let _a = member(&net, &authority, &gate);
    try_join(&net, &shared, B).await.expect("admitted");
    assert_eq!(gate.requests()[0].token, None);
    let other = Token::shared(b"incorrect horse battery").expect("long enough");
    assert_eq!(
        rejection_message(try_join(&net, &other, B).await),
        "the join secret does not match the shared secret of this fleet's nodes"
    );
}

#[tokio::test(start_paused = true)]
async fn wrong_token_is_rejected_with_a_message_before_admission() {
    let (net, authority) = (Net::default(), new_authority(&fleet()));
    let gate = TestGate::new(Some(&authority), &[&token()]);
    let _a = member(&net, &authority, &gate);
    let wrong_secret = Token::from_random_bytes([1; 8], [3; 32]);
    assert_eq!(
        rejection_message(try_join(&net, &wrong_secret, B).await),
        "the join token's secret is wrong: check that the whole token was copied"
    );
    assert_eq!(
        rejection_message(try_join(&net, &Token::from_random_bytes([9; 8], [2; 32]), B).await),
        "the join token is unknown, was already used, or has expired; create a new one with 'lockstep node \
         token'"
    );
    let shared = Token::shared(b"correct horse battery").expect("long enough");
    assert!(rejection_message(try_join(&net, &shared, B).await).contains("--join-token-file"));
    assert_eq!(gate.requests(), []);
}

#[tokio::test(start_paused = true)]
async fn after_some_wrong_tokens_the_right_one_waits_too() {
    let (net, authority) = (Net::default(), new_authority(&fleet()));
    let gate = TestGate::new(Some(&authority), &[&token()]);
    let _a = member(&net, &authority, &gate);
    for _ in 0..10 {
        try_join(&net, &Token::from_random_bytes([1; 8], [3; 32]), B).await.expect_err("wrong");
    }
    let why = "too many invalid join tokens were sent from this address; try again in 10 s".into();
    assert_eq!(try_join(&net, &token(), B).await, Err(JoinError::RetryLater { address: "a:1".into(), why }));
    assert_eq!(gate.requests(), []);
    let elsewhere = Net { from: "10.0.0.2:40000", ..net };
    try_join(&elsewhere, &token(), B).await.expect("nobody else waits");
}

#[tokio::test(start_paused = true)]
async fn admission_error_reaches_the_joiner() {
    let (net, authority) = (Net::default(), new_authority(&fleet()));
    let gate = TestGate::new(Some(&authority), &[&token()]);
    let _a = member(&net, &authority, &gate);
    assert_eq!(
        rejection_message(try_join(&net, &token(), REJECTED_NODE).await),
        "a node named 'bad' is a member already"
    );
}

#[tokio::test(start_paused = true)]
async fn node_that_accepts_no_joins_reports_that() {
    let (net, authority) = (Net::default(), new_authority(&fleet()));
    let mut a = MemberSpec::new(&net, A, "a:1");
    a.security = secured(&authority, &fleet(), A);
    let _a = a.start();
    assert_eq!(
        rejection_message(try_join(&net, &token(), B).await),
        "the called node does not accept join requests"
    );
}

#[tokio::test(start_paused = true)]
async fn member_without_the_secret_learns_nothing() {
    let net = Net::default();
    // The impostor knows the token's name and admits any node, but it cannot prove that it has the secret.
    let mut listener = net.listener("a:1");
    let impostor = tokio::spawn(async move {
        let mut stream = impostor_tls(listener.next().await).await;
        let hello = read_frame(&mut stream).await;
        // The impostor returns the joiner's own proof as the member's proof.
        let proof = &hello[hello.len() - 32..];
        stream.write_all(&frame(10, proof)).await.expect("sent");
        stream.flush().await.expect("sent");
        let mut rest = Vec::new();
        let _ = stream.read_to_end(&mut rest).await;
        rest
    });
    let error = try_join(&net, &token(), B).await.expect_err("unproven");
    assert_eq!(error, JoinError::Unproven { address: "a:1".into() });
    assert_eq!(impostor.await.expect("no panic"), [], "nothing came after");
}

async fn read_frame(stream: &mut (impl tokio::io::AsyncRead + Unpin)) -> Vec<u8> {
    let length = stream.read_u32().await.expect("a length");
    let mut frame = vec![0; length as usize];
    stream.read_exact(&mut frame).await.expect("a frame");
    frame
}

fn frame(kind: u8, body: &[u8]) -> Vec<u8> {
    let mut bytes = u32::try_from(14 + body.len()).expect("small").to_be_bytes().to_vec();
    bytes.extend([kind, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    bytes.extend(body);
    bytes
}

async fn impostor_tls(stream: BoxedStream) -> tokio_rustls::server::TlsStream<BoxedStream> {
    let key = rcgen::KeyPair::generate().expect("a key");
    let params = rcgen::CertificateParams::new(vec!["a".into()]).expect("a name");
    let certificate = params.self_signed(&key).expect("a certificate");
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(key.serialize_der()).into();
    let provider = peers::tls::provider();
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key)
        .expect("usable");
    tokio_rustls::TlsAcceptor::from(Arc::new(config)).accept(stream).await.expect("TLS")
}

#[tokio::test(start_paused = true)]
async fn man_in_the_middle_cannot_relay_a_join() {
    let (net, authority) = (Net::default(), new_authority(&fleet()));
    let gate = TestGate::new(Some(&authority), &[&token()]);
    let _a = member(&net, &authority, &gate);
    // A man in the middle terminates two TLS sessions and forwards every byte between them.
    let mut between = net.listener("between:1");
    let onwards = net.clone();
    tokio::spawn(async move {
        let mut near = impostor_tls(between.next().await).await;
        let provider = peers::tls::provider();
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AcceptAnyServer))
            .with_no_client_auth();
        let far = onwards.open("a:1").expect("open");
        let name = "a".try_into().expect("a name");
        let far = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, far).await;
        let _ = tokio::io::copy_bidirectional(&mut near, &mut far.expect("TLS")).await;
    });
    let result = join(&net, &"between:1".into(), &token(), &joiner(B)).await;
    assert_eq!(
        rejection_message(result),
        "the join token's secret is wrong: check that the whole token was copied"
    );
    assert_eq!(gate.requests(), []);
    try_join(&net, &token(), B).await.expect("the same without anyone between");
}

#[tokio::test(start_paused = true)]
async fn join_to_an_address_that_is_not_a_node_times_out() {
    let net = Net::default();
    let error = try_join(&net, &token(), B).await.expect_err("nobody");
    assert_eq!(error.to_string(), "cannot reach a node at a:1: connection refused");
    let mut silent = net.listener("a:1");
    let token = token();
    let (error, _held) = tokio::join!(try_join(&net, &token, B), silent.next());
    assert_eq!(error.expect_err("silent").to_string(), "cannot reach a node at a:1: no response within 20s");
    let mut other = net.listener("a:1");
    let speaks = async { other.next().await.write_all(b"HTTP/1.1 400\r\n\r\n").await };
    let (error, _) = tokio::join!(try_join(&net, &token, B), speaks);
    assert!(error.expect_err("another protocol").to_string().contains("is not TLS"));
}

#[tokio::test(start_paused = true)]
async fn in_a_simulation_joining_needs_the_secret_and_no_certificates() {
    let net = Net::default();
    let gate = TestGate::new(None, &[&token()]);
    let mut a = MemberSpec::new(&net, A, "a:1");
    a.gate = Some(gate.clone());
    let _a = a.start();
    let plain = Joiner { key: None, channel: Channel::UnprotectedForSimulation, ..joiner(B) };
    let admitted = join(&net, &"a:1".into(), &token(), &plain).await.expect("admitted");
    assert_eq!((admitted.certificate, admitted.authorities.len()), (None, 0));
    let wrong = Token::from_random_bytes([1; 8], [3; 32]);
    join(&net, &"a:1".into(), &wrong, &plain).await.expect_err("wrong");
    assert_eq!(gate.requests().len(), 1);
}

/// A dialler that connects to the loopback address that the test has bound.
struct Loopback(String);

impl Dial for Loopback {
    fn dial(&self, _: Arc<str>) -> DialFuture {
        TcpDial.dial(self.0.as_str().into())
    }
}

/// Calls node A with retries, because a busy machine can exceed the connection timeout.
async fn call_with_retry(transport: &Transport, request: bytes::Bytes) -> Result<bytes::Bytes, CallError> {
    let mut response = Err(CallError::Stopping);
    for _ in 0..20 {
        response = transport.call(A, Service::Raft, request.clone(), 10 * SECOND).await;
        if !matches!(response, Err(CallError::Unreachable { .. } | CallError::Deadline { .. })) {
            break;
        }
    }
    response
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn over_real_sockets_a_node_joins_talks_and_learns_that_it_isnt_trusted_any_more() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let dial: Arc<dyn Dial> = Arc::new(Loopback(address));
    let start = |node, security| {
        let (_kept, book) = tokio::sync::watch::channel(Arc::new(book(&[(A, "a:1")])));
        Transport::new(transport::Options {
            node,
            fleet: fleet(),
            address: "".into(),
            level: 2,
            version: "0.1.0".into(),
            security,
            dial: dial.clone(),
            book,
        })
    };
    let (authority, strangers) = (new_authority(&fleet()), new_authority(&fleet()));
    let a = start(A, secured(&authority, &fleet(), A));
    let gate = TestGate::new(Some(&authority), &[&token()]);
    a.listen(Box::new(TcpListen(listener)), echo(), Some(gate.clone()));

    // A rejected node receives the reason, although the connection closes at once.
    let (at, wrong) = ("a:1".into(), Token::from_random_bytes([8; 8], [3; 32]));
    let signing = [(*strangers).clone()];
    for _ in 0..9 {
        let trusting = identity(&signing, &[&authority, &strangers], &fleet(), B, now_ms());
        let stranger = start(B, Security::Tls(tls(&trusting)));
        let error = call_with_retry(&stranger, "x".into()).await.expect_err("a stranger");
        assert!(error.to_string().contains("does not trust the authority"), "{error}");
        rejection_message(join(&*dial, &at, &wrong, &joiner(B)).await);
    }
    join(&*dial, &at, &token(), &joiner(B)).await.expect("admitted");
    let b = start(B, secured(&authority, &fleet(), B));
    let large = bytes::Bytes::from(vec![7; transport::CALL_BYTES_MAX]);
    let response = call_with_retry(&b, large.clone()).await.expect("answered");
    assert_eq!(response, large);
    let calls: Vec<_> =
        (0..30).map(|_| tokio::spawn(b.call(A, Service::Fleet, "x".into(), 10 * SECOND))).collect();
    for call in calls {
        assert_eq!(call.await.expect("no panic").expect("answered"), "x");
    }
}
