use proptest::prelude::*;

use super::*;

fn read(line: &str) -> Result<(String, String), String> {
    let jaas = Jaas::parse(line)?;
    let option = |name: &str| jaas.get(name).unwrap_or_default().to_owned();
    Ok((option("username"), option("password")))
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
        ("username=a /* password=old */ password=\"b//c\"; // the end", "a", "b//c"),
        ("// the user\nusername=a/* bare */ \"password\"=b password=c;", "a", "c"),
        ("username=\"a\npassword=b;", "a", "b"),
    ] {
        assert_eq!(read(&format!("{plain}{options}")), Ok((username.into(), password.into())), "{options}");
    }
    assert_eq!(Jaas::parse("'a.B' \"OPTIONAL\";").unwrap().module(), "B");
}

#[test]
fn a_slash_in_a_bare_value_never_shortens_the_value() {
    assert_eq!(read("M required username=a password=b/c//d;"), Ok(("a".into(), "b/c//d".into())));
    assert_eq!(read("/* first */ M required username=a password=b/c;"), Err(SYNTAX_ERROR.into()));
}

#[test]
fn errors_do_not_quote_the_line() {
    for (line, message) in [
        ("", SYNTAX_ERROR),
        ("hunter2", SYNTAX_ERROR),
        ("M hunter2", SYNTAX_ERROR),
        ("M required password=hunter2 hunter2;", SYNTAX_ERROR),
        (
            "M required password=\"hunter2",
            "a quoted value has no closing quote; write a quote inside a value as \\\"",
        ),
        (
            "M required password=\"hunter2\"; M required;",
            "must contain one login module and nothing after its ';'",
        ),
    ] {
        assert_eq!(read(line).expect_err(line), message, "{line}");
    }
}

/// Quotes the text for Java's tokenizer, and escapes every character that could end the value.
fn quoted(text: &str) -> String {
    let escaped: String = text
        .chars()
        .map(|c| match c {
            '"' | '\\' => format!("\\{c}"),
            '\n' => "\\n".to_owned(),
            '\r' => "\\r".to_owned(),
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

/// Generates the spaces and comments that Java's tokenizer skips.
fn gaps() -> impl Strategy<Value = String> {
    let gap = prop_oneof!["[ \t\r\n]", " /\\* [a-z=;\"'* \n]{0,9} \\*/ ", " //? [a-z=;\"'*/ ]{0,9}\n"];
    prop::collection::vec(gap, 1..3).prop_map(|gaps| gaps.concat())
}

proptest! {
    #[test]
    fn comments_between_any_tokens_are_skipped(
        (username, password) in (texts(), texts()),
        gaps in prop::collection::vec(gaps(), 9),
    ) {
        let (u, p) = (quoted(&username), quoted(&password));
        let tokens = ["a.PlainLoginModule", "required", "username", "=", &*u, "password", "=", &*p, ";"];
        let line: String = tokens.iter().zip(&gaps).flat_map(|(token, gap)| [*token, gap.as_str()]).collect();
        prop_assert_eq!(read(&format!("/* first */ {line}")), Ok((username, password)));
    }

    #[test]
    fn quoted_credentials_round_trip(username in texts(), password in texts()) {
        let (u, p) = (quoted(&username), quoted(&password));
        for line in [
            format!("a.ScramLoginModule required username={u} password={p};"),
            format!("ScramLoginModule\trequired\n password = {p}\nusername={u}  "),
        ] {
            prop_assert_eq!(read(&line), Ok((username.clone(), password.clone())));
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
        if let Err(message) = read(&parts.concat()) {
            prop_assert!(!message.contains("hunter2"), "{message}");
        }
    }
}
