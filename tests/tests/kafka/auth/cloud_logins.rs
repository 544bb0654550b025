//! Tests the logins of hosted services against a real broker. Its plug-ins check AWS signatures with AWS's
//! own signer. All keys are dummies, and the node's allow-list confines its requests to one server on
//! loopback.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, Sender};

use anyhow::{Context, Result, bail, ensure};
use tests::kafka::cluster::KafkaConfig;
use tests::kafka::hosted_logins::with_hosted_logins;
use tests::kafka::secured::{SecuredKafka, jaas};
use tests::lockstep::node::{Node, find_binary};
use tests::support::login_examples::write_login_example;
use tests::support::scenario::Scenario;

const SECRET: &str = "dummy/secret+key";
const CONNECTION_STRING: &str =
    "Endpoint=sb://demo.example/;SharedAccessKeyName=mirror;SharedAccessKey=dummy+key/0=";

const IAM: &str = "sasl.mechanism=AWS_MSK_IAM\n\
    sasl.client.callback.handler.class=software.amazon.msk.auth.iam.IAMClientCallbackHandler\n\
    sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required;\n";
const IAM_BEARER: &str = "sasl.mechanism=OAUTHBEARER\n\
    sasl.login.callback.handler.class=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler\n\
    sasl.client.callback.handler.class=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler\n\
    sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;\n";
const GOOGLE: &str = "sasl.mechanism=OAUTHBEARER\n\
    sasl.login.callback.handler.class=com.google.cloud.hosted.kafka.auth.GcpLoginCallbackHandler\n\
    sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;\n";

#[test]
fn signs_in_with_the_logins_of_aws_google_and_event_hubs() {
    Scenario::share("cloud-logins", |scenario| {
        let directory = scenario.directory();
        let users =
            jaas("plain.PlainLoginModule", &format!("user_$ConnectionString=\"{CONNECTION_STRING}\""));
        let config = with_hosted_logins(KafkaConfig::single("hosted", directory), "BOTH")?;
        let kafka =
            SecuredKafka::start_as(config.property("listener.name.both.plain.sasl.jaas.config", &users))?;
        let secrets = directory.join("secrets");
        fs::create_dir_all(&secrets)?;
        fs::write(secrets.join("ca.pem"), kafka.authority.pem())?;
        let (url, requests) = start_endpoints()?;
        let node = start_node(directory, &secrets, &url)?;
        let logins = Logins { node: &node, secrets: &secrets, port: kafka.port("BOTH"), requests };
        check_aws_keys(&logins)?;
        check_aws_sources(&logins)?;
        check_google(&logins, &url)?;
        check_event_hubs(&logins)?;
        check_documented_examples(&logins, &url)?;
        check_expired_aws_key(&logins)?;
        let log = node.log_text()?;
        for secret in [SECRET, "dummy/session", "ya29.dummy", "dummy+key/0"] {
            ensure!(!log.contains(secret), "the log contains {secret}");
        }
        Ok(())
    });
}

fn access_key(id: &str, secret: &str) -> String {
    format!("sasl.aws.access.key.id={id}\nsasl.aws.secret.access.key={secret}\n")
}

fn check_aws_keys(logins: &Logins<'_>) -> Result<()> {
    let key = access_key("AKIDDUMMY", SECRET);
    for mechanism in [IAM, IAM_BEARER] {
        logins.accepted(&format!("{mechanism}{key}"), &[])?;
        logins
            .refused(&format!("{mechanism}{}", access_key("AKIDDUMMY", "wrong-secret")), "authentication")?;
        logins.refused(&format!("{mechanism}{key}sasl.aws.region=us-east-2"), "authentication")?;
        logins.refused(&format!("{mechanism}{key}security.protocol=SASL_PLAINTEXT"), "SASL_SSL")?;
    }
    // The broker refuses the first two logins with this key because of its rate limit.
    for _ in 0..3 {
        let Some(error) = logins.register(&format!("{IAM}{}", access_key("AKIDBUSY", SECRET)))? else {
            return Ok(());
        };
        ensure!(error.contains("Too many connects") && !error.contains("authentication with"), "{error}");
    }
    bail!("the login still fails after the rate limit has ended")
}

