//! Generates `cli.md` from the clap declarations.

use std::collections::BTreeMap;

use clap::{Arg, Command, CommandFactory};

use super::markdown::{Page, code, code_list, heading_link, sentence};
use crate::commands::Cli;

const COLUMNS: [&str; 2] = ["Argument", "Description"];

#[test]
fn the_page_is_current() {
    let mut root = Cli::command();
    root.build();
    let mut page = Page::default();
    page.heading(1, "Command line");
    page.paragraph(
        "Data goes to stdout, and messages go to stderr. The exit code is 0 on success, 1 on failure and 2 if\n\
         the command line is invalid. Every command has `--help`, and `lockstep --version` prints the version.",
    );
    let overview = |command: &Command| [heading_link(full_name(command)), about(command)];
    page.table(["Command", "Purpose"], subcommands(&root).map(overview));
    add_examples(&mut page, &root);
    add_common_options(&mut page, &root);
    for command in subcommands(&root) {
        add_command(&mut page, command, 2);
    }
    super::assert_current("cli.md", page.text());
}

/// Lists the global options once, so that the commands do not repeat them.
fn add_common_options(page: &mut Page, root: &Command) {
    let common = subcommands(root).flat_map(arguments).filter(|arg| arg.is_global_set());
    let common: BTreeMap<_, _> = common.map(|arg| (arg.get_id(), arg)).collect();
    let accepts_all =
        |command: &Command| common.keys().all(|id| arguments(command).any(|arg| arg.get_id() == *id));
    let exceptions = subcommands(root).filter(|command| !accepts_all(command)).map(Command::get_name);
    page.heading(2, "Common options");
    page.paragraph(&format!("All commands accept these options, except: {}.", code_list(exceptions)));
    page.table(COLUMNS, common.values().copied().map(argument_row));
}

fn add_command(page: &mut Page, command: &Command, level: usize) {
    page.heading(level, full_name(command));
    page.paragraph(&about(command));
    if !command.has_subcommands() {
        let usage = command.clone().render_usage().to_string();
        page.code_block(usage.trim_start_matches("Usage: "));
    }
    let mut own: Vec<_> = arguments(command).filter(|arg| !arg.is_global_set()).collect();
    own.sort_by_key(|arg| !arg.is_positional());
    page.table(COLUMNS, own.into_iter().map(argument_row));
    add_examples(page, command);
    for subcommand in subcommands(command) {
        add_command(page, subcommand, level + 1);
    }
}

fn add_examples(page: &mut Page, command: &Command) {
    if let Some(examples) = command.get_after_help() {
        page.code_block(&examples.to_string());
    }
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

/// Returns the arguments that `--help` shows, except `--help` itself.
pub fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| !arg.is_hide_set() && arg.get_id() != "help")
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().expect("a built command has its full name")
}

fn about(command: &Command) -> String {
    let about = command.get_long_about().or(command.get_about());
    sentence(&about.unwrap_or_else(|| panic!("{} has no help text", full_name(command))).to_string())
}

fn argument_row(arg: &Arg) -> [String; 2] {
    let help = ArgumentHelp::of(arg);
    let mut description = help.description;
    if let Some(default) = help.default {
        description += &format!(" Default: {default}.");
    }
    if let Some(aliases) = arg.get_visible_aliases().filter(|aliases| !aliases.is_empty()) {
        description += &format!(" Alias: {}.", code_list(aliases.iter().map(|alias| format!("--{alias}"))));
    }
    if let Some(variable) = help.variable {
        description += &format!(" Variable: {}.", code(variable));
    }
    let short = arg.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    [code(format!("{short}{arg}")), description]
}

/// The parts of an argument's help, in Markdown.
pub struct ArgumentHelp {
    /// The help text, followed by the possible values.
    pub description: String,
    pub default: Option<String>,
    pub variable: Option<String>,
}

impl ArgumentHelp {
    /// Node settings are merged outside clap, so their help text names the default and the variable. Other
    /// arguments declare both to clap.
    pub fn of(arg: &Arg) -> Self {
        let help = arg.get_long_help().or(arg.get_help());
        let mut text = help.unwrap_or_else(|| panic!("{} has no help text", arg.get_id())).to_string();
        let variable = take_enclosed(&mut text, " [env: ", ']')
            .or_else(|| Some(arg.get_env()?.to_string_lossy().into_owned()));
        let takes_value = arg.get_action().takes_values();
        let declared = Some(arg.get_default_values()).filter(|values| takes_value && !values.is_empty());
        let default = take_enclosed(&mut text, " (default: ", ')')
            .map(|default| if default.contains(' ') { default } else { code(default) })
            .or_else(|| Some(code_list(declared?.iter().map(|value| value.to_string_lossy()))));
        let mut description = sentence(&text);
        let values = arg.get_possible_values();
        if takes_value && !values.is_empty() && !arg.is_hide_possible_values_set() {
            let shown = values.iter().filter(|value| !value.is_hide_set());
            description += &format!(" Values: {}.", code_list(shown.map(|value| value.get_name())));
        }
        Self { description, default, variable }
    }
}

/// Removes the first span from `open` to `close` from `text`, and returns the text between the two.
fn take_enclosed(text: &mut String, open: &str, close: char) -> Option<String> {
    let (before, rest) = text.split_once(open)?;
    let (enclosed, after) = rest.split_once(close)?;
    let enclosed = enclosed.to_owned();
    *text = format!("{before}{after}");
    Some(enclosed)
}
