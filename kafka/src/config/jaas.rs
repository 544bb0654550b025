//! Parses the value of `sasl.jaas.config`, such as `org.apache.kafka.common.security.plain.PlainLoginModule
//! required username="u" password="p";`.
//!
//! The syntax follows Java's tokenizer. A value is either a bare word or a quoted string with backslash
//! escapes. Error messages never include any part of the line, because any part could be a misplaced
//! password.

use std::iter::Peekable;
use std::str::Chars;

use super::Mechanism;
use crate::config::secret::Secret;

const SYNTAX_ERROR: &str = "must be one line: org.apache.kafka.common.security.scram.ScramLoginModule required \
                     username=\"…\" password=\"…\"; (or …plain.PlainLoginModule)";

/// Returns the user name and the password in `line`, whose login module must match `mechanism`.
///
/// # Errors
/// Returns a description of the problem that does not quote the line.
pub fn parse(line: &str, mechanism: Mechanism) -> Result<(Secret, Secret), String> {
    let mut tokens = Tokens { rest: line.chars().peekable() };
    let module = tokens.word().ok_or(SYNTAX_ERROR)?;
    check_module(&module, mechanism)?;
    let flag = tokens.word().ok_or(SYNTAX_ERROR)?;
    if !["required", "requisite", "sufficient", "optional"].iter().any(|f| flag.eq_ignore_ascii_case(f)) {
        return Err(SYNTAX_ERROR.into());
    }
    let (mut username, mut password) = (None, None);
    while let Some(name) = tokens.word() {
        if !tokens.consume('=') {
            return Err(SYNTAX_ERROR.into());
        }
        let value = tokens.value()?;
        match &*name {
            "username" => username = Some(value),
            "password" => password = Some(value),
            "tokenauth" if value.eq_ignore_ascii_case("true") => {
                return Err(
                    "tokenauth (delegation tokens) is not supported; use the password of a user".into()
                );
            }
            // The Java client passes other options to the login module, which ignores them.
            _ => {}
        }
    }
    let ended = tokens.consume(';');
    if tokens.skip_whitespace_and_peek() {
        return Err(if ended {
            "must contain one login module and nothing after its ';'".into()
        } else {
            SYNTAX_ERROR.into()
        });
    }
    match (username, password) {
        (Some(username), Some(password)) => Ok((username.as_str().into(), password.as_str().into())),
        (None, _) => Err("username=\"…\" is missing".into()),
        (_, None) => Err("password=\"…\" is missing".into()),
    }
}

fn check_module(module: &str, mechanism: Mechanism) -> Result<(), String> {
    let fits = match module.rsplit('.').next() {
        Some("PlainLoginModule") => mechanism == Mechanism::Plain,
        Some("ScramLoginModule") => mechanism != Mechanism::Plain,
        Some("OAuthBearerLoginModule") => return Err("OAUTHBEARER is not supported in this version".into()),
        Some("Krb5LoginModule") => return Err("Kerberos (GSSAPI) is not supported".into()),
        _ => return Err("the login module must be PlainLoginModule or ScramLoginModule".into()),
    };
    match (fits, mechanism) {
        (true, _) => Ok(()),
        (false, Mechanism::Plain) => Err("sasl.mechanism PLAIN needs PlainLoginModule".into()),
        (false, scram) => Err(format!("sasl.mechanism {} needs ScramLoginModule", scram.name())),
    }
}

struct Tokens<'a> {
    rest: Peekable<Chars<'a>>,
}

