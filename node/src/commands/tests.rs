//! Tests of command-line parsing.

use clap::{CommandFactory, Parser};

use super::{Cli, Command};

fn parse(line: &str) -> Result<Cli, String> {
    Cli::try_parse_from(line.split_whitespace()).map_err(|error| error.to_string())
}

#[test]
fn the_commands_are_well_formed() {
    Cli::command().debug_assert();
}

#[test]
fn documented_command_lines_parse() {
    for line in [
        "lockstep server --data-dir d --bootstrap --listen 127.0.0.1:7780 --peer-listen 127.0.0.1:7781",
        "lockstep server --config node.toml --metrics-listen 127.0.0.1:9000 --node-name n --insecure",
        "lockstep cluster create east --bootstrap-server a:9092,b:9092 --config client.id=x",
        "lockstep cluster create east --config east.properties --no-validate --cluster-id x --dry-run",
        "lockstep cluster list -o json --url http://a:1,http://b:2",
        "lockstep --help",
        "lockstep link create l --source east --destination west",
        "lockstep link create l --source-cluster east --cluster west --dry-run --no-validate",
        "lockstep link create l --source-bootstrap-server a:1 --destination west --config client.id=x",
        "lockstep link describe l --cluster west -o yaml",
        "lockstep cluster update east --bootstrap-server a:1 --config client.id=x --no-validate --dry-run",
        "lockstep cluster update east --delete-config client.id,ssl.truststore.type",
        "lockstep link update l --config metadata.max.age.ms=1000 --delete-config client.id --dry-run",
        "lockstep link configuration list l --cluster west -o yaml",
        "lockstep link configuration update l --config l.properties --no-validate",
        "lockstep link failover l --cluster west --wait=2m --yes -o json",
        "lockstep link promote l --block-writes --reverse --back-link m --dry-run",
        "lockstep link promote l --cancel --wait",
        "lockstep link failback l --back-link m --export d --wait",
        "lockstep link delete l --yes",
        "lockstep link delete l --force",
        "lockstep link list --include-topics",
        "lockstep link configuration update l --config-file l.properties",
        "lockstep mirror create t --link l --config-file t.properties",
        "lockstep link sync-offsets l --reset app --cluster west -o json",
        "lockstep mirror create t --link l --source-topic s --replication-factor 3 --config retention.ms=1 \
         --dry-run",
        "lockstep mirror list --link l --mirror-status failed",
        "lockstep mirror list --watch --link l",
        "lockstep mirror list --watch=10s -o json",
        "lockstep mirror create t --link l --wait=2h",
        "lockstep completions zsh",
        "lockstep mirror describe t --link l --cluster west -o json",
        "lockstep mirror pause a b c --link l",
        "lockstep mirror resume --pattern a.* --link l --dry-run",
        "lockstep mirror delete t --link l --yes",
        "lockstep mirror delete t --link l --delete-topic --dry-run",
        "lockstep mirror reverse-and-start t --link l --back-link m --dry-run",
        "lockstep mirror reverse-and-pause --pattern t.* --link l --cluster west",
        "lockstep mirror truncate-and-restore t u --link l --export lost.jsonl --yes",
        "lockstep node authority list -o json",
        "lockstep node authority rotate --wait=90s --yes -o json",
        "lockstep node authority rotate --wait",
        "lockstep node authority remove 0f --yes --url a:1",
        "lockstep node recover --data-dir d --although-others-answer --yes",
        "lockstep status -o json",
        "lockstep link delete l --failover-mirrors --yes",
        "lockstep mirror state-transition-error list orders --link l",
        "lockstep verify --link l",
        "lockstep verify a b --link l --cluster west --last 10 --max-bytes-per-second 1000 --timeout 2min \
         -o yaml",
        "lockstep verify a --link l --all",
    ] {
        match parse(line) {
            Ok(_) => {}
            Err(text) => assert!(line.ends_with("--help"), "{line}: {text}"),
        }
    }
}

#[test]
fn missing_or_conflicting_arguments_are_rejected() {
    for line in [
        "lockstep",
        "lockstep mirror describe t",
        "lockstep mirror pause --link l",
        "lockstep mirror pause t --pattern t --link l",
        "lockstep link create l --destination west",
        "lockstep link create l --source east --source-bootstrap-server a:1 --destination west",
        "lockstep mirror promote --link l",
        "lockstep mirror promote t --link l --wait=soon",
        "lockstep mirror promote t --link l --cancel --wait",
        "lockstep mirror failover t --link l --cancel",
        "lockstep verify t",
        "lockstep verify --link l --all --last 1",
        "lockstep verify --link l --last 0",
        "lockstep verify --link l --timeout 0s",
        "lockstep verify --link l --max-bytes-per-second 0",
        "lockstep node authority",
        "lockstep node authority remove",
        "lockstep node authority rotate --wait=soon",
        "lockstep link update",
        "lockstep link update l --all",
        "lockstep link promote l --back-link m",
        "lockstep link promote l --cancel --reverse",
        "lockstep link failback l --export d --discard",
        "lockstep events --last 0",
        "lockstep mirror list --watch=1ms",
        "lockstep completions tcsh",
        "lockstep link configuration l",
    ] {
        assert!(parse(line).is_err(), "{line}");
    }
}

#[test]
fn several_urls_are_a_list() {
    let cli = parse("lockstep cluster --url http://a:1,b:2 list --output json").expect("parsed");
    let Command::Cluster(command) = cli.command else { panic!("not cluster") };
    let shown = format!("{command:?}");
    assert!(shown.contains(r#"url: ["http://a:1", "b:2"], output: Json"#), "{shown}");
}

#[test]
fn every_level_has_help_with_an_example() {
    fn check(command: &clap::Command) {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        assert!(help.contains("Example"), "{} has no example", command.get_name());
        command.get_subcommands().filter(|c| c.get_name() != "help").for_each(check);
    }
    check(&Cli::command());
}

#[test]
fn the_help_starts_with_the_everyday_commands_and_mirrors_everything() {
    let root = Cli::command();
    let noun = |name| root.find_subcommand(name).expect("a command");
    for (command, everyday) in [
        (&root, ["check", "status", "doctor"]),
        (noun("link"), ["describe", "failover", "failback"]),
        (noun("mirror"), ["list", "describe", "resume"]),
    ] {
        let first = Vec::from_iter(command.get_subcommands().take(5).map(clap::Command::get_name));
        assert!(everyday.iter().all(|name| first.contains(name)), "{first:?}");
        assert!(command.get_after_help().expect("an example").to_string().contains(" --all\n"));
    }
}
