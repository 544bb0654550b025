use proptest::prelude::*;

use super::*;

fn pairs(bytes: &[u8]) -> Vec<(String, String)> {
    let properties = parse(bytes);
    assert!(properties.errors.is_empty(), "{:?}", properties.errors);
    properties.entries.into_iter().map(|entry| (entry.key, entry.value)).collect()
}

#[test]
fn keys_and_values_are_parsed_as_in_java() {
    for (text, key, value) in [
        ("a=b", "a", "b"),
        ("  a : b", "a", "b"),
        ("a b", "a", "b"),
        ("a", "a", ""),
        ("=b", "", "b"),
        ("a\t=\tb=c", "a", "b=c"),
        ("a==b", "a", "=b"),
        ("a=", "a", ""),
        ("a=b ", "a", "b "),
        ("a=b # c", "a", "b # c"),
        ("# comment\\\na=b", "a", "b"),
        ("\\\n# comment\na=b", "a", "b"),
        ("a=b\\\n# c", "a", "b# c"),
        ("a=b\\\r\n   c", "a", "bc"),
        ("a=b\\\r   c", "a", "bc"),
        ("a=b\\\\\n", "a", "b\\"),
        ("a=b\\", "a", "b"),
        (r#"p=\"x\\y\""#, "p", r#""x\y""#),
        (r"a\ \=\:=\u00fc\uD83D\uDE00\q\t", "a =:", "ü😀q\t"),
    ] {
        assert_eq!(pairs(text.as_bytes()), [(key.to_owned(), value.to_owned())], "{text:?}");
    }
}

#[test]
fn last_value_wins_and_entries_keep_their_first_line() {
    let properties = parse(b"# comment\r\na=1,\\\r\n  2\r\n\r\na 3\r\n");
    let lines: Vec<_> = properties.entries.iter().map(|entry| (entry.line, entry.has_separator)).collect();
    assert_eq!(lines, [(2, true), (5, false)]);
    assert_eq!((properties.get("a"), properties.get("b")), (Ok(Some("3")), Ok(None)));
}

#[test]
fn a_stray_byte_in_a_comment_is_harmless() {
    assert_eq!(pairs(b"# Gen\xe8ve\n! \0\ncity=Z\xc3\xbcrich"), [("city".to_owned(), "Zürich".to_owned())]);
}

#[test]
fn a_value_that_cannot_be_decoded_is_refused_with_its_line() {
    let properties = parse(b"city=Bern\nuser=u\ncity=Basel,\\\n  Z\xfcrich\n");
    let refusal = properties.get("city").unwrap_err().to_string();
    assert_eq!(refusal, "line 4: a character is not valid UTF-8, as in ISO 8859-1; save the file as UTF-8");
    assert_eq!(properties.get("user"), Ok(Some("u")));
    assert_eq!(parse(b"city=Z\xfcrich\ncity=Bern").get("city"), Ok(Some("Bern")));
}

#[test]
fn utf16_without_a_byte_order_mark_is_refused() {
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        let properties = parse(&Vec::from_iter("# A\ncity=Bern\n".encode_utf16().flat_map(unit)));
        assert!(properties.entries.is_empty());
        assert!(properties.get("city").unwrap_err().message.contains("UTF-16 without a byte order mark"));
    }
}

#[test]
fn every_invalid_line_is_reported_without_its_content() {
    let properties = parse(b"a=hunter2\\u12\nb=hunter2\nc=hunter2\\ud83d");
    let errors: Vec<String> = properties.errors.iter().map(ToString::to_string).collect();
    assert_eq!(
        errors,
        ["line 1: a \\u escape needs four hex digits", "line 3: a \\u escape has an unpaired surrogate"]
    );
    assert_eq!(properties.get("b"), Ok(Some("hunter2")));
    assert!(!format!("{properties:?}").contains("hunter2"));
}

/// Escapes `text` as `Properties.store` does, and inserts a line continuation after every `fold_every`
/// characters.
fn escape(text: &str, fold_every: usize) -> String {
    let mut out = String::new();
    for (at, c) in text.chars().enumerate() {
        match c {
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{c}' => out.push_str("\\f"),
            ' ' | '=' | ':' | '#' | '!' | '\\' => out.extend(['\\', c]),
            '\0' | '\u{feff}' | '\u{fffd}' => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => out.push(c),
        }
        if at % fold_every == fold_every - 1 {
            out.push_str("\\\n \t");
        }
    }
    out
}

fn texts(min_chars: usize) -> impl Strategy<Value = String> {
    let special = prop::sample::select(vec!['\\', '\n', '\r', '\t', ' ', '=', ':', '#', '!', 'u', '0']);
    prop::collection::vec(prop_oneof![1 => special, 1 => any::<char>()], min_chars..20)
        .prop_map(String::from_iter)
}

proptest! {
    #[test]
    fn escaped_pairs_round_trip_in_every_encoding(
        expected in prop::collection::vec((texts(1), texts(0)), 0..5),
        fold_every in 1usize..30,
        separator in prop::sample::select(vec!["=", ":", " = ", "\t:  "]),
        line_end in prop::sample::select(vec!["\n", "\r\n", "\r", "\n\n  # a comment\\\n"]),
        mark in prop::sample::select(vec!["", "\u{feff}"]),
    ) {
        let mut text = format!("{mark}# title\n");
        for (key, value) in &expected {
            text += &format!("{}{separator}{}{line_end}", escape(key, fold_every), escape(value, fold_every));
        }
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let forms = [text.as_bytes(), little.as_slice(), big.as_slice()];
        for bytes in &forms[..if mark.is_empty() { 1 } else { forms.len() }] {
            prop_assert_eq!(&pairs(bytes), &expected, "{:?}", text);
        }
    }

    #[test]
    fn arbitrary_bytes_give_entries_in_line_order(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        prop_assert!(parse(&bytes).entries.is_sorted_by(|a, b| a.line < b.line));
    }
}
