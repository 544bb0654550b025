//! The keys of `--secret-key-file`, which encrypt the node's copy of the fleet keys.
//!
//! The first line wraps, and every line unwraps. A first line of `none` leaves the fleet keys unwrapped.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::Context as _;
use kafka::text::{check_from, decode};
use ring::hmac;

use super::cipher::{self, Material};

/// A line is not stretched like a password, so it must be long and random.
const LINE_BYTES_MIN: usize = 32;
const FILE_BYTES_MAX: u64 = 64 * 1024;
const NONE: &str = "none";
const CREATE: &str = "create one with 'openssl rand -base64 32'";

/// The default wraps nothing and unwraps nothing.
#[derive(Default)]
pub(super) struct Wrapping {
    /// The keys in the order of their lines.
    keys: Vec<Material>,
    wraps: bool,
}

impl Wrapping {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let flag = format!("--secret-key-file {}", path.display());
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .with_context(|| format!("{flag}: cannot read the file"))?;
        anyhow::ensure!(
            bytes.len() as u64 <= FILE_BYTES_MAX,
            "{flag}: is longer than {FILE_BYTES_MAX} bytes"
        );
        Self::from_file(&bytes).map_err(|message| anyhow::anyhow!("{flag}: {message}"))
    }

    /// Every file that has ever wrapped a key must still unwrap it, so this accepts more than other readers do.
    fn from_file(bytes: &[u8]) -> Result<Self, String> {
        // Zero bytes are no part of a key, so ASCII in UTF-16 gives the same key without a byte order mark.
        let text = decode(bytes).replace('\0', "");
        let decoded = key_lines(&text)
            .try_for_each(|(number, line)| check_from(number, line))
            .map_err(|error| error.to_string())
            .and_then(|()| Self::parse(&text));
        // A stored key may be wrapped with a line as it is in the file, such as one with a lone CR.
        let raw = str::from_utf8(bytes).ok().and_then(|raw| Self::parse(raw).ok());
        match decoded {
            Ok(mut wrapping) => {
                wrapping.keys.extend(raw.unwrap_or_default().keys);
                Ok(wrapping)
            }
            Err(problem) => raw.ok_or(problem),
        }
    }

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut lines = key_lines(text).peekable();
        if lines.peek().is_none() {
            return Err(format!("contains no key; {CREATE}"));
        }
        let wraps = lines.next_if(|(_, line)| *line == NONE).is_none();
        let keys = lines.map(|(number, line)| match line.len() < LINE_BYTES_MIN {
            true => Err(format!("line {number}: a key needs at least {LINE_BYTES_MIN} characters; {CREATE}")),
            false => Ok(derive(line)),
        });
        Ok(Self { keys: keys.collect::<Result<_, _>>()?, wraps })
    }

    pub(super) fn wraps(&self) -> bool {
        self.wraps
    }

    pub(super) fn can_unwrap(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Returns the wrapped key, or `None` if the node does not wrap its keys.
    pub(super) fn wrap(&self, material: &Material) -> Result<Option<Vec<u8>>, String> {
        if !self.wraps {
            return Ok(None);
        }
        self.keys.first().map(|key| cipher::seal(key, &[], material)).transpose()
    }

    /// Returns the key, and true if [`wrap`](Self::wrap) would use the same line.
    pub(super) fn unwrap_key(&self, wrapped: &[u8]) -> Option<(Vec<u8>, bool)> {
        let mut keys = self.keys.iter().enumerate();
        keys.find_map(|(index, key)| Some((cipher::open(key, &[], wrapped)?, self.wraps && index == 0)))
    }
}

/// Returns the lines that are neither empty nor comments, with their numbers. `text` may be the raw file.
fn key_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// The extraction step of HKDF (RFC 5869).
fn derive(line: &str) -> Material {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b"lockstep wrapping key"), line.as_bytes());
    let mut material = Material::default();
    material.copy_from_slice(tag.as_ref());
    material
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "0123456789abcdef0123456789abcdef";

    fn wrapped_by(line: &str) -> Vec<u8> {
        cipher::seal(&derive(line), &[], &Material::default()).unwrap()
    }

    fn utf16(text: &str) -> [Vec<u8>; 2] {
        [u16::to_le_bytes, u16::to_be_bytes].map(|unit| text.encode_utf16().flat_map(unit).collect())
    }

    fn assert_wraps_with(bytes: &[u8], line: &str) {
        let unwrapped = Wrapping::from_file(bytes).unwrap().unwrap_key(&wrapped_by(line));
        assert!(matches!(unwrapped, Some((_, true))), "{bytes:?}");
    }

    #[test]
    fn a_file_in_each_encoding_that_0_5_0_accepts_has_the_same_key() {
        for end in ["\n", "\r\n", "\r"] {
            let plain = format!("# Z\u{fc}rich{end}{KEY}{end}");
            let marked = format!("\u{feff}{plain}");
            let latin_1 = Vec::from_iter(plain.chars().map(|c| u8::try_from(c).unwrap()));
            let unicode = [utf16(&plain), utf16(&marked), [plain.into_bytes(), marked.into_bytes()]];
            for bytes in unicode.into_iter().flatten().chain([latin_1]) {
                assert_wraps_with(&bytes, KEY);
            }
        }
    }

    #[test]
    fn a_key_may_have_any_character() {
        let line = format!("{KEY}\u{e4}\u{1f600}");
        let marked = format!("\u{feff}{line}");
        for bytes in utf16(&marked).into_iter().chain([marked.into_bytes(), line.clone().into_bytes()]) {
            assert_wraps_with(&bytes, &line);
        }
        let replaced = format!("{KEY}\u{fffd}");
        assert_wraps_with(replaced.as_bytes(), &replaced);
    }

    #[test]
    fn a_key_that_cannot_be_decoded_is_refused_with_its_line() {
        let refusal = Wrapping::from_file(&[b"# \xfc\n", KEY.as_bytes(), b"\xfc"].concat()).err().unwrap();
        assert!(refusal.starts_with("line 2: a character is not valid UTF-8"), "{refusal}");
    }

    #[test]
    fn a_key_that_contains_a_carriage_return_still_unwraps() {
        for line in [format!("{KEY}\r{KEY}"), format!("{KEY}\rshort")] {
            assert!(Wrapping::from_file(line.as_bytes()).unwrap().unwrap_key(&wrapped_by(&line)).is_some());
        }
    }
}
