//! Runs the commands of each walkthrough in the docs exactly as written, and checks their output. Every cluster
//! has an authorizer, so no command needs an opt-out.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use rand::seq::IndexedRandom;
use test_registry::{Flavor, Registry, Server};
use tests::kafka::artifacts::{Artifacts, KAFKA_DEFAULT};
use tests::kafka::cluster::{JVM_LOW_OVERHEAD, KafkaConfig};
use tests::kafka::secured::SecuredKafka;
use tests::lockstep::node::{Node, find_binary};
use tests::support::ports::PortLease;
use tests::support::process::Process;
use tests::support::scenario::{self, Scenario};

use super::bystanders;

/// The names of Kafka's scripts, with the Java class of each.
const TOOLS: [(&str, &str); 7] = [
    ("kafka-acls.sh", "org.apache.kafka.tools.AclCommand"),
    ("kafka-configs.sh", "org.apache.kafka.tools.ConfigCommand"),
    ("kafka-console-consumer.sh", "org.apache.kafka.tools.consumer.ConsoleConsumer"),
    ("kafka-console-producer.sh", "org.apache.kafka.tools.ConsoleProducer"),
    ("kafka-consumer-groups.sh", "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"),
    ("kafka-get-offsets.sh", "org.apache.kafka.tools.GetOffsetShell"),
    ("kafka-topics.sh", "org.apache.kafka.tools.TopicCommand"),
];

/// The name of each walkthrough, with the page that contains it.
const WALKTHROUGHS: [(&str, &str); 15] = [
    ("active-active", "../docs/layouts.md"),
    ("aggregation", "../docs/layouts.md"),
    ("data-sharing", "../docs/layouts.md"),
    ("disaster-recovery", "../docs/come-back.md"),
    ("drill", "tests/kafka/docs/procedures.md"),
    ("emergency", "tests/kafka/docs/procedures.md"),
    ("fan-out-and-chain", "../docs/layouts.md"),
    ("hybrid", "../docs/relays.md"),
    ("migration", "../docs/migrate.md"),
    ("quick-start", "../docs/get-started.md"),
    ("read-replica", "../docs/layouts.md"),
    ("ring", "../docs/layouts.md"),
    ("second-standby", "../docs/layouts.md"),
    ("staging-copy", "../docs/layouts.md"),
    ("waves", "../docs/migrate.md"),
];

/// These walkthroughs move all of east, so [`bystanders`] join them. The others select, name or count their topics.
const MIGRATIONS: [&str; 2] = ["migration", "waves"];
const FAILOVERS: [&str; 2] = ["drill", "emergency"];
/// The number of walkthroughs that the seed selects in a normal run.
const SAMPLE_SIZE: usize = 2;
/// The number of clusters in the environment variable `SITES`.
const SITES: usize = 10;
/// A comment with this start runs a block of commands from another page.
const QUOTATION: &str = "<!-- run ";
const ASKING: [&str; 6] =
    ["node recover", "link failover", "link revert", "link recover", "link delete", "mirror delete"];
/// The parts of a quoted command that name a real machine, and their replacements.
const PLACEHOLDERS: [(&str, &str); 3] =
    [("west-1:9092", "$WEST"), ("/var/lib/lockstep", "$DATA_DIR"), ("runuser -u lockstep -- ", "")];
/// Names the only walkthrough to run.
const NAME_VARIABLE: &str = "LOCKSTEP_TEST_WALKTHROUGH";

#[test]
fn walkthroughs_work_as_written() {
    Scenario::share("walk-throughs", |scenario| {
        let mut rng = scenario.rng();
        let all = WALKTHROUGHS.map(|(name, _)| name.to_owned());
        let count = if scenario::all_variants() { all.len() } else { SAMPLE_SIZE };
        let chosen = match std::env::var(NAME_VARIABLE) {
            Ok(name) => vec![name],
            Err(_) => all.sample(&mut rng, count).cloned().collect(),
        };
        scenario.sampled_versions(|version, parent| {
            for name in &chosen {
                run_walkthrough(parent, name, version).with_context(|| name.clone())?;
                scenario.note(name);
            }
            Ok(())
        })
    });
}

/// Returns the text between the comments that start and end the named walkthrough.
fn read_walkthrough(name: &str) -> Result<String> {
    let (_, page) = WALKTHROUGHS.iter().find(|(known, _)| *known == name).context("no such walkthrough")?;
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(page)).context(*page)?;
    let (_, rest) = text.split_once(&format!("<!-- walkthrough {name} -->")).context("no start comment")?;
    let (walkthrough, _) = rest.split_once("<!-- walkthrough ends -->").context("no end comment")?;
    Ok(walkthrough.to_owned())
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Run(String),
    /// Checks that the output contains each of these lines.
    ExpectOutput(Vec<String>),
    /// Like `ExpectOutput`, for the standard error.
    ExpectMessages(Vec<String>),
    StopEast,
    RestartEast,
    KillNode,
    /// Starts the node again, or a new fleet if its data directory is gone.
    StartNode,
    /// Starts one command that keeps running, as in another terminal.
    Start(String),
    /// Kills the command that was started last.
    Kill,
}

