//! Tests OAUTHBEARER against a real token server and Kafka's own token validator. The brokers end every session
//! after a few seconds.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tests::kafka::oauth::{AUDIENCE, OAuthKafka, TokenServer};
use tests::kafka::secured::Authority;
use tests::load::create_topic;
use tests::load::transactions::{TransactionalLoad, TransactionsConfig, wait_ended};
use tests::lockstep::mirror::{mirrored, wait_caught_up};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::login_examples::write_login_example;
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, Side};
use tests::verify::wire::RawReader;

const TOPIC: &str = "ledger";
const LINK: &str = "east-west";
const PARTITIONS: i32 = 4;
const SECRET: &str = "dummy-client-secret";
const RSA_KEY: &str = include_str!("../../../../crates/kafka/src/auth/google/dummy-key.pem");
const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer";

const SESSION: Duration = Duration::from_secs(5);
/// The load lasts for this long, so each connection outlives five sessions.
const LOAD_TIME: Duration = Duration::from_secs(25);
/// A fetcher and an appender each replace their session at least five times.
const REPLACED_MIN: usize = 10;
const ERROR_LIMIT: Duration = Duration::from_secs(15);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(120);

#[test]
fn every_token_source_is_accepted_and_short_sessions_leave_no_request_in_doubt() {
    Scenario::share("oauth", |scenario| {
        let directory = scenario.directory();
        let server = TokenServer::start(directory)?;
        let east = OAuthKafka::start("east", directory, &server, SESSION)?;
        let west = OAuthKafka::start("west", directory, &server, SESSION)?;
        create_topic(&east.cluster.bootstrap(), TOPIC, PARTITIONS, &[])?;
        let mut node = Node::bootstrap("node-1", directory)?;
        node.sigterm()?;
        node.set_variable("LOCKSTEP_LOG", "info,kafka::client::session=debug");
        node.restart()?;

        for keys in token_sources(&server, directory)? {
            register(&node, directory, "east", &east, &keys).with_context(|| keys.clone())?;
            node.cli(&["cluster", "delete", "east"])?;
        }
        keeps_the_query_secret(&node, directory, &east, &server)?;
        register_documented_examples(&node, directory, &east, &server)?;
        scenario.note("every token source was accepted");

        // `verify` needs references, because a stored secret never leaves a node.
        let secret = format!("file:{}", write(directory, "secret", SECRET)?);
        let by_secret = client_credentials(&server.endpoint(), &secret, AUDIENCE);
        register(
            &node,
            directory,
            "east",
            &east,
            &format!("{by_secret}sasl.oauthbearer.extensions=pool=p1\n"),
        )?;
        register(&node, directory, "west", &west, &token_file(&server, directory)?)?;
        node.cli(&["link", "create", LINK, "--source", "east", "--destination", "west"])?;
        node.cli(&["mirror", "create", TOPIC, "--link", LINK])?;

        let load = TransactionalLoad::start(&TransactionsConfig {
            bootstrap: east.cluster.bootstrap(),
            topic: TOPIC.to_owned(),
            partitions: PARTITIONS,
            producers: 3,
            transactions_per_second: 30,
            seed: scenario.seed(),
        })?;
        let mut reader = RawReader::new(&west.cluster.bootstrap())?;
        let has_data = || mirrored(&mut reader, TOPIC).ok().filter(|count| *count > 0);
        poll_until(CATCH_UP_LIMIT, Duration::from_millis(200), has_data).context("nothing was mirrored")?;
        let (log_start, started, before) =
            (node.log_text()?.len(), Instant::now(), mirrored(&mut reader, TOPIC)?);
        refuse_bad_endpoints(&node, directory, &east, &server)?;
        ensure!(mirrored(&mut reader, TOPIC)? > before, "the link stood still beside a bad endpoint");
        std::thread::sleep(LOAD_TIME.saturating_sub(started.elapsed()));
        let written = load.stop()?;
        wait_ended(&east.cluster.bootstrap(), TOPIC)?;
        wait_caught_up(&mut node, &east.cluster, &west.cluster, (LINK, TOPIC), CATCH_UP_LIMIT)?;

        let log = node.log_text()?;
        let count = |text: &str| log[log_start..].matches(text).count();
        let (replaced, in_doubt) = (count("replaced the SASL session"), count("(requests in doubt)"));
        scenario.note(&format!("{replaced} sessions were replaced, and {in_doubt} runs ended in doubt"));
        ensure!(replaced >= REPLACED_MIN && in_doubt == 0, "{}", &log[log_start..]);
        ensure!(count("an earlier request may still arrive") == 0, "{}", &log[log_start..]);
        ensure!(!log.contains(SECRET) && !log.contains("eyJ"), "the log contains a secret or a token");

        let side = |name, kafka: &OAuthKafka| Side {
            name,
            bootstrap: kafka.cluster.bootstrap(),
            topic: TOPIC.into(),
        };
        let found = compare::records(&side("source", &east), &side("destination", &west))?;
        ensure!(found.records == written.committed_records && found.records > 0, "{found:?}, {written:?}");
        node.cli(&["verify", "--link", LINK]).map(drop)
    });
}

