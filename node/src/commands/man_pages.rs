//! `lockstep man-pages`: writes the man pages that the packages contain.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Args, Command, CommandFactory};
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use cli::Failure;

use super::{Cli, shared_flags};

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  lockstep man-pages ~/.local/share/man/man1")]
pub struct ManPagesCommand {
    /// Folder that receives the pages
    folder: PathBuf,
}

impl ManPagesCommand {
    pub fn run(self) -> Result<(), Failure> {
        let mut root = shared_flags::declare_on(Cli::command()).disable_help_subcommand(true);
        root.build();
        fs::create_dir_all(&self.folder)
            .and_then(|()| write_pages(&root, &self.folder))
            .with_context(|| format!("cannot write the man pages to {}", self.folder.display()))
            .map_err(Failure::from)
    }
}

fn write_pages(command: &Command, folder: &Path) -> std::io::Result<()> {
    // clap_mangen would let `man` wrap the examples like prose, so they get a section of their own.
    let man = Man::new(command.clone().after_help(None::<&'static str>))
        .source(concat!("Lockstep ", env!("CARGO_PKG_VERSION")));
    let mut page = Vec::new();
    man.render(&mut page)?;
    if let Some(text) = command.get_after_help() {
        let mut notes = Roff::new();
        notes.control("SH", ["NOTES"]);
        notes.control("nf", std::iter::empty::<&str>());
        for line in text.to_string().lines() {
            notes.text([roman(line)]);
        }
        notes.to_writer(&mut page)?;
    }
    fs::write(folder.join(man.get_filename()), page)?;
    command
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set())
        .try_for_each(|inner| write_pages(inner, folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nested_command_gets_a_page_with_its_flags_and_its_example() {
        let directory = tempfile::tempdir().expect("a directory");
        let folder = directory.path().join("man1");
        assert!(ManPagesCommand { folder: folder.clone() }.run().is_ok());
        let page = fs::read_to_string(folder.join("lockstep-link-create.1")).expect("a page");
        let (options, notes) = page.split_once(".SH NOTES").expect("notes");
        assert!(options.contains(r"\-\-source") && options.contains("LOCKSTEP_URL"), "{options}");
        assert!(notes.contains("lockstep link create"), "{notes}");
        assert!(!folder.join("lockstep-help.1").exists());
    }
}