fn run_walkthrough(parent: &Path, name: &str, version: &str) -> Result<()> {
    eprintln!("{name}, Kafka {version}");
    let parent = parent.join(name);
    fs::create_dir(&parent).context("make a directory")?;
    let text = read_walkthrough(name)?;
    let start = |name: &str| bystanders::start_cluster(KafkaConfig::single(name, &parent).version(version));
    let needs = |variable: &str| text.contains(&format!("${variable}"));
    let mut east = needs("EAST").then(|| start("east")).transpose()?;
    let west = start("west")?;
    let south = needs("SOUTH").then(|| start("south")).transpose()?;
    let sites = if needs("SITES") { SITES } else { 0 };
    let sites: Vec<SecuredKafka> =
        (1..=sites).map(|site| start(&format!("site-{site}"))).collect::<Result<_>>()?;
    let relay_port = PortLease::take()?;
    let relay_listen = relay_port.address().to_string();
    let mut node = Node::prepare(find_binary()?, "node-1", &parent)?;
    if needs("RELAY_LISTEN") {
        node.set_flags(vec!["--relay-listen".to_owned(), relay_listen.clone()]);
    }
    node.start(&["--bootstrap"])?;
    let bootstrap = |kafka: &SecuredKafka| kafka.cluster.bootstrap();
    let east_registry = Server::start(Registry::new(Flavor::Confluent))?;
    let west_registry = Server::start(Registry::new(Flavor::Confluent))?;
    let environment: BTreeMap<&str, String> = BTreeMap::from([
        ("EAST", east.as_ref().map(bootstrap).unwrap_or_default()),
        ("WEST", bootstrap(&west)),
        ("SOUTH", south.as_ref().map(bootstrap).unwrap_or_default()),
        ("SITES", sites.iter().map(bootstrap).collect::<Vec<_>>().join(" ")),
        ("RELAY_LISTEN", relay_listen),
        ("EAST_REGISTRY", east_registry.url()),
        ("WEST_REGISTRY", west_registry.url()),
        ("no_proxy", "localhost,127.0.0.1".to_owned()),
        ("LOCKSTEP_URL", node.url()),
        ("DATA_DIR", node.data().display().to_string()),
        ("PATH", path(&tools(&parent)?)?),
    ]);
    let work = parent.join("work");
    fs::create_dir(&work).context("make a directory")?;
    let (mut printed, mut messages, mut started) = (String::new(), String::new(), Vec::new());
    let steps = steps(&text)?;
    ensure!(steps.iter().any(|step| matches!(step, Step::ExpectOutput(_))), "nothing is checked");
    let source = east.as_ref().filter(|_| MIGRATIONS.contains(&name) || FAILOVERS.contains(&name));
    let mut reader = source.map(|east| bystanders::start_early_reader(east, &west)).transpose()?;
    // The emergency loses the producer's cluster.
    let has_producer = MIGRATIONS.contains(&name) || name == "drill";
    let producer = source.filter(|_| has_producer).map(bystanders::start_slow_producer).transpose()?;
    for step in steps {
        let stops = |lines: &str| lines.contains("link promote") || lines.contains("link failover");
        let moves = step == Step::StopEast || matches!(&step, Step::Run(lines) if stops(lines));
        if let Some(reader) = reader.take_if(|_| moves) {
            reader.check()?;
            bystanders::check_is_closed(&west)?;
        }
        match step {
            Step::Run(lines) => (printed, messages) = run_commands(&lines, &work, &environment)?,
            Step::ExpectOutput(lines) => check_in_order(&printed, &lines)?,
            Step::ExpectMessages(lines) => check_in_order(&messages, &lines)?,
            Step::StopEast => east.as_mut().context("there is no east")?.cluster.stop_broker(1)?,
            Step::RestartEast => east.as_mut().context("there is no east")?.cluster.restart(1)?,
            Step::KillNode => node.kill9()?,
            Step::StartNode if node.data().exists() => node.start(&[])?,
            Step::StartNode => node.start(&["--bootstrap"])?,
            Step::Start(line) => {
                let command = shell(&format!("exec {line}"), &work, &environment);
                started.push(Process::spawn(line.trim(), command, &parent.join("terminal.log"))?);
            }
            Step::Kill => {
                let mut process = started.pop().context("no command runs in another terminal")?;
                process.check_running()?;
                process.kill()?;
            }
        }
    }
    ensure!(reader.is_none(), "no mirror has stopped");
    producer.map_or(Ok(()), |producer| bystanders::check_has_arrived(producer, &west))?;
    drop(node);
    Ok(())
}

fn check_in_order(printed: &str, lines: &[String]) -> Result<()> {
    let mut rest = printed;
    for line in lines {
        let at = rest.find(line).with_context(|| format!("'{line}' isn't in:\n{printed}"))?;
        rest = &rest[at + line.len()..];
    }
    Ok(())
}

