//! `lockstep import mm2`: turns a MirrorMaker 2 configuration into a file for `apply`. It contacts nobody.

mod cluster;
mod connectors;
mod flow;
mod patterns;
mod settings;
mod strimzi;
mod strimzi_cluster;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::PathBuf;

use actors::config::link_keys::TOPIC_PREFIX;
use clap::{Args, Subcommand};

use self::flow::Flow;
use self::settings::Settings;
use super::declarative::file::{self, Document, LinkSpec};
use super::failure::Failure;
use super::output::{self, Format};

const EXAMPLE: &str = "Example:\n  lockstep import mm2 mm2.properties > links.yaml";
/// Each pair of clusters is a possible flow.
const CLUSTERS_MAX: usize = 100;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLE)]
pub struct ImportCommand {
    #[command(subcommand)]
    tool: Tool,
}

#[derive(Debug, Subcommand)]
enum Tool {
    /// Print the file for 'lockstep apply' that replaces a MirrorMaker 2 configuration
    #[command(after_help = EXAMPLE)]
    Mm2 {
        /// mm2.properties, Strimzi's KafkaMirrorMaker2 resource, Kafka Connect's connector configs, or - for stdin
        file: PathBuf,
    },
}

impl ImportCommand {
    pub fn run(self) -> Result<(), Failure> {
        let Tool::Mm2 { file } = self.tool;
        let (document, report) = import(&file::read_text(&file)?)
            .map_err(|problems| Failure::new(format!("cannot import {}:\n{problems}", file.display())))?;
        output::print_message(&report.join("\n"));
        let yaml = document.to_yaml()?;
        output::show(Format::Human, &serde_json::Value::Null, || yaml)
    }
}

/// Reads the keys from any of the forms in which MirrorMaker 2 is configured.
fn read(text: &str) -> Result<Settings, String> {
    let is_kind = |line: &str| {
        !line.trim_start().starts_with('#') && line.contains("kind") && line.contains(strimzi::KIND)
    };
    if text.lines().any(is_kind) {
        return strimzi::read(text);
    }
    if text.trim_start().starts_with(['{', '[']) {
        return connectors::read_json(text);
    }
    let properties = Settings::from_properties(text);
    if !properties.all.iter().any(|setting| setting.key == connectors::CLASS) {
        return Ok(properties);
    }
    let settings = connectors::read(vec![properties.all])?;
    Ok(Settings { refusals: properties.refusals, ..settings })
}

/// Returns a warning for each two links that mirror unprefixed topics in opposite directions.
fn opposite_flows(links: &[LinkSpec]) -> Vec<String> {
    let unprefixed = || links.iter().filter(|link| !link.configs.contains_key(TOPIC_PREFIX.name));
    let warning = |link: &LinkSpec| {
        let back = unprefixed().find(|back| {
            back.source.as_ref() == Some(&link.destination) && link.source.as_ref() == Some(&back.destination)
        })?;
        (link.name < back.name).then(|| {
            format!(
                "links '{}' and '{}': a topic that clients write on both clusters cannot be mirrored under its own \
                 name; give each link a {}",
                link.name, back.name, TOPIC_PREFIX.name
            )
        })
    };
    unprefixed().filter_map(warning).collect()
}

/// Returns the document, and the lines that say what became of each key.
fn import(text: &str) -> Result<(Document, Vec<String>), String> {
    let mut settings = read(text)?;
    let (list, _) = settings.take(&["clusters".into()], "mapped to clusters").unwrap_or_default();
    let aliases: BTreeSet<&str> = list.split(',').map(str::trim).filter(|alias| !alias.is_empty()).collect();
    if !(2..=CLUSTERS_MAX).contains(&aliases.len()) {
        return Err(format!(
            "clusters: must list 2 to {CLUSTERS_MAX} aliases, separated by commas; give mm2.properties or a {} resource",
            strimzi::KIND
        ));
    }
    let (mut document, mut scopes, mut off) = (Document::default(), Vec::new(), Vec::new());
    for &source in &aliases {
        for &target in aliases.iter().filter(|target| **target != source) {
            let scope = format!("{source}->{target}.");
            scopes.push(scope.clone());
            let mut flow = Flow { settings: &mut settings, source, target };
            if !flow.flag("enabled", false, "mapped: an enabled flow is a link") {
                off.push(scope);
                continue;
            }
            document.links.push(flow.import());
            for alias in [source, target] {
                if document.clusters.iter().all(|cluster| cluster.name != alias) {
                    document.clusters.push(cluster::import(&mut settings, alias, &scope, alias == source));
                }
            }
        }
    }
    if document.links.is_empty() {
        settings.refusals.push(
            "no flow is enabled; set SOURCE->TARGET.enabled=true with two aliases from 'clusters'".into(),
        );
    }
    if !settings.refusals.is_empty() {
        settings.refusals.dedup();
        return Err(settings.refusals.join("\n"));
    }
    settings.warnings.extend(opposite_flows(&document.links));
    scopes.extend(aliases.iter().map(|alias| format!("{alias}.")));
    let mut report = settings.report(&scopes, &off);
    report.extend(settings.warnings.iter().map(|warning| format!("warning: {warning}")));
    report.push(
        "warning: a topic that MirrorMaker 2 has filled seldom has its source's offsets; choose another \
         cluster.link.prefix, or try 'lockstep mirror create --adopt'"
            .into(),
    );
    Ok((document, report))
}
