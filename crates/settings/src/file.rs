//! Reads files with settings, keys or certificates.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use kafka::text::decode;

/// The maximum size of a file with settings, keys or certificates. A bundle of all public authorities has
/// about 200 KiB.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Reads a file with settings, keys or certificates as text. See [`decode`] for the encodings.
///
/// # Errors
/// Fails if the file cannot be read or is too large.
pub fn read_text(path: &Path) -> io::Result<String> {
    read_bytes(path).map(|bytes| decode(&bytes))
}

pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("the file is larger than {FILE_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

/// Returns the end of a syntax error for a text with a no-break space, which looks like an ordinary space.
pub fn invisible_space_hint(text: &str) -> String {
    let index = text.lines().position(|line| line.contains('\u{a0}'));
    let hint = |index: usize| format!("; line {} has a no-break space, so type its spaces again", index + 1);
    index.map(hint).unwrap_or_default()
}