fn steps(text: &str) -> Result<Vec<Step>> {
    let (mut steps, mut lines) = (Vec::new(), text.lines());
    while let Some(line) = lines.next() {
        let block: &mut dyn FnMut() -> String = &mut || {
            lines
                .by_ref()
                .take_while(|line| *line != "```")
                .fold(String::new(), |all, line| all + line + "\n")
        };
        match line.trim() {
            "```sh" => steps.push(Step::Run(block())),
            "```sh terminal" => steps.push(Step::Start(block())),
            "<!-- terminal ends -->" => steps.push(Step::Kill),
            "```text" => steps.push(Step::ExpectOutput(block().lines().map(str::to_owned).collect())),
            "```text stderr" => {
                steps.push(Step::ExpectMessages(block().lines().map(str::to_owned).collect()))
            }
            "<!-- east ends -->" => steps.push(Step::StopEast),
            "<!-- east returns -->" => steps.push(Step::RestartEast),
            "<!-- node ends -->" => steps.push(Step::KillNode),
            "<!-- node starts -->" => steps.push(Step::StartNode),
            other if other.starts_with(QUOTATION) => {
                steps.push(Step::Run(quote(other).context(other.to_owned())?))
            }
            other => {
                ensure!(!other.starts_with("```") && !other.starts_with("<!--"), "{other}: not known here")
            }
        }
    }
    Ok(steps)
}

/// Returns the commands that `<!-- run PAGE: HEADING: NUMBER -->` names. The test has no terminal, so it confirms each
/// prompt with a flag.
fn quote(comment: &str) -> Result<String> {
    let parts = Vec::from_iter(comment.trim_start_matches(QUOTATION).trim_end_matches(" -->").split(": "));
    let [page, heading, number] = parts[..] else { bail!("the comment needs three parts") };
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page))?;
    let (_, rest) = text.split_once(&format!("# {heading}\n")).context("the page lacks the heading")?;
    let section = rest.split_once("\n#").map_or(rest, |(section, _)| section);
    let block = section.split("```sh\n").nth(number.parse()?).context("the section lacks the block")?;
    let mut commands = String::new();
    for line in block.lines().take_while(|line| line.trim() != "```") {
        let asks = ASKING.iter().any(|command| line.contains(command)) && !line.contains("--dry-run");
        commands += line;
        commands += if asks { " --yes\n" } else { "\n" };
    }
    for (placeholder, replacement) in PLACEHOLDERS {
        commands = commands.replace(placeholder, replacement);
    }
    Ok(commands)
}

pub(super) fn shell(lines: &str, work: &Path, environment: &BTreeMap<&str, String>) -> Command {
    let mut command = Command::new("sh");
    command.args(["-eu", "-c", lines]).current_dir(work).envs(environment);
    command
}

/// Returns the standard output and the standard error.
pub(super) fn run_commands(
    lines: &str,
    work: &Path,
    environment: &BTreeMap<&str, String>,
) -> Result<(String, String)> {
    let output = shell(lines, work, environment).output().context("run a shell")?;
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if !output.status.success() {
        bail!("{}\n{lines}\n{stdout}\n{stderr}", output.status);
    }
    eprintln!("{lines}{stdout}{stderr}");
    Ok((stdout.into_owned(), stderr.into_owned()))
}

/// Creates a directory with the `lockstep` binary and Kafka's scripts.
pub(super) fn tools(directory: &Path) -> Result<PathBuf> {
    let bin = directory.join("bin");
    fs::create_dir(&bin).context("make a directory")?;
    symlink(fs::canonicalize(find_binary()?).context("the binary")?, bin.join("lockstep")).context("link")?;
    let jars = Artifacts::ensure_tools(KAFKA_DEFAULT)?;
    for (script, class) in TOOLS {
        let text = format!(
            "#!/bin/sh\nexec java {} -cp '{}' -Dorg.slf4j.simpleLogger.defaultLogLevel=error {class} \
             \"$@\"\n",
            JVM_LOW_OVERHEAD.join(" "),
            jars.class_path()
        );
        let file = bin.join(script);
        fs::write(&file, text).context("write a script")?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).context("let it run")?;
    }
    Ok(bin)
}

pub(super) fn path(first: &Path) -> Result<String> {
    Ok(format!("{}:{}", first.display(), std::env::var("PATH").context("PATH")?))
}

#[test]
fn blocks_are_steps() {
    let text = "# A\n\n```sh\na\nb\n```\n\n```text\nc\n```\n<!-- east ends -->\n";
    let found = steps(text).expect("steps");
    assert_eq!(found, [Step::Run("a\nb\n".into()), Step::ExpectOutput(vec!["c".into()]), Step::StopEast]);
    assert!(steps("```rust\n```\n").is_err());
}

#[test]
fn every_walkthrough_can_be_read() -> Result<()> {
    for (name, _) in WALKTHROUGHS {
        steps(&read_walkthrough(name)?).context(name)?;
    }
    Ok(())
}