impl Tokens<'_> {
    fn skip_whitespace_and_peek(&mut self) -> bool {
        while self.rest.next_if(|c| c.is_whitespace()).is_some() {}
        self.rest.peek().is_some()
    }

    fn consume(&mut self, wanted: char) -> bool {
        self.skip_whitespace_and_peek() && self.rest.next_if_eq(&wanted).is_some()
    }

    fn word(&mut self) -> Option<String> {
        self.skip_whitespace_and_peek();
        let mut word = String::new();
        while let Some(c) = self.rest.next_if(|c| !c.is_whitespace() && !"=;\"'".contains(*c)) {
            word.push(c);
        }
        (!word.is_empty()).then_some(word)
    }

    fn value(&mut self) -> Result<String, String> {
        self.skip_whitespace_and_peek();
        match self.rest.next_if(|c| "\"'".contains(*c)) {
            Some(quote) => self.quoted(quote),
            None => self.word().ok_or_else(|| SYNTAX_ERROR.into()),
        }
    }

    fn quoted(&mut self, quote: char) -> Result<String, String> {
        let mut text = String::new();
        loop {
            match self
                .rest
                .next()
                .ok_or("a quoted value has no closing quote; write a quote inside a value as \\\"")?
            {
                c if c == quote => return Ok(text),
                '\\' => text.push(self.escaped()?),
                c => text.push(c),
            }
        }
    }

    /// Reads an escape sequence of `java.io.StreamTokenizer`. Any other character after a backslash is taken
    /// literally.
    fn escaped(&mut self) -> Result<char, String> {
        let first = self.rest.next().ok_or("a quoted value ends with a backslash; write it as \\\\")?;
        Ok(match first {
            'a' => '\u{7}',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            '0'..='7' => {
                let mut code = first.to_digit(8).unwrap_or(0);
                // An octal escape has up to three digits if it starts with 0 to 3 (at most \377), and up to
                // two digits otherwise.
                let more = if first <= '3' { 2 } else { 1 };
                for _ in 0..more {
                    let Some(digit) = self.rest.next_if(|c| c.is_digit(8)) else { break };
                    code = code * 8 + digit.to_digit(8).unwrap_or(0);
                }
                char::from_u32(code).unwrap_or('\u{fffd}')
            }
            other => other,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn read(line: &str, mechanism: Mechanism) -> Result<(String, String), String> {
        let text = |secret: Secret| String::from_utf8(secret.reveal().to_vec()).unwrap();
        parse(line, mechanism).map(|(username, password)| (text(username), text(password)))
    }

    #[test]
    fn lines_that_java_accepts_are_accepted() {
        let plain = "org.apache.kafka.common.security.plain.PlainLoginModule required ";
        for (options, username, password) in [
            (r#"username="alice" password="secret";"#, "alice", "secret"),
            (r#"username='alice' password=secret ;"#, "alice", "secret"),
            (r#"password="a\"b\\c\x" username = "o'neil" ;"#, "o'neil", r#"a"b\cx"#),
            (r#"username="a;b=c" password="tab\t\101\7" other="x";"#, "a;b=c", "tab\tA\u{7}"),
            ("\n  username=\"ü\"\n  password=\" p \"\n", "ü", " p "),
        ] {
            let found = read(&format!("{plain}{options}"), Mechanism::Plain);
            assert_eq!(found, Ok((username.into(), password.into())), "{options}");
        }
    }

    #[test]
    fn errors_do_not_quote_the_line() {
        let plain = "a.PlainLoginModule required";
        for (line, message) in [
            ("hunter2", "the login module must be PlainLoginModule or ScramLoginModule"),
            ("PlainLoginModule hunter2", SYNTAX_ERROR),
            (&format!("{plain} username=\"a\";"), "password=\"…\" is missing"),
            (&format!("{plain} password=\"hunter2\";"), "username=\"…\" is missing"),
            (
                &format!("{plain} username=\"a\" password=\"hunter2"),
                "a quoted value has no closing quote; write a quote inside a value as \\\"",
            ),
            (&format!("{plain} username=\"a\" password=hunter2 hunter2;"), SYNTAX_ERROR),
            (
                &format!("{plain} username=\"a\" password=\"hunter2\"; {plain};"),
                "must contain one login module and nothing after its ';'",
            ),
            ("a.ScramLoginModule required;", "sasl.mechanism PLAIN needs PlainLoginModule"),
            ("com.sun.security.auth.module.Krb5LoginModule required;", "Kerberos (GSSAPI) is not supported"),
            ("a.OAuthBearerLoginModule required;", "OAUTHBEARER is not supported in this version"),
            ("", SYNTAX_ERROR),
        ] {
            let error = read(line, Mechanism::Plain).expect_err(line);
            assert_eq!(error, message, "{line}");
            assert!(!error.contains("hunter2"));
        }
        let token = "a.ScramLoginModule required username=\"a\" password=\"b\" tokenauth=true;";
        assert!(read(token, Mechanism::ScramSha256).unwrap_err().starts_with("tokenauth"));
        let wrong = read(plain, Mechanism::ScramSha512).unwrap_err();
        assert_eq!(wrong, "sasl.mechanism SCRAM-SHA-512 needs ScramLoginModule");
    }

    /// Quotes the text for Java's tokenizer, and escapes every character that could end the value.
    fn quoted(text: &str) -> String {
        let escaped: String = text
            .chars()
            .map(|c| match c {
                '"' | '\\' => format!("\\{c}"),
                '\n' => "\\n".to_owned(),
                c => c.to_string(),
            })
            .collect();
        format!("\"{escaped}\"")
    }

    /// Generates arbitrary text in which the tokenizer's special characters are frequent.
    fn texts() -> impl Strategy<Value = String> {
        let special = prop::sample::select(vec!['"', '\'', '\\', '\n', ';', '=', ' ', '0', 't']);
        let char = prop_oneof![2 => special, 1 => any::<char>()];
        prop::collection::vec(char, 0..20).prop_map(String::from_iter)
    }

    proptest! {
        #[test]
        fn quoted_credentials_round_trip(username in texts(), password in texts()) {
            let (u, p) = (quoted(&username), quoted(&password));
            for line in [
                format!("a.ScramLoginModule required username={u} password={p};"),
                format!("ScramLoginModule\trequired\n password = {p}\nusername={u}  "),
            ] {
                prop_assert_eq!(read(&line, Mechanism::ScramSha512), Ok((username.clone(), password.clone())));
            }
        }

        /// An error message must not include text that could be a misplaced password.
        #[test]
        fn errors_for_random_input_do_not_quote_the_line(
            parts in prop::collection::vec(
                prop_oneof![
                    Just("a.PlainLoginModule".to_owned()),
                    Just(" required ".to_owned()),
                    Just(" username=".to_owned()),
                    Just("password=\"".to_owned()),
                    Just("hunter2".to_owned()),
                    "[\"'\\\\=;0-9 ]{0,5}",
                    "\\PC{0,10}",
                ],
                0..10,
            ),
        ) {
            if let Err(message) = read(&parts.concat(), Mechanism::Plain) {
                prop_assert!(!message.contains("hunter2"), "{message}");
            }
        }
    }
}
