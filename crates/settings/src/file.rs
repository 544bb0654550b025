//! Reads files with settings, keys or certificates.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use kafka::text::{check, decode, decode_pem};

/// The maximum size of a file with settings, keys or certificates. A bundle of all public authorities has
/// about 200 KiB.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Reads a text without comments, such as a token.
///
/// # Errors
/// Fails if the file cannot be read or decoded, or is too large.
pub fn read_text(path: &Path) -> io::Result<String> {
    let text = decode(&read_bytes(path)?);
    check(&text).map_err(io::Error::other)?;
    Ok(text)
}

/// Works like [`read_text`] for keys or certificates in PEM.
///
/// # Errors
/// Returns the same errors.
pub fn read_pem(path: &Path) -> io::Result<String> {
    decode_pem(&read_bytes(path)?).map_err(io::Error::other)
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
