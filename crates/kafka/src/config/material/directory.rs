//! Reads a directory of CA certificates in PEM, such as `/etc/ssl/certs`.

use std::path::{Path, PathBuf};

use crate::config::access::SecretAccess;
use crate::text::decode_pem;

/// A system's directory has about 300 entries, which are 250 KiB of certificates.
const ENTRIES_MAX: usize = 4096;
const BYTES_MAX: usize = 8 * 1024 * 1024;

/// Returns the concatenated certificate files of a directory.
///
/// If the directory has the names that `openssl rehash` creates, only those files count, as in librdkafka.
/// Otherwise the files that end in `.pem`, `.crt` or `.cer` count. An unreadable file, such as a dangling link,
/// is skipped, which only reduces trust.
///
/// # Errors
/// Returns the cause if the directory is too large or has no readable certificate file.
pub fn read(directory: &Path, access: &SecretAccess) -> Result<Vec<u8>, String> {
    let unlisted = |error: std::io::Error| format!("cannot list the directory: {error}");
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(unlisted)? {
        if paths.len() == ENTRIES_MAX {
            return Err(format!("the directory has more than {ENTRIES_MAX} entries"));
        }
        paths.push(entry.map_err(unlisted)?.path());
    }
    // A stable order keeps the result equal while the files are unchanged.
    paths.sort();
    let (hashed, others): (Vec<PathBuf>, Vec<PathBuf>) = paths.into_iter().partition(|path| is_hashed(path));
    let files: Vec<PathBuf> = if hashed.is_empty() {
        others.into_iter().filter(|path| has_certificate_extension(path)).collect()
    } else {
        hashed
    };
    let mut text = Vec::new();
    let mut cause = None;
    for path in files {
        match access.read_file(&path) {
            Ok(bytes) => {
                let pem = decode_pem(&bytes).map_err(|error| format!("cannot read {path:?}: {error}"))?;
                text.extend(pem.into_bytes());
                text.push(b'\n');
            }
            Err(error) => cause = Some(error),
        }
        if text.len() > BYTES_MAX {
            return Err(format!("the directory has more than {BYTES_MAX} bytes of certificates"));
        }
    }
    match (text.is_empty(), cause) {
        (false, _) => Ok(text),
        (true, Some(cause)) => Err(format!("cannot read the certificate files in the directory: {cause}")),
        (true, None) => Err("the directory has no certificate file (*.pem, *.crt or *.cer)".to_owned()),
    }
}

/// Returns true for a name such as `9d66eef0.0`.
fn is_hashed(path: &Path) -> bool {
    let parts = path.file_name().and_then(|name| name.to_str()?.split_once('.'));
    parts.is_some_and(|(hash, number)| {
        hash.len() == 8 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()) && number.parse::<u8>().is_ok()
    })
}

fn has_certificate_extension(path: &Path) -> bool {
    matches!(path.extension().and_then(|extension| extension.to_str()), Some("pem" | "crt" | "cer"))
}
