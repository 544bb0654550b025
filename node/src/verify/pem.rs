//! Normalizes PEM text so that OpenSSL can read it. Properties files and web forms may have turned its line
//! breaks into spaces or into the two characters `\n`.

/// The length of a line of base64 in PEM.
const LINE_CHARS: usize = 64;

/// Returns the sections whose label `wanted` accepts, in their original order, or an empty string. Encrypted
/// keys are skipped, because Lockstep does not support them.
pub fn select(text: &str, wanted: impl Fn(&str) -> bool) -> String {
    let mut found = String::new();
    let mut rest = text;
    while let Some((label, body, after)) = next_section(rest) {
        rest = after;
        // A colon indicates the headers of a key in the legacy encrypted format.
        if wanted(label) && !body.contains(':') {
            push(&mut found, label, body);
        }
    }
    found
}

pub fn is_certificate(label: &str) -> bool {
    matches!(label, "CERTIFICATE" | "X509 CERTIFICATE")
}

pub fn is_key(label: &str) -> bool {
    matches!(label, "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY")
}

/// Returns the label and body of the next section, and the text after the section.
fn next_section(text: &str) -> Option<(&str, &str, &str)> {
    let (_, section) = text.split_once("-----BEGIN ")?;
    let (label, section) = section.split_once("-----")?;
    let (body, after) = section.split_once("-----END ")?;
    Some((label, body, after))
}

fn push(found: &mut String, label: &str, body: &str) {
    let mut base64 = body.replace("\\n", "").replace("\\r", "");
    base64.retain(|letter| !letter.is_whitespace());
    found.push_str(&format!("-----BEGIN {label}-----\n"));
    for (index, letter) in base64.chars().enumerate() {
        if index > 0 && index % LINE_CHARS == 0 {
            found.push('\n');
        }
        found.push(letter);
    }
    found.push_str(&format!("\n-----END {label}-----\n"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_breaks_are_restored() {
        let body = "A".repeat(100);
        let expected = format!(
            "-----BEGIN CERTIFICATE-----\n{}\n{}\n-----END CERTIFICATE-----\n",
            &body[..64],
            &body[64..]
        );
        for between in ["\n", " ", "\\n", "\r\n", "\\n\n"] {
            let text = format!(
                "Bag Attributes: x{between}-----BEGIN CERTIFICATE-----{between}{}{between}{}{between}-----END CERTIFICATE-----",
                &body[..70],
                &body[70..]
            );
            assert_eq!(select(&text, is_certificate), expected, "{between:?}");
        }
    }

    #[test]
    fn only_requested_sections_are_selected() {
        let text = "-----BEGIN PRIVATE KEY-----\nKK\n-----END PRIVATE KEY-----\n\
                    -----BEGIN CERTIFICATE-----\nC1\n-----END CERTIFICATE-----\n\
                    -----BEGIN CERTIFICATE-----\nC2\n-----END CERTIFICATE-----\n\
                    -----BEGIN ENCRYPTED PRIVATE KEY-----\nEE\n-----END ENCRYPTED PRIVATE KEY-----\n";
        assert_eq!(select(text, is_key), "-----BEGIN PRIVATE KEY-----\nKK\n-----END PRIVATE KEY-----\n");
        let certificates = select(text, is_certificate);
        assert_eq!(certificates.matches("BEGIN").count(), 2);
        assert!(certificates.find("C1") < certificates.find("C2"));
        assert_eq!(select("no PEM", is_key), "");
        let old =
            "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAA\n-----END RSA PRIVATE KEY-----";
        assert_eq!(select(old, is_key), "");
    }
}