fn check_aws_sources(logins: &Logins<'_>) -> Result<()> {
    logins.refused(&format!("{IAM}sasl.aws.credentials.source=environment"), "no AWS credentials")?;
    // The node is set up as on EKS. The second mechanism uses the cached key.
    logins.accepted(IAM, &["POST / Action=AssumeRoleWithWebIdentity&"])?;
    logins.accepted(IAM_BEARER, &[])?;
    let role = IAM.replace("required;", "required awsRoleArn=\"arn:aws:iam::1:role/other\";");
    logins
        .accepted(&format!("{role}{}", access_key("AKIDOTHER", "other")), &["POST / Action=AssumeRole&"])?;
    logins.accepted(&format!("{IAM}sasl.aws.credentials.source=container"), &["GET /container "])?;
    let instance = ["PUT /latest/api/token ", "GET /latest/meta-data/", "GET /latest/meta-data/"];
    logins.accepted(&format!("{IAM}sasl.aws.credentials.source=instance-metadata"), &instance)?;
    fs::create_dir_all(logins.secrets.join(".aws"))?;
    let profile = format!("[mirror]\naws_access_key_id = AKIDDUMMY\naws_secret_access_key = {SECRET}\n");
    fs::write(logins.secrets.join(".aws/credentials"), profile)?;
    logins.accepted(&IAM.replace("required;", "required awsProfileName=\"mirror\";"), &[])
}

/// The key of this role has passed its stated expiry. It is renewed in the background, so this check runs last.
fn check_expired_aws_key(logins: &Logins<'_>) -> Result<()> {
    for mechanism in [IAM, IAM_BEARER] {
        let role = mechanism.replace("required;", "required awsRoleArn=\"arn:aws:iam::1:role/stale\";");
        if let Some(error) = logins.register(&role)? {
            bail!("the login with an expired key failed about an expired key: {error}");
        }
        logins.refused(&format!("{role}sasl.aws.region=us-east-2"), "has expired by this machine's clock")?;
    }
    Ok(())
}

/// Writes the key file of a Google service account, and returns its path.
fn write_account(secrets: &Path, email: &str, url: &str) -> Result<PathBuf> {
    let key = fs::read_to_string(tests::workspace_root().join("crates/kafka/src/auth/google/dummy-key.pem"))?;
    let file = serde_json::json!({
        "type": "service_account",
        "client_email": email,
        "private_key": key,
        "token_uri": format!("{url}/token"),
    });
    let path = secrets.join("account.json");
    fs::write(&path, file.to_string())?;
    Ok(path)
}

fn check_google(logins: &Logins<'_>, url: &str) -> Result<()> {
    logins.refused(GOOGLE, "sasl.google.credentials.source=metadata-server")?;
    let account = |email: &str| -> Result<String> {
        let path = write_account(logins.secrets, email, url)?;
        Ok(format!("{GOOGLE}sasl.google.credentials=file:{}", path.display()))
    };
    logins.accepted(&account("mirror@example.com")?, &["POST /token grant_type=urn"])?;
    let metadata = ["GET /computeMetadata/"; 2];
    logins.accepted(&format!("{GOOGLE}sasl.google.credentials.source=metadata-server"), &metadata)?;
    logins.refused(&account("other@example.com")?, "authentication")?;
    logins.requests.try_iter().for_each(drop);
    Ok(())
}

fn check_event_hubs(logins: &Logins<'_>) -> Result<()> {
    let line = jaas(
        "plain.PlainLoginModule",
        &format!("username=\"$ConnectionString\" password=\"{CONNECTION_STRING}\""),
    );
    logins.accepted(&format!("sasl.mechanism=PLAIN\nsasl.jaas.config={line}"), &[])?;
    let pair =
        format!("sasl.mechanism=PLAIN\nsasl.username=$ConnectionString\nsasl.password={CONNECTION_STRING}");
    logins.accepted(&pair, &[])?;
    logins.refused(pair.trim_end_matches('='), "authentication")
}

fn check_documented_examples(logins: &Logins<'_>, url: &str) -> Result<()> {
    fs::write(logins.secrets.join("aws-secret-key"), SECRET)?;
    fs::write(logins.secrets.join("connection-string"), CONNECTION_STRING)?;
    write_account(logins.secrets, "mirror@example.com", url)?;
    let address = format!("localhost:{}", logins.port);
    let trust = format!("ssl.truststore.location={}", logins.secrets.join("ca.pem").display());
    for name in ["login-msk-iam", "login-msk-oauthbearer", "login-google", "login-event-hubs"] {
        let file = write_login_example(name, &address, logins.secrets, &[("AKIAEXAMPLE", "AKIDDUMMY")])?;
        logins.node.cli(&["cluster", "create", name, "--config", &file, "--config", &trust])?;
        logins.node.cli(&["cluster", "delete", name])?;
    }
    Ok(())
}

