//! Checkouts of other commits. Each has its own folder under `target/`, so that its binaries are never
//! mistaken for those of the working tree.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::workspace_root;

use crate::exec;

/// Runs git and returns its output. A failure of git is an error.
pub fn git(folder: &Path, arguments: &[&str]) -> Result<String> {
    let (succeeded, text) = exec::capture(Command::new("git").args(arguments).current_dir(folder))?;
    ensure!(succeeded, "git {}: {}", arguments.join(" "), text.trim());
    Ok(text.trim().to_owned())
}

/// Returns the hash of the current commit.
pub fn head() -> Result<String> {
    git(&workspace_root(), &["rev-parse", "HEAD"]).context("this command needs a git checkout")
}

/// Returns the hash of the current commit, with a remark if the working tree differs from it.
pub fn describe_head() -> Result<String> {
    let changes = git(&workspace_root(), &["status", "--porcelain", "--untracked-files=no"])?;
    Ok(head()? + if changes.is_empty() { "" } else { " with local changes" })
}

/// Returns the short hash of the commit whose files are in `checkout`. It returns `None` if a file is changed or
/// untracked, or if the folder is no git checkout.
pub fn clean_commit(checkout: &Path) -> Option<String> {
    // git would describe a repository around an unpacked source archive.
    if !checkout.join(".git").exists() {
        return None;
    }
    let status = ["--no-optional-locks", "status", "--porcelain", "--untracked-files=normal"];
    git(checkout, &status).ok().filter(String::is_empty)?;
    git(checkout, &["rev-parse", "--short=12", "HEAD"]).ok()
}

/// Checks a commit out into `folder/workspace` and returns that path.
pub fn check_out(revision: &str, folder: &Path) -> Result<PathBuf> {
    let root = workspace_root();
    let copy = folder.join("workspace");
    let commit = git(&root, &["rev-parse", "--verify", &format!("{revision}^{{commit}}")])?;
    if copy.join(".git").exists() {
        git(&copy, &["checkout", "--quiet", "--force", "--detach", &commit])?;
    } else {
        // git refuses to add a worktree where a removed one has left files.
        if copy.exists() {
            fs::remove_dir_all(&copy).with_context(|| format!("remove {}", copy.display()))?;
        }
        git(&root, &["worktree", "prune"])?;
        git(&root, &["worktree", "add", "--quiet", "--force", "--detach", &copy.to_string_lossy(), &commit])?;
    }
    Ok(copy)
}

/// Returns the folder that holds the checkout and the build with this name.
pub fn folder(name: &str) -> PathBuf {
    workspace_root().join("target").join(name)
}
