//! Splits DER into its elements and joins elements again. Nothing here allocates by a length from the input.

use pkcs8::der::{AnyRef, Decode};

pub const OCTET_STRING: u8 = 0x04;
pub const SEQUENCE: u8 = 0x30;
/// The tags `[0]` and `[1]` of explicitly tagged fields.
pub const FIELD_0: u8 = 0xa0;
pub const FIELD_1: u8 = 0xa1;

#[derive(Clone, Copy)]
pub struct Element<'a> {
    pub tag: u8,
    pub content: &'a [u8],
    /// The tag, the length and the content.
    pub encoded: &'a [u8],
}

/// Returns the consecutive elements that fill `bytes`, or `None` if an element is malformed or truncated.
pub fn elements(mut bytes: &[u8]) -> Option<Vec<Element<'_>>> {
    let mut found = Vec::new();
    while let Some(&tag) = bytes.first() {
        let (any, rest) = AnyRef::from_der_partial(bytes).ok()?;
        found.push(Element { tag, content: any.value(), encoded: &bytes[..bytes.len() - rest.len()] });
        bytes = rest;
    }
    Some(found)
}

/// Returns the content if `bytes` is exactly one element with this tag.
pub fn content(tag: u8, bytes: &[u8]) -> Option<&[u8]> {
    match elements(bytes)?[..] {
        [only] if only.tag == tag => Some(only.content),
        _ => None,
    }
}

/// Returns the fields if `bytes` is exactly one sequence.
pub fn sequence(bytes: &[u8]) -> Option<Vec<Element<'_>>> {
    elements(content(SEQUENCE, bytes)?)
}

/// Returns an element whose content is the concatenation of `parts`.
pub fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    let mut encoded = vec![tag];
    if content.len() < 0x80 {
        encoded.push(content.len() as u8);
    } else {
        encoded.push(0x80 | length.len() as u8);
        encoded.extend(length);
    }
    encoded.extend(content);
    encoded
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn encoded_content_is_read_back(length in prop_oneof![0..300usize, 65_530..65_540usize]) {
            let bytes = vec![7u8; length];
            let encoded = encode(OCTET_STRING, &[bytes.as_slice()]);
            prop_assert_eq!(content(OCTET_STRING, &encoded), Some(bytes.as_slice()));
            prop_assert!(elements(&encoded[..encoded.len() - 1]).is_none());
        }
    }
}