fn write(directory: &Path, name: &str, content: &str) -> Result<String> {
    let path = directory.join(name);
    fs::write(&path, content).with_context(|| format!("write {}", path.display()))?;
    Ok(path.display().to_string())
}

fn register(node: &Node, directory: &Path, name: &str, kafka: &OAuthKafka, keys: &str) -> Result<()> {
    let path = write(directory, &format!("{name}.properties"), &(kafka.properties() + keys))?;
    node.cli(&["cluster", "create", name, "--config", &path]).map(drop)
}

fn keeps_the_query_secret(
    node: &Node,
    directory: &Path,
    east: &OAuthKafka,
    server: &TokenServer,
) -> Result<()> {
    let url = format!("{}?code={SECRET}", server.endpoint());
    register(node, directory, "east", east, &client_credentials(&url, SECRET, AUDIENCE))?;
    // The update logs in with the stored URL.
    node.cli(&["cluster", "update", "east", "--config", "sasl.oauthbearer.client.id=other"])?;
    let shown = node.cli(&["cluster", "describe", "east"])? + &node.cli(&["export"])?;
    ensure!(shown.contains("token.endpoint.url") && !shown.contains(SECRET), "{shown}");
    node.cli(&["cluster", "delete", "east"]).map(drop)
}

/// Returns librdkafka's keys for the client credentials grant.
fn client_credentials(endpoint: &str, secret: &str, scope: &str) -> String {
    format!(
        "sasl.oauthbearer.method=oidc\n\
         sasl.oauthbearer.token.endpoint.url={endpoint}\n\
         sasl.oauthbearer.client.id=lockstep\n\
         sasl.oauthbearer.client.secret={secret}\n\
         sasl.oauthbearer.scope={scope}\n"
    )
}

fn token_file(server: &TokenServer, directory: &Path) -> Result<String> {
    Ok(format!(
        "sasl.oauthbearer.token.endpoint.url=file://{}\n",
        write(directory, "token", &server.token()?)?
    ))
}

fn token_sources(server: &TokenServer, directory: &Path) -> Result<Vec<String>> {
    let endpoint = server.endpoint();
    let url = format!("sasl.oauthbearer.token.endpoint.url={endpoint}\n");
    let scoped = format!("{url}sasl.oauthbearer.scope={AUDIENCE}\n");
    let jaas = format!("sasl.jaas.config={PACKAGE}.OAuthBearerLoginModule required");
    let id = "sasl.oauthbearer.client.credentials.client.id=lockstep\n";
    let bearer = format!("sasl.oauthbearer.jwt.retriever.class={PACKAGE}.JwtBearerJwtRetriever\n");
    let signed = |algorithm: &str, key: &str| -> Result<String> {
        Ok(format!(
            "sasl.oauthbearer.assertion.algorithm={algorithm}\n\
             sasl.oauthbearer.assertion.private.key.file={}\n\
             sasl.oauthbearer.assertion.claim.iss=lockstep\n\
             sasl.oauthbearer.assertion.claim.sub=lockstep\n\
             sasl.oauthbearer.assertion.claim.aud={endpoint}\n",
            write(directory, algorithm, key)?
        ))
    };
    let (rsa, ec) =
        (signed("RS256", RSA_KEY)?, signed("ES256", &Authority::new("CA")?.issue("key", &[])?.key)?);
    let assertion = write(directory, "assertion", &server.token()?)?;
    Ok(vec![
        client_credentials(&endpoint, SECRET, AUDIENCE),
        format!("{scoped}{id}sasl.oauthbearer.client.credentials.client.secret={SECRET}\n"),
        format!(
            "{url}sasl.login.callback.handler.class={PACKAGE}.secured.OAuthBearerLoginCallbackHandler\n\
             {jaas} clientId='lockstep' clientSecret='{SECRET}' scope='{AUDIENCE}' extension_pool='p1';\n"
        ),
        format!(
            "sasl.login.callback.handler.class=io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler\n\
             {jaas} oauth.token.endpoint.uri='{endpoint}' oauth.client.id='lockstep' \
             oauth.client.secret='{SECRET}' oauth.scope='{AUDIENCE}';\n"
        ),
        format!("{scoped}{bearer}{rsa}"),
        format!("{scoped}{bearer}sasl.oauthbearer.assertion.file={assertion}\n"),
        format!("{scoped}{id}{rsa}"),
        format!("{scoped}{id}{ec}"),
        token_file(server, directory)?,
    ])
}