/// Starts a node whose AWS and Google settings all lead to `secrets` and `url`.
fn start_node(directory: &Path, secrets: &Path, url: &str) -> Result<Node> {
    fs::write(secrets.join("token"), "web.identity.token")?;
    let secrets = secrets.to_str().context("a path of UTF-8")?;
    let mut node = Node::prepare(find_binary()?, "node-1", directory)?;
    for (name, _) in
        std::env::vars().filter(|(name, _)| name.starts_with("AWS_") || name.starts_with("GOOGLE_"))
    {
        node.set_variable(&name, "");
    }
    node.set_variable("HOME", secrets);
    node.set_variable("AWS_REGION", "eu-west-1");
    node.set_variable("AWS_ROLE_ARN", "arn:aws:iam::1:role/mirror");
    node.set_variable("AWS_WEB_IDENTITY_TOKEN_FILE", &format!("{secrets}/token"));
    node.set_variable("AWS_ENDPOINT_URL_STS", url);
    node.set_variable("AWS_CONTAINER_CREDENTIALS_FULL_URI", &format!("{url}/container"));
    node.set_variable("AWS_EC2_METADATA_SERVICE_ENDPOINT", url);
    node.set_variable("GCE_METADATA_HOST", url.trim_start_matches("http://"));
    let allowed = format!("{secrets},env:AWS_,env:GOOGLE_APPLICATION_CREDENTIALS,env:GCE_METADATA_HOST");
    node.start(&["--bootstrap", "--secrets-allow", &allowed, "--token-endpoints-allow", url])?;
    Ok(node)
}

struct Logins<'a> {
    node: &'a Node,
    secrets: &'a Path,
    port: u16,
    /// The requests that the endpoints have received, each as its method, path and body.
    requests: Receiver<String>,
}

impl Logins<'_> {
    /// Registers the cluster with `keys` and deletes it again. Returns the error if the registration fails.
    fn register(&self, keys: &str) -> Result<Option<String>> {
        let mut text = format!("bootstrap.servers=localhost:{}\n", self.port);
        if !keys.contains("security.protocol") {
            let ca = self.secrets.join("ca.pem");
            text += &format!("security.protocol=SASL_SSL\nssl.truststore.location={}\n", ca.display());
        }
        let path = self.secrets.join("client.properties");
        fs::write(&path, format!("{text}{keys}\n"))?;
        let path = path.to_str().context("a path of UTF-8")?;
        let output = self.node.cli_output(&["cluster", "create", "hosted", "--config", path])?;
        if !output.status.success() {
            return Ok(Some(output.stderr));
        }
        self.node.cli(&["cluster", "delete", "hosted"])?;
        Ok(None)
    }

    /// Checks that the login works, and that it causes exactly the requests that start with `expected`.
    fn accepted(&self, keys: &str, expected: &[&str]) -> Result<()> {
        if let Some(error) = self.register(keys)? {
            bail!("{keys}\nwas refused: {error}");
        }
        let seen: Vec<String> = self.requests.try_iter().collect();
        let is_expected = seen.iter().zip(expected).all(|(request, start)| request.starts_with(*start));
        ensure!(is_expected && seen.len() == expected.len(), "{keys}\ncaused the requests {seen:?}");
        Ok(())
    }

    fn refused(&self, keys: &str, reason: &str) -> Result<()> {
        let error = self.register(keys)?.with_context(|| format!("{keys}\nwas accepted"))?;
        ensure!(error.contains(reason), "{keys}\nwas refused with: {error}");
        ensure!(!error.contains(SECRET) && !error.contains("wrong-secret"), "{error}");
        Ok(())
    }
}

/// Starts a server on loopback that plays STS, a container's agent, both metadata services and Google's token
/// endpoint. Returns its URL and its requests.
fn start_endpoints() -> Result<(String, Receiver<String>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}", listener.local_addr()?);
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            if let Err(error) = respond(&stream, &sender) {
                eprintln!("the credentials endpoint failed: {error:#}");
            }
        }
    });
    Ok((url, receiver))
}

fn respond(mut stream: &TcpStream, requests: &Sender<String>) -> Result<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> =
        (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head
        .iter()
        .find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse::<usize>().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let mut words = head.first().context("an empty request")?.split(' ');
    let (method, path) = words.next().zip(words.next()).context("an invalid request line")?;
    requests.send(format!("{method} {path} {}", String::from_utf8_lossy(&body)))?;
    let is_stale = String::from_utf8_lossy(&body).contains("stale");
    let expiry = if is_stale { "2020-01-01T00:00:00Z" } else { "2999-01-01T00:00:00Z" };
    let session = "dummy/session+token==";
    let response = match path.rsplit('/').next().unwrap_or_default() {
        "" if method == "POST" => format!(
            "<Credentials><AccessKeyId>ASIADUMMY</AccessKeyId><SecretAccessKey>{SECRET}</SecretAccessKey>\
             <SessionToken>{session}</SessionToken><Expiration>{expiry}</Expiration></Credentials>"
        ),
        "container" | "role" => serde_json::json!({
            "AccessKeyId": "ASIADUMMY", "SecretAccessKey": SECRET, "Token": session, "Expiration": expiry,
        })
        .to_string(),
        "token" if method == "PUT" => "session".to_owned(),
        "token" => r#"{"access_token":"ya29.dummy","expires_in":3600}"#.to_owned(),
        "email" => "mirror@example.com".to_owned(),
        _ => "role".to_owned(),
    };
    Ok(write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{response}", response.len())?)
}
