//! Tests that the files of other Kafka clients register a cluster, and that Confluent's published commands work.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker::{Settings, TcpCluster, system_clock};
use serde_json::Value;
use tests::kafka::secured::{PLAIN_USER, SCRAM_USER, SecuredKafka, jaas, quoted};
use tests::load::create_topic;
use tests::lockstep::node::{Node, find_binary};
use tests::support::login_examples::write_login_example;
use tests::support::scenario::Scenario;
use tests::workspace_root;

const WEST_ID: &str = "lkc-west";
/// The value of keys that Lockstep must neither keep nor show.
const FOREIGN_SECRET: &str = "registry-secret";
const PROVIDER: &str = "org.apache.kafka.common.config.provider";

struct Fixture<'a> {
    node: Node,
    east: SecuredKafka,
    directory: &'a Path,
}

#[test]
fn client_files_and_published_commands_work() {
    Scenario::share("client-files", |scenario| {
        let directory = scenario.directory();
        let runtime = tokio::runtime::Runtime::new()?;
        let settings = |endpoints| Settings::new(WEST_ID, endpoints, 1);
        let ip = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let west = runtime.block_on(TcpCluster::listen(ip, &[0], settings, system_clock()))?;
        let east = SecuredKafka::start("east", directory)?;
        let mut node = Node::prepare(find_binary()?, "node-1", directory)?;
        node.set_variable("SCRAM_PASSWORD", SCRAM_USER.1);
        node.start(&["--bootstrap"])?;
        node.cli(&["cluster", "create", "west", "--bootstrap-server", &west.bootstrap])?;
        let fixture = Fixture { node, east, directory };
        fixture.write("ca.pem", fixture.east.authority.pem())?;
        fixture.each_kind_of_client_file_connects()?;
        fixture.documented_examples_connect()?;
        fixture.problems_are_reported_together()?;
        fixture.inline_secrets_are_not_shown()?;
        fixture.published_commands_work()?;
        fixture.link_files_work()?;
        fixture.values_match_java()?;
        let log = fixture.node.log_text()?;
        ensure!(!log.contains(FOREIGN_SECRET) && !log.contains(SCRAM_USER.1), "the log contains a secret");
        Ok(())
    });
}

