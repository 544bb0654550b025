//! Rewrites Java's regular expressions into the syntax of a REGEX filter. Names are taken to be ASCII.

use std::iter::Peekable;
use std::str::Chars;

type Rest<'a> = Peekable<Chars<'a>>;

/// Returns `pattern` without the syntax that only Java has, apart from look-around. Inside a class, parentheses
/// and `|` are escaped, so that [`outer_chars`] need not know classes.
pub fn translate(pattern: &str) -> Result<String, String> {
    let (mut text, mut rest) = (String::new(), pattern.chars().peekable());
    while let Some(c) = rest.next() {
        match c {
            '\\' => text += &escape(&mut rest)?,
            '[' => text += &class(&mut rest)?,
            '*' | '+' | '?' | '}' if rest.next_if_eq(&'+').is_some() => {
                // At the very end, nothing could take the characters that a repetition gives back.
                if rest.peek().is_some() || text.ends_with(')') {
                    return Err(format!(
                        "'{c}+' is a possessive repetition; write '{c}' if it selects the same names"
                    ));
                }
                text.push(c);
            }
            _ => text.push(c),
        }
    }
    Ok(text)
}

/// Translates a class whose `[` has been read.
fn class(rest: &mut Rest<'_>) -> Result<String, String> {
    let (mut text, mut depth, mut follows_set) = (String::from("["), 1, false);
    while depth > 0 {
        let c = rest.next().ok_or("a '[' is not closed")?;
        let is_set = c == '\\' && rest.peek().is_some_and(|next| "dDwWsSpPhH".contains(*next));
        match c {
            '\\' => text += &escape(rest)?,
            '(' | ')' | '|' | '~' | ':' => text.extend(['\\', c]),
            '-' if follows_set || text.ends_with('-') => text += r"\-",
            ']' if text == "[" || text == "[^" => text += r"\]",
            _ => {
                depth += i32::from(c == '[') - i32::from(c == ']');
                text.push(c);
            }
        }
        follows_set = is_set;
    }
    Ok(text)
}

/// Translates an escape whose backslash has been read.
fn escape(rest: &mut Rest<'_>) -> Result<String, String> {
    Ok(match rest.next().ok_or("it ends with a backslash")? {
        'Q' => {
            let mut quoted = String::new();
            while let Some(c) = rest.next().filter(|c| *c != '\\' || rest.next_if_eq(&'E').is_none()) {
                quoted.push(c);
            }
            regex::escape(&quoted)
        }
        letter @ ('p' | 'P') => {
            let name: String = match rest.next_if_eq(&'{') {
                Some(_) => rest.take_while(|c| *c != '}').collect(),
                None => rest.take(1).collect(),
            };
            let class =
                posix_class(&name).ok_or(r"a \p class is unknown; list its characters, as in [a-z0-9]")?;
            format!("[[:{}{class}:]]", if letter == 'P' { "^" } else { "" })
        }
        'h' => "[[:blank:]]".into(),
        'H' => "[[:^blank:]]".into(),
        'A' | 'G' => "^".into(),
        'Z' | 'z' => "$".into(),
        c @ ('<' | '>' | '_') => c.into(),
        c => format!("\\{c}"),
    })
}

fn posix_class(name: &str) -> Option<&'static str> {
    Some(match name.trim_start_matches("Is").trim_start_matches("java") {
        "Alpha" | "Alphabetic" | "Letter" | "Latin" | "L" => "alpha",
        "Lower" | "Lowercase" | "LowerCase" | "Ll" => "lower",
        "Upper" | "Uppercase" | "UpperCase" | "Lu" => "upper",
        "Digit" | "N" | "Nd" => "digit",
        "Alnum" | "LetterOrDigit" | "LD" => "alnum",
        "Punct" | "Punctuation" | "P" => "punct",
        "Space" | "Whitespace" | "White_Space" => "space",
        "ASCII" | "InBasicLatin" => "ascii",
        "XDigit" => "xdigit",
        "Graph" => "graph",
        "Print" => "print",
        "Blank" => "blank",
        "Cntrl" => "cntrl",
        _ => return None,
    })
}

/// Returns the unescaped characters of a translated pattern that are outside all groups, with their positions. The
/// parentheses of the outermost groups are included.
fn outer_chars(pattern: &str) -> impl Iterator<Item = (usize, char)> {
    let (mut depth, mut is_escaped) = (0, false);
    pattern.char_indices().filter(move |&(_, c)| {
        if std::mem::take(&mut is_escaped) {
            return false;
        }
        is_escaped = c == '\\';
        depth += i32::from(c == '(') - i32::from(c == ')');
        depth == i32::from(c == '(')
    })
}

/// Splits a translated pattern at each `|` outside its groups.
pub fn alternatives(pattern: &str) -> impl Iterator<Item = &str> {
    let ends = outer_chars(pattern).filter(|(_, c)| *c == '|').map(|(at, _)| at).chain([pattern.len()]);
    let mut start = 0;
    ends.map(move |end| &pattern[std::mem::replace(&mut start, end + 1)..end])
}

/// Finds the first outermost group that begins with `opening`. Returns the text before, inside and after it.
pub fn group<'a>(pattern: &'a str, opening: &str) -> Option<(&'a str, &'a str, &'a str)> {
    let mut outer = outer_chars(pattern);
    let (start, _) = outer.find(|(at, _)| pattern[*at..].starts_with(opening))?;
    let (end, _) = outer.next()?;
    Some((&pattern[..start], pattern.get(start + opening.len()..end)?, &pattern[end + 1..]))
}
