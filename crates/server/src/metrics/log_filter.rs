//! Corrects the user's log filter, so that a mistake in it never silences the log.
//!
//! `tracing` reads any unknown word as the name of a module. The filter `warning` would therefore log nothing.

use tracing_subscriber::filter::{Directive, LevelFilter};

const LEVEL_DEFAULT: &str = "info";
const LEVELS: &str = "off, error, warn, info, debug and trace";

/// The crates that a filter can name: those of Lockstep, and the libraries that write to the log.
const PARTS: [&str; 18] = [
    "actors",
    "broker",
    "catalog",
    "consensus",
    "data_path",
    "kafka",
    "lockstep",
    "offset_rules",
    "operations",
    "peers",
    "relay",
    "server",
    "axum",
    "hyper",
    "mio",
    "openraft",
    "ractor",
    "rustls",
];

/// The names that also stand for another crate, each with that crate.
const INCLUDED: [(&str, &str); 4] =
    [("actors", "data_path"), ("actors", "offset_rules"), ("lockstep", "operations"), ("lockstep", "server")];

/// A valid filter, and a warning for each mistake in the user's filter.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LogFilter {
    pub directives: Vec<String>,
    pub warnings: Vec<String>,
}

impl LogFilter {
    pub fn parse(text: &str) -> Self {
        let mut filter = Self::default();
        for directive in text.split(',').map(str::trim).filter(|directive| !directive.is_empty()) {
            filter.add(directive);
        }
        let has_level = filter.directives.iter().any(|directive| level(directive).is_some());
        if filter.directives.is_empty() || (!has_level && !filter.warnings.is_empty()) {
            filter.directives.insert(0, LEVEL_DEFAULT.to_owned());
        }
        filter
    }

    /// Returns the text for `EnvFilter`. A directive also selects the crates that its name includes.
    pub fn to_env_filter(&self) -> String {
        let mut all = Vec::new();
        for directive in &self.directives {
            let included = INCLUDED.iter().filter(|(name, _)| *name == target_of(directive));
            all.extend(included.map(|(name, part)| directive.replacen(name, part, 1)));
        }
        // The last directive for a target wins, so the user's own come last.
        all.extend_from_slice(&self.directives);
        all.join(",")
    }

    fn add(&mut self, directive: &str) {
        let shown = directive.escape_debug();
        let corrected = match directive.split_once('=') {
            // A span filter has its own syntax.
            _ if directive.contains('[') => directive.to_owned(),
            Some((target, word)) => self.target_with_level(target.trim(), word.trim()),
            None => match level(directive) {
                Some(known) => known,
                None if is_part(directive) => directive.to_owned(),
                None => {
                    self.warnings.push(format!(
                        "'{shown}' is neither a log level nor a part of Lockstep, and is ignored; the levels \
                         are {LEVELS}"
                    ));
                    return;
                }
            },
        };
        match corrected.parse::<Directive>() {
            Ok(_) => self.directives.push(corrected),
            Err(_) => {
                self.warnings.push(format!("'{shown}' is ignored; use a filter such as info,actors=debug"))
            }
        }
    }

    fn target_with_level(&mut self, target: &str, word: &str) -> String {
        if !is_part(target) {
            let shown = target.escape_debug();
            let parts = PARTS.join(", ");
            self.warnings.push(format!("'{shown}' is not a part of Lockstep; the parts are {parts}"));
        }
        // `tracing` reads `actors=` as `actors=trace`.
        let known = if word.is_empty() { Some(String::new()) } else { level(word) };
        let known = known.unwrap_or_else(|| {
            let shown = word.escape_debug();
            self.warnings.push(format!(
                "'{shown}' is not a log level, so {LEVEL_DEFAULT} applies; the levels are {LEVELS}"
            ));
            LEVEL_DEFAULT.to_owned()
        });
        format!("{target}={known}")
    }
}

/// Returns the name that `tracing` has for a level.
fn level(word: &str) -> Option<String> {
    let word = if word.eq_ignore_ascii_case("warning") { "warn" } else { word };
    word.parse::<LevelFilter>().ok().map(|_| word.to_ascii_lowercase())
}

fn target_of(directive: &str) -> &str {
    directive.split(['[', '=']).next().unwrap_or(directive)
}

fn is_part(target: &str) -> bool {
    let name = target.split("::").next().unwrap_or(target);
    PARTS.contains(&name)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tracing_subscriber::EnvFilter;
    use tracing_subscriber::filter::Targets;

    use super::*;

    #[test]
    fn mistakes_get_a_warning_and_the_default_level() {
        for (text, directives, warnings) in [
            ("warning", "warn", 0),
            (" WARNING , actors = Warning", "warn,actors=warn", 0),
            ("off", "off", 0),
            ("actors::sync=debug", "actors::sync=debug", 0),
            ("consensus", "consensus", 0),
            ("[task{link=a}]=debug", "[task{link=a}]=debug", 0),
            (" ", "info", 0),
            ("verbose", "info", 1),
            ("error,verbose", "error", 1),
            ("actors=loud", "info,actors=info", 1),
            ("actor=debug", "info,actor=debug", 1),
            ("[task=debug", "info", 1),
        ] {
            let filter = LogFilter::parse(text);
            assert_eq!(filter.directives.join(","), directives, "{text}");
            assert_eq!(filter.warnings.len(), warnings, "{text}");
        }
    }

    #[test]
    fn a_name_selects_the_crates_that_it_includes_unless_they_are_named() {
        for (text, target, is_selected) in [
            ("lockstep=debug", "server::peering::search", true),
            ("lockstep=debug", "lockstep::audit", true),
            ("lockstep", "operations::secrets::keeper", true),
            ("lockstep=debug", "data_path::partition", false),
            ("lockstep::audit=debug", "server::node", false),
            ("server=warn,lockstep=debug", "server::node", false),
            ("info,actors=debug", "actors::sync", true),
            ("info,actors=debug", "data_path::pipeline::fetcher", true),
            ("info,actors=debug", "offset_rules::plan", true),
            ("debug,actors=warn", "data_path::pipeline", false),
            ("data_path=debug,actors=warn", "data_path::lease", true),
        ] {
            let filter = LogFilter::parse(text);
            assert!(filter.warnings.is_empty(), "{text}");
            let targets: Targets = filter.to_env_filter().parse().unwrap();
            assert_eq!(targets.would_enable(target, &tracing::Level::DEBUG), is_selected, "{text}: {target}");
        }
    }

    proptest! {
        #[test]
        fn every_text_yields_a_valid_filter(text in "(info|actors|warning|[=,: \\[\\]{}]|\\PC){0,8}") {
            let filter = LogFilter::parse(&text);
            prop_assert!(!filter.directives.is_empty());
            prop_assert!(EnvFilter::try_new(filter.to_env_filter()).is_ok());
        }
    }
}