fn register_documented_examples(
    node: &Node,
    directory: &Path,
    kafka: &OAuthKafka,
    server: &TokenServer,
) -> Result<()> {
    let token = server.token()?;
    write(directory, "client-secret", SECRET)?;
    write(directory, "client-key.pem", RSA_KEY)?;
    write(directory, "user.properties", "password=dummy-password\n")?;
    write(directory, "refresh-token", "dummy-refresh-token")?;
    write(directory, "token", &token)?;
    // A refresh token of the token server would need an interactive login, so a stub responds to that grant.
    let stub = respond_once(format!("HTTP/1.1 200 OK\r\n\r\n{{\"access_token\":\"{token}\"}}"))?;
    for (name, endpoint) in [
        ("login-client-secret", server.endpoint()),
        ("login-client-assertion", server.endpoint()),
        ("login-jwt-bearer", server.endpoint()),
        ("login-password-grant", server.endpoint()),
        ("login-refresh-token", stub),
        ("login-token-file", server.endpoint()),
    ] {
        let replacements =
            [("https://login.example.com/token", endpoint.as_str()), ("SASL_SSL", "SASL_PLAINTEXT")];
        let file = write_login_example(name, &kafka.address(), directory, &replacements)?;
        node.cli(&["cluster", "create", name, "--config", &file])?;
        node.cli(&["cluster", "delete", name, "--yes"])?;
    }
    Ok(())
}

fn refuse_bad_endpoints(
    node: &Node,
    directory: &Path,
    kafka: &OAuthKafka,
    server: &TokenServer,
) -> Result<()> {
    // The kernel accepts connections for this listener, and nothing ever responds.
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let moved = format!("HTTP/1.1 302 Found\r\nLocation: {}\r\nContent-Length: 0\r\n\r\n", server.endpoint());
    for (endpoint, scope, expected) in [
        (format!("http://{}/token", silent.local_addr()?), AUDIENCE, "did not respond within"),
        (respond_once(moved)?, AUDIENCE, "responded with a redirect"),
        (respond_once(format!("HTTP/1.1 200 OK\r\n\r\n{SECRET}"))?, AUDIENCE, "not JSON"),
        (server.endpoint(), "another-audience", "the broker refused the token"),
    ] {
        let started = Instant::now();
        let refused =
            register(node, directory, "north", kafka, &client_credentials(&endpoint, SECRET, scope));
        let error = format!("{:#}", refused.err().with_context(|| format!("no error '{expected}'"))?);
        ensure!(error.contains(expected) && !error.contains(SECRET), "{error}");
        ensure!(started.elapsed() < ERROR_LIMIT, "'{expected}' took {:?}", started.elapsed());
    }
    Ok(())
}

/// Returns the URL of an endpoint that sends `response` to its first client.
fn respond_once(response: String) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}/token", listener.local_addr()?);
    std::thread::spawn(move || -> std::io::Result<()> {
        let (mut stream, _) = listener.accept()?;
        stream.read_exact(&mut [0])?;
        stream.write_all(response.as_bytes())?;
        stream.shutdown(std::net::Shutdown::Write)?;
        stream.read_to_end(&mut Vec::new()).map(drop)
    });
    Ok(url)
}
