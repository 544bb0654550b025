//! `lockstep completions`: prints the script with which a shell completes commands and flags.

use clap::{Args, CommandFactory};
use clap_complete::Shell;
use cli::{Failure, output};

use super::{Cli, shared_flags};

const EXAMPLE: &str = "\
Examples:
  lockstep completions bash > ~/.local/share/bash-completion/completions/lockstep
  lockstep completions zsh > \"${fpath[1]}/_lockstep\"
  lockstep completions fish > ~/.config/fish/completions/lockstep.fish";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLE)]
pub struct CompletionsCommand {
    /// Shell that reads the script
    #[arg(value_enum, ignore_case = true)]
    shell: Shell,
}

impl CompletionsCommand {
    pub fn run(self) -> Result<(), Failure> {
        output::write_stdout(&script(self.shell)).map(drop)
    }
}

fn script(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut shared_flags::declare_on(Cli::command()), "lockstep", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn every_shell_gets_the_nested_commands_and_their_flags() {
        for shell in Shell::value_variants() {
            let script = script(*shell);
            assert!(script.contains("truncate-and-restore") && script.contains("mirror-status"), "{shell}");
        }
    }
}
