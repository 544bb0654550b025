//! Parses the value of `sasl.jaas.config`, such as `org.apache.kafka.common.security.plain.PlainLoginModule
//! required username="u" password="p";`.
//!
//! A value is either a bare word or a quoted string with backslash escapes. Error messages never include any
//! part of the line, because any part could be a misplaced password.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use super::ConfigError;
use super::access::SecretAccess;
use super::secret::SecretValue;

const SYNTAX_ERROR: &str = "must be a login module, a flag and options, such as \
                            org.apache.kafka.common.security.scram.ScramLoginModule required username=\"…\" \
                            password=\"…\";";

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// One login module with its options. It has no Debug output, because it holds secrets.
pub(crate) struct Jaas {
    class: String,
    options: BTreeMap<String, String>,
}

/// A way to split a line into tokens. A line is read in the first syntax that accepts it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    /// There are no comments, so a bare word can contain `/`. A quoted value can span lines.
    Simple,
    /// The syntax of `java.io.StreamTokenizer` as Kafka sets it up. `/*` starts a block comment, and any other
    /// `/` starts a line comment. A line break ends a quoted value.
    Java,
}

impl Jaas {
    /// Resolves the value and parses it. This may block on the file system.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the key and does not quote the line.
    pub fn read(value: &SecretValue, secrets: &SecretAccess) -> Result<Self, ConfigError> {
        let line = value.resolve_text(secrets)?;
        Self::parse(&String::from_utf8_lossy(line.reveal()))
            .map_err(|message| ConfigError::new(value.key(), message))
    }

    /// Parses a line. If an option is repeated, its last value counts.
    ///
    /// # Errors
    /// Returns a description of the problem that does not quote the line.
    pub fn parse(line: &str) -> Result<Self, String> {
        Self::parse_as(line, Syntax::Simple).or_else(|simple| {
            Self::parse_as(line, Syntax::Java)
                .map_err(|java| if simple == SYNTAX_ERROR { java } else { simple })
        })
    }

    fn parse_as(line: &str, syntax: Syntax) -> Result<Self, String> {
        let mut tokens = Tokens { rest: line.chars().peekable(), syntax };
        let (class, flag) = (tokens.text()?, tokens.text()?);
        if !FLAGS.iter().any(|known| flag.eq_ignore_ascii_case(known)) {
            return Err(SYNTAX_ERROR.into());
        }
        let mut options = BTreeMap::new();
        while tokens.peek().is_some_and(|next| next != ';') {
            let name = tokens.text()?;
            if !tokens.consume('=') {
                return Err(SYNTAX_ERROR.into());
            }
            options.insert(name, tokens.text()?);
        }
        // The final semicolon is optional. If a comment has swallowed it, that comment is probably the rest of
        // an unquoted value.
        if !tokens.consume(';') && syntax == Syntax::Java && line.trim_end().ends_with(';') {
            return Err(SYNTAX_ERROR.into());
        }
        if tokens.peek().is_some() {
            return Err("must contain one login module and nothing after its ';'".into());
        }
        Ok(Self { class, options })
    }

    /// Returns the name of the login module without its package, which shaded libraries change.
    pub fn module(&self) -> &str {
        self.class.rsplit('.').next().unwrap_or_default()
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    /// Returns the options whose name starts with `prefix`, without that prefix.
    pub fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.options
            .iter()
            .filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }
}

struct Tokens<'a> {
    rest: Peekable<Chars<'a>>,
    syntax: Syntax,
}

impl Syntax {
    fn is_space(self, c: char) -> bool {
        match self {
            Self::Simple => c.is_whitespace(),
            Self::Java => c <= ' ',
        }
    }

    fn ends_word(self, c: char) -> bool {
        self.is_space(c) || "=;\"'".contains(c) || (self == Self::Java && c == '/')
    }
}

impl Tokens<'_> {
    /// Skips spaces and comments, and returns the next character.
    fn peek(&mut self) -> Option<char> {
        let syntax = self.syntax;
        loop {
            while self.rest.next_if(|c| syntax.is_space(*c)).is_some() {}
            if syntax == Syntax::Simple || self.rest.next_if_eq(&'/').is_none() {
                return self.rest.peek().copied();
            }
            if self.rest.next_if_eq(&'*').is_some() {
                while self.rest.next()? != '*' || self.rest.next_if_eq(&'/').is_none() {}
            } else {
                while self.rest.next_if(|c| !matches!(c, '\n' | '\r')).is_some() {}
            }
        }
    }

    fn consume(&mut self, wanted: char) -> bool {
        self.peek().is_some() && self.rest.next_if_eq(&wanted).is_some()
    }

    /// Reads a bare word or a quoted string.
    fn text(&mut self) -> Result<String, String> {
        if let Some(quote @ ('"' | '\'')) = self.peek() {
            self.rest.next();
            return self.quoted(quote);
        }
        let syntax = self.syntax;
        let word: String = std::iter::from_fn(|| self.rest.next_if(|c| !syntax.ends_word(*c))).collect();
        if word.is_empty() { Err(SYNTAX_ERROR.into()) } else { Ok(word) }
    }

    fn quoted(&mut self, quote: char) -> Result<String, String> {
        let unclosed = "a quoted value has no closing quote; write a quote inside a value as \\\"";
        let mut text = String::new();
        loop {
            match self.rest.next().ok_or(unclosed)? {
                c if c == quote => return Ok(text),
                '\n' | '\r' if self.syntax == Syntax::Java => return Ok(text),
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
mod tests;