impl Fixture<'_> {
    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> Result<String> {
        let path = self.directory.join(name);
        fs::write(&path, content)?;
        Ok(path.display().to_string())
    }

    fn address(&self, listener: &str) -> String {
        format!("localhost:{}", self.east.port(listener))
    }

    /// Runs the CLI, checks its exit code, and returns all of its output.
    fn run(&self, code: i32, arguments: &[&str]) -> Result<String> {
        let output = self.node.cli_output(arguments)?;
        let text = format!("{}{}", output.stdout, output.stderr);
        ensure!(output.status.code() == Some(code), "{arguments:?} ended with {}: {text}", output.status);
        Ok(text)
    }

    /// Returns the cluster that `flags` would register.
    fn dry_run(&self, flags: &[&str]) -> Result<Value> {
        let command = ["cluster", "create", "east", "--dry-run", "-o", "json"];
        Ok(serde_json::from_str(&self.node.cli(&[&command[..], flags].concat())?)?)
    }

    fn each_kind_of_client_file_connects(&self) -> Result<()> {
        let (user, password) = SCRAM_USER;
        let plain = format!("bootstrap.servers={}\n", self.east.cluster.bootstrap());
        let sasl = format!("bootstrap.servers={}\nsecurity.protocol=sasl_plaintext\n", self.address("LOGIN"));
        let pair = format!("sasl.username={user}\nsasl.password={password}\n");
        let scram = format!("{sasl}sasl.mechanism=scram-sha-256\n{pair}");
        let with_jaas = |class: &str, password: &str| {
            let line =
                jaas("scram.ScramLoginModule", &format!("\\\n  username='{user}' password=\"{password}\""));
            format!(
                "{sasl}sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={line}\nconfig.providers=p\n\
                 config.providers.p.class={PROVIDER}.{class}ConfigProvider\n"
            )
        };
        self.write("login.properties", format!("password={password}\n"))?;
        self.write("password", password)?;
        self.write("client.pem", &self.east.client.chain)?;
        self.write("client.key", &self.east.client.key)?;
        let utf16: Vec<u8> = format!("\u{feff}{scram}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let librdkafka = format!(
            "metadata.broker.list={}\nsecurity.protocol=ssl\nssl.ca.location=ca.pem\n\
             ssl.certificate.location=client.pem\nssl.key.location=client.key\nsocket.keepalive.enable=true\n",
            self.address("MUTUAL")
        );
        let java = format!(
            "bootstrap.servers = SSL://{0}, SSL://{0}\nsecurity.protocol: SSL\nssl.truststore.type PEM\n\
             ssl.truststore.location=ca.pem\nsasl.mechanism=GSSAPI\nmetadata.max.age.ms=60000\n",
            self.address("TLS")
        );
        let foreign =
            format!("{plain}basic.auth.user.info=u:{FOREIGN_SECRET}\nshop.token={FOREIGN_SECRET}\n");
        let samples: [(&str, Vec<u8>, &str); 14] = [
            ("windows", format!("\u{feff}{}", scram.replace('\n', " \r\n")).into(), "Registered"),
            ("carriage-returns", scram.replace('\n', "\r").into(), "Registered"),
            ("utf-16", utf16, "Registered"),
            ("latin-1", [&b"# Malm\xf6\n"[..], scram.as_bytes()].concat(), "Registered"),
            (
                "twice",
                format!("security.protocol=SSL\n{scram}").into(),
                "line 3: security.protocol: is also set",
            ),
            ("empty", format!("{plain}sasl.jaas.config=\nssl.keystore.location=\n").into(), "Registered"),
            ("jaas", with_jaas("File", password).into(), "Registered"),
            ("file-provider", with_jaas("File", "${p:login.properties:password}").into(), "relative path"),
            ("directory-provider", with_jaas("Directory", &self.directory_reference()).into(), "Registered"),
            ("variable-provider", with_jaas("EnvVar", "${p:SCRAM_PASSWORD}").into(), "Registered"),
            ("mechanisms", format!("{sasl}sasl.mechanisms=SCRAM-SHA-512\n{pair}").into(), "Registered"),
            ("librdkafka", librdkafka.into(), "line 6: socket.keepalive.enable: has no effect"),
            ("java", java.into(), "line 5: sasl.mechanism: has no effect"),
            ("foreign", foreign.into(), "line 2: basic.auth.user.info: has no effect"),
        ];
        for (name, content, expected) in samples {
            let file = self.write(&format!("{name}.properties"), content)?;
            let mut text = self.run(0, &["cluster", "create", name, "--config", &file])?;
            ensure!(text.contains(expected), "{name}: {text}");
            text += &self.run(0, &["cluster", "describe", name, "-o", "json"])?;
            ensure!(!text.contains(password) && !text.contains(FOREIGN_SECRET), "{name}: {text}");
            self.run(0, &["cluster", "delete", name])?;
        }
        Ok(())
    }

    fn documented_examples_connect(&self) -> Result<()> {
        self.write("plain-password", PLAIN_USER.1)?;
        self.write("scram-password", SCRAM_USER.1)?;
        let address = self.address("BOTH");
        for (name, user) in [("login-plain", PLAIN_USER.0), ("login-scram", SCRAM_USER.0)] {
            let file = write_login_example(name, &address, self.directory, &[("mirror-user", user)])?;
            self.run(0, &["cluster", "create", name, "--config", &file])?;
            self.run(0, &["cluster", "delete", name])?;
        }
        Ok(())
    }

    fn directory_reference(&self) -> String {
        format!("${{p:{}:password}}", self.directory.display())
    }

    fn problems_are_reported_together(&self) -> Result<()> {
        let wrong = "# east\nbootstrap.servers=localhost\nclient.idd=x\nrequest.timeout.ms=soon\n";
        let file = self.write("wrong.properties", wrong)?;
        let text = self.run(1, &["cluster", "create", "east", "--config", &file])?;
        for expected in ["line 2: bootstrap.servers", "line 3: client.idd", "line 4: request.timeout.ms"] {
            ensure!(text.contains(&format!("{file}, {expected}")), "{text}");
        }
        ensure!(text.contains("did you mean 'client.id'?"), "{text}");
        let file = self.write("mm2.properties", "clusters=a,b\na.bootstrap.servers=localhost:1\n")?;
        let text = self.run(1, &["cluster", "create", "east", "--config", &file])?;
        ensure!(text.contains("MirrorMaker 2"), "{text}");
        Ok(())
    }

    fn inline_secrets_are_not_shown(&self) -> Result<()> {
        let keys = format!(
            "bootstrap.servers={},security.protocol=SASL_PLAINTEXT,sasl.mechanism=PLAIN",
            self.address("LOGIN")
        );
        let options = format!("username=\"{}\" password={}", PLAIN_USER.0, quoted(PLAIN_USER.1));
        let line = format!("sasl.jaas.config={},{keys}", jaas("plain.PlainLoginModule", &options));
        let text = self.run(0, &["cluster", "create", "east", "--dry-run", "--config", &line])?;
        ensure!(text.contains("sasl.jaas.config: a secret in an argument"), "{text}");
        let wrong = format!("{keys},sasl.username=alice,sasl.password=first-half,second.half=x");
        let text = self.run(1, &["cluster", "create", "east", "--config", &wrong])?;
        ensure!(!text.contains("first-half") && !text.contains("second.half"), "{text}");
        Ok(())
    }

    fn published_commands_work(&self) -> Result<()> {
        let plain = self.east.cluster.bootstrap();
        create_topic(&plain, "orders", 1, &[])?;
        let east = self.dry_run(&["--bootstrap-server", &format!("PLAINTEXT://{plain}")])?;
        let id = format!("--source-cluster={}", east["cluster_id"].as_str().context("a cluster id")?);
        let create = |code: i32, name: &str, flags: &[&str]| {
            self.run(code, &[&["link", "create", name, "--cluster", WEST_ID][..], flags].concat())
        };
        let trust = self.write("trust.config", "ssl.truststore.location=ca.pem\n")?;
        let address = format!("--source-bootstrap-server=SASL_SSL://{}", self.address("BOTH"));
        let (key, secret) = PLAIN_USER;
        let text = create(
            0,
            "keyed",
            &[&id, &address, "--source-api-key", key, "--source-api-secret", secret, "--config-file", &trust],
        )?;
        ensure!(text.contains("a secret in an argument") && !text.contains(secret), "{text}");

        let with_address = self.write("link.config", format!("bootstrap.servers={plain}\n"))?;
        create(0, "filed", &[&id, "--config", &with_address])?;
        let text = create(1, "other", &["--source-cluster", "lkc-other", "--config", &with_address])?;
        ensure!(text.contains("not 'lkc-other'"), "{text}");
        create(2, "sourceless", &["--config", &trust])?;
        let piped = Command::new(find_binary()?)
            .args(["link", "create", "piped", "--config", "-"])
            .env("LOCKSTEP_URL", self.node.url())
            .env("LOCKSTEP_CLUSTER", WEST_ID)
            .stdin(fs::File::open(&with_address)?)
            .output()?;
        ensure!(piped.status.success(), "{}", String::from_utf8_lossy(&piped.stderr));

        self.run(0, &["mirror", "create", "orders", "--link", "keyed", "--cluster", WEST_ID])?;
        self.run(1, &["link", "delete", "keyed", "--force"])?;
        let status = self.node.mirror_json("west", "keyed", "orders")?["mirror_status"].to_string();
        ensure!(!status.contains("STOPPED"), "--force started a failover: {status}");
        self.run(0, &["link", "delete", "piped", "--force"]).map(drop)
    }

    fn link_files_work(&self) -> Result<()> {
        let lines = "num.cluster.link.fetchers=4\nconsumer.offset.group.filters={\n  \"groupFilters\": [\n    \
             {\"name\": \"pay*\", \"patternType\": \"literal\", \"filterType\": \"include\",\n     \
             \"topicTypes\": [\"LOCAL_MIRROR\"]}\n  ]\n}\ngap.fill=RECORD\n";
        let acls =
            "{\"aclFilters\": [\n{\"resourceFilter\": {}, \"accessFilter\": {\"principal\": \"alice\"}}]}";
        let (lines, acls) = (self.write("sync.config", lines)?, self.write("acls.json", acls)?);
        let update = ["link", "configuration", "update", "filed", "--config-file", &lines, "--config", &acls];
        let text = self.run(0, &update)?;
        for expected in [
            "line 1: num.cluster.link.fetchers: has no effect",
            "line 2: consumer.offset.group.filters: topicTypes",
            "filter 1 has a '*' in its name",
            "acls.json, line 1: acl.filters: filter 1 has a principal without a type",
            "include literal 'pay*'",
            "RECORD",
        ] {
            ensure!(text.contains(expected), "{expected}: {text}");
        }
        Ok(())
    }

    /// Compares the `client.id` that Lockstep reads from unusual files with the value that Java reads.
    fn values_match_java(&self) -> Result<()> {
        let samples: [&[u8]; 6] = [
            b"client.id   a = b # c",
            b"client\\.id:=\\u00fc\\q\\\\",
            b"! comment\\\nclient.id=a\\\r\n \t #b\\\r  c",
            b"client.id=a\\\n\nacks=all",
            b"client.id=first\n\x0c client.\\\n id \t=\x0c Malm\\u00f6\\",
            b"client.id=a\\\\\\\n  \\ b\\tc",
        ];
        let files = samples
            .iter()
            .zip(1..)
            .map(|(sample, number): (_, u32)| self.write(&format!("syntax-{number}.properties"), sample));
        let files = files.collect::<Result<Vec<String>>>()?;
        let program = workspace_root().join("tests/clients/java/ReadProperty.java");
        let java = Command::new("java").arg(program).arg("client.id").args(&files).output()?;
        let values = String::from_utf8(java.stdout)?;
        ensure!(values.lines().count() == files.len(), "{}", String::from_utf8_lossy(&java.stderr));
        let address = self.east.cluster.bootstrap();
        for (file, value) in files.iter().zip(values.lines()) {
            let expected = String::from_utf8(STANDARD.decode(value)?)?;
            let cluster = self.dry_run(&["--bootstrap-server", &address, "--config", file])?;
            let configs = cluster["configs"].as_array().context("the configs")?;
            let found = configs.iter().find(|entry| entry["name"] == "client.id").context("client.id")?;
            ensure!(found["value"] == expected, "{file}: {found}, but Java reads {expected:?}");
        }
        Ok(())
    }
}
