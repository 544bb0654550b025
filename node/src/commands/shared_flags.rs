//! Lets the flags that many commands share stand before the subcommand.
//!
//! clap's global flags on the root would also appear in commands such as `server`, where they have no effect.
//! This module instead moves each flag to the first command that declares it. A command that does not take the
//! flag therefore rejects it.

use std::ffi::OsString;

use clap::{Arg, Command};

/// The long names of the shared flags. Each takes one value.
const NAMES: [&str; 7] = ["url", "output", "cluster", "api-key", "ca-file", "client-cert", "client-key"];

/// A shared flag with its value, as one or two arguments.
struct Flag {
    name: &'static str,
    words: Vec<OsString>,
}

/// Returns the arguments with each shared flag behind the name of the command that declares it.
pub fn place(mut root: Command, arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    root.build();
    let mut arguments = arguments.into_iter().peekable();
    let mut placed: Vec<OsString> = arguments.next().into_iter().collect();
    let (mut command, mut carried) = (&root, Vec::new());
    while let Some(argument) = arguments.peek().filter(|_| command.has_subcommands()).cloned() {
        if let Some((name, count)) = recognize(&argument.to_string_lossy()) {
            carried.push(Flag { name, words: arguments.by_ref().take(count).collect() });
        } else if let Some(subcommand) = command.find_subcommand(&argument) {
            let declared = carried.extract_if(.., |flag| declaration(command, flag.name).is_some());
            placed.extend(declared.flat_map(|flag| flag.words));
            placed.extend(arguments.next());
            command = subcommand;
        } else {
            break;
        }
    }
    // Without a final subcommand, clap prints the help or an error, which the flags would only obscure.
    if !command.has_subcommands() && command.get_name() != "help" {
        placed.extend(carried.into_iter().flat_map(|flag| flag.words));
    }
    placed.extend(arguments);
    placed
}

/// Returns `root` with the shared flags as its own, so that a shell completes them before the subcommand.
pub fn declare_on(root: Command) -> Command {
    let declared = |name: &&str| {
        let found = declaration(root.find_subcommand("events")?, name)?;
        Some(found.clone().global(false))
    };
    let flags: Vec<Arg> = NAMES.iter().filter_map(declared).collect();
    root.args(flags)
}

/// Returns the name of the shared flag that `argument` starts, and the number of arguments that the flag spans.
fn recognize(argument: &str) -> Option<(&'static str, usize)> {
    if let Some(value) = argument.strip_prefix("-o") {
        return Some(("output", if value.is_empty() { 2 } else { 1 }));
    }
    let flag = argument.strip_prefix("--")?;
    let (given, count) = flag.split_once('=').map_or((flag, 2), |(name, _)| (name, 1));
    NAMES.into_iter().find(|name| *name == given).map(|name| (name, count))
}

fn declaration<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|argument| argument.get_long() == Some(name))
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;
    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::commands::Cli;

    fn parse(line: &str) -> Result<String, ErrorKind> {
        let placed = place(Cli::command(), format!("lockstep {line}").split_whitespace().map(OsString::from));
        Cli::try_parse_from(placed).map(|cli| format!("{cli:?}")).map_err(|error| error.kind())
    }

    #[test]
    fn a_flag_means_the_same_before_and_after_the_subcommand() {
        for (before, after) in [
            ("--url a:1,b:2 -o json status", "status --url a:1,b:2 -o json"),
            ("--url=a:1 -oyaml node authority list", "node authority list --url a:1 -o yaml"),
            ("--cluster west mirror pause t --link l", "mirror pause t --link l --cluster west"),
            ("link --cluster link task list l", "link task list l --cluster link"),
            ("--cluster west link create l --source e", "link create l --source e --destination west"),
            ("--output json api-key list --file f", "api-key list --file f -o json"),
            ("--api-key env:K --ca-file c events", "events --api-key env:K --ca-file c"),
            ("--client-cert c --client-key k status", "status --client-cert c --client-key k"),
            ("-o json mirror list -o yaml", "mirror list -o yaml"),
            ("--url a:1 mirror pause --link l -- -o", "mirror pause --url a:1 --link l -- -o"),
        ] {
            let expected = Cli::try_parse_from(format!("lockstep {after}").split(' ')).expect(after);
            assert_eq!(parse(before), Ok(format!("{expected:?}")), "{before}");
        }
    }

    #[test]
    fn a_command_rejects_a_flag_that_it_does_not_take() {
        assert_eq!(parse("--url a:1 server"), Err(ErrorKind::UnknownArgument));
        assert_eq!(parse("--cluster west node list"), Err(ErrorKind::UnknownArgument));
        assert_eq!(parse("--url a:1 mirrors"), Err(ErrorKind::InvalidSubcommand));
        assert_eq!(parse("--url a:1 --help"), Err(ErrorKind::DisplayHelp));
        assert!(parse("--url").is_err());
    }

    /// [`place`] would stop at any other argument, and lose the flags that it carries.
    #[test]
    fn a_command_with_subcommands_takes_only_shared_flags() {
        fn check(command: &Command) {
            for argument in command.get_arguments().filter(|_| command.has_subcommands()) {
                assert!(NAMES.contains(&argument.get_long().unwrap_or_default()), "{argument:?}");
            }
            command.get_subcommands().for_each(check);
        }
        check(&Cli::command());
        assert_eq!(declare_on(Cli::command()).get_arguments().count(), NAMES.len());
    }
}
