//! Decodes files as the editors of Windows, macOS and Linux save them. Every file that a person writes goes
//! through this module.

use std::borrow::Cow;

const MARK: char = '\u{feff}';
const MARK_UTF8: &[u8] = b"\xef\xbb\xbf";

/// Returns the text of a file, with `\n` for every line end. A byte order mark is removed from the start, and
/// before each PEM section, because certificate files are often concatenated.
///
/// The encoding is UTF-16 if a byte order mark or a zero byte in the first character shows it. Otherwise it
/// is UTF-8 if the bytes are valid UTF-8, and ISO 8859-1 if they are not.
pub fn decode(bytes: &[u8]) -> String {
    let text = match utf16_units(bytes) {
        Some(units) => String::from_utf16_lossy(&units),
        None => {
            let bytes = bytes.strip_prefix(MARK_UTF8).unwrap_or(bytes);
            match std::str::from_utf8(bytes) {
                Ok(text) => text.to_owned(),
                Err(_) => bytes.iter().copied().map(char::from).collect(),
            }
        }
    };
    text.trim_start_matches(MARK)
        .replace("\r\n", "\n")
        .replace('\r', "\n")
        .replace("\u{feff}-----BEGIN", "-----BEGIN")
}

/// Removes a byte order mark and converts UTF-16 to UTF-8, for content such as a password, in which every
/// character counts. Line ends and spaces stay. Content that is not clearly Unicode text keeps all its bytes.
pub fn to_utf8(bytes: &[u8]) -> Cow<'_, [u8]> {
    let units = utf16_units(bytes).filter(|_| bytes.len().is_multiple_of(2));
    if let Some(text) = units.and_then(|units| String::from_utf16(&units).ok())
        && (text.starts_with(MARK) || text.is_ascii())
        && !text.contains('\0')
    {
        return text.strip_prefix(MARK).unwrap_or(&text).as_bytes().to_vec().into();
    }
    bytes.strip_prefix(MARK_UTF8).filter(|rest| std::str::from_utf8(rest).is_ok()).unwrap_or(bytes).into()
}

/// Returns the code units of content that begins like UTF-16.
fn utf16_units(bytes: &[u8]) -> Option<Vec<u16>> {
    let unit = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => u16::from_be_bytes,
        _ => return None,
    };
    Some(bytes.as_chunks::<2>().0.iter().copied().map(unit).collect())
}

/// Returns `text` in each encoding and with each kind of line end, for the tests of the code that reads a file.
#[doc(hidden)]
pub fn saved_forms(text: &str) -> Vec<Vec<u8>> {
    let encodings = |end| {
        let plain = text.replace('\n', end);
        let marked = format!("{MARK}{plain}");
        let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
        [plain.into_bytes(), marked.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
    };
    ["\n", "\r\n", "\r"].into_iter().flat_map(encodings).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::machine::Machine;
    use crate::config::access::SecretAccess;
    use crate::config::secret::SecretValue;

    #[test]
    fn concatenated_pem_files_lose_each_byte_order_mark() {
        assert_eq!(decode("\u{feff}a\r\n\u{feff}-----BEGIN\r".as_bytes()), "a\n-----BEGIN\n");
    }

    #[test]
    fn a_secret_that_is_not_marked_as_text_keeps_its_bytes() {
        for bytes in
            [&b" a\r\nb\rc "[..], b"a\0bc", b"\xff\xfe\x00\xd8", b"\xff\xfeodd", b"\xef\xbb\xbf\xff", b"\xfc"]
        {
            assert_eq!(&*to_utf8(bytes), bytes);
        }
    }

    #[test]
    fn references_and_cloud_credentials_are_read_in_every_saved_form() {
        let (directory, access) = (tempfile::tempdir().unwrap(), SecretAccess::default());
        let (folder, path) = (directory.path().display(), directory.path().join("secret"));
        for bytes in saved_forms(" p\u{e4}ss \n") {
            std::fs::write(&path, &bytes).unwrap();
            for reference in [format!("file:{folder}/secret"), format!("${{directory:{folder}:secret}}")] {
                let secret = SecretValue::new("sasl.password", &reference).unwrap().resolve_text(&access);
                assert_eq!(secret.unwrap().reveal_text(), " p\u{e4}ss ", "{bytes:?}");
            }
            assert_eq!(access.text(&path).unwrap(), " p\u{e4}ss \n", "{bytes:?}");
        }
    }
}
