//! The variables and files in which AWS and Google Cloud put the credentials of a machine.

use std::path::{Path, PathBuf};

use crate::config::access::SecretAccess;
use crate::text;

#[cfg(test)]
pub(crate) mod fakes;

/// Reads variables and files. An error gives only the cause. The methods may block on the file system.
pub(crate) trait Machine {
    /// Returns `None` if the variable is unset or blank.
    fn get(&self, variable: &str) -> Result<Option<String>, String>;

    /// Returns the result of [`text::decode`], whose values the caller must check.
    fn text(&self, file: &Path) -> Result<String, String>;

    /// Returns the text of a file that has no comments.
    fn checked_text(&self, file: &Path) -> Result<String, String> {
        let content = self.text(file)?;
        text::check(&content).map_err(|error| error.to_string())?;
        Ok(content)
    }

    fn home(&self) -> Option<PathBuf>;
}

impl Machine for SecretAccess {
    fn get(&self, variable: &str) -> Result<Option<String>, String> {
        Ok(self.variable(variable)?.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()))
    }

    fn text(&self, file: &Path) -> Result<String, String> {
        Ok(text::decode(&self.read_file(file)?))
    }

    // The home directory only locates files, and `text` checks each of them against the allow-list.
    fn home(&self) -> Option<PathBuf> {
        std::env::home_dir()
    }
}
