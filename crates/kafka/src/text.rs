//! Decodes the files that people write. Text is UTF-8, unless a byte order mark says that it is UTF-16.
//!
//! A format with comments calls [`decode`], and then [`check`] for everything that is no comment. Any other text
//! goes through [`decode_exact`].

use std::borrow::Cow;

use encoding_rs::UTF_8;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// A line that cannot be decoded. The error has no part of the text, which may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {cause}")]
pub struct Undecodable {
    pub line: usize,
    pub cause: &'static str,
}

/// Returns the text of a file, with `\n` for every line end, and U+FFFD for bytes that cannot be decoded. No line
/// begins with a byte order mark, so files may be concatenated.
pub fn decode(bytes: &[u8]) -> String {
    let text = UTF_8.decode(bytes).0.replace("\r\n", "\n");
    Vec::from_iter(text.split(['\n', '\r']).map(|line| line.trim_start_matches(BYTE_ORDER_MARK))).join("\n")
}

/// Returns a text in which every character counts, such as a password. Line ends and spaces stay.
///
/// # Errors
/// Fails if any part cannot be decoded.
pub fn decode_exact(bytes: &[u8]) -> Result<Cow<'_, str>, Undecodable> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    if is_malformed || text.contains('\0') {
        check(&text)?;
    }
    Ok(text)
}

/// Works like [`decode`] for PEM, in which the text between the sections is a comment.
///
/// # Errors
/// Fails if a section cannot be decoded.
pub fn decode_pem(bytes: &[u8]) -> Result<String, Undecodable> {
    let text = decode(bytes);
    let mut is_in_section = false;
    for (number, line) in (1..).zip(text.lines()) {
        // A section with zero bytes is refused, and not taken for a comment.
        is_in_section |= line.replace('\0', "").contains("-----BEGIN ");
        if is_in_section {
            check_from(number, line)?;
        }
        is_in_section &= !line.contains("-----END ");
    }
    Ok(text)
}

/// Checks that a text from [`decode`] has lost nothing.
///
/// # Errors
/// Returns the first line with U+FFFD or a zero byte.
pub fn check(text: &str) -> Result<(), Undecodable> {
    check_from(1, text)
}

/// Works like [`check`] for a part of a text, which begins on `first_line`.
///
/// # Errors
/// Returns the same errors.
pub fn check_from(first_line: usize, part: &str) -> Result<(), Undecodable> {
    let Some(offset) = part.find([char::REPLACEMENT_CHARACTER, '\0']) else { return Ok(()) };
    let cause = match part[offset..].starts_with('\0') {
        true => "the text has a zero byte, as in UTF-16 without a byte order mark; save the file as UTF-8",
        false => "a character is not valid UTF-8, as in ISO 8859-1; save the file as UTF-8",
    };
    Err(Undecodable { line: first_line + part[..offset].matches('\n').count(), cause })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns `text` in each encoding and with each kind of line end.
    pub(crate) fn saved_forms(text: &str) -> Vec<Vec<u8>> {
        let encodings = |end| {
            let plain = text.replace('\n', end);
            let marked = format!("{BYTE_ORDER_MARK}{plain}");
            let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
            [
                plain.into_bytes(),
                marked.clone().into_bytes(),
                utf16(u16::to_le_bytes),
                utf16(u16::to_be_bytes),
            ]
        };
        ["\n", "\r\n", "\r"].into_iter().flat_map(encodings).collect()
    }

    #[test]
    fn every_saved_form_gives_the_same_text() {
        for bytes in saved_forms("k\u{e4}se\n\n\u{1f600}\n") {
            assert_eq!(decode(&bytes), "k\u{e4}se\n\n\u{1f600}\n", "{bytes:?}");
        }
    }

    #[test]
    fn a_stray_byte_changes_no_other_character() {
        assert_eq!(decode(b"# \xfc\nk\xc3\xa4se"), "# \u{fffd}\nk\u{e4}se");
    }

    #[test]
    fn concatenated_files_lose_each_byte_order_mark() {
        assert_eq!(decode("\u{feff}a\r\n\u{feff}-----BEGIN\r".as_bytes()), "a\n-----BEGIN\n");
    }

    #[test]
    fn an_exact_text_keeps_every_character_or_is_refused() {
        assert_eq!(decode_exact(" a\r\nb\r\u{fffd} ".as_bytes()).unwrap(), " a\r\nb\r\u{fffd} ");
        for (bytes, line, cause) in [
            (&b"a\nb\xfc"[..], 2, "not valid UTF-8"),
            (b"\xef\xbb\xbf\xff", 1, "not valid UTF-8"),
            (b"\xff\xfeodd", 1, "not valid UTF-8"),
            (b"a\0b\0", 1, "UTF-16 without a byte order mark"),
        ] {
            let error = decode_exact(bytes).unwrap_err();
            assert!(error.line == line && error.cause.contains(cause), "{bytes:?}: {error}");
        }
    }

    #[test]
    fn only_the_sections_of_pem_must_be_decodable() {
        let line = |bytes: &[u8]| decode_pem(bytes).err().map(|error| error.line);
        assert_eq!(line(b"Z\xfcrich\n-----BEGIN A-----\nAAAA\n-----END A-----\n\xfc\0"), None);
        assert_eq!(line(b"Z\xfcrich\n-----BEGIN A-----\nAA\xa0AA\n-----END A-----\n"), Some(3));
        let unmarked = "-----BEGIN A-----\n".encode_utf16().flat_map(u16::to_le_bytes);
        assert_eq!(line(&Vec::from_iter(unmarked)), Some(1));
    }
}
