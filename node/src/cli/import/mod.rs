//! `lockstep import mm2`: turns a MirrorMaker 2 configuration into a file for `apply`. It contacts nobody.

mod cluster;
mod flow;
mod settings;
mod strimzi;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use self::flow::Flow;
use self::settings::Settings;
use super::declarative::file::{self, Document};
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
        /// mm2.properties, Strimzi's KafkaMirrorMaker2 resource, or - for stdin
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

/// Returns the document, and the lines that say what became of each key.
fn import(text: &str) -> Result<(Document, Vec<String>), String> {
    let is_kind = |line: &str| {
        !line.trim_start().starts_with('#') && line.contains("kind") && line.contains(strimzi::KIND)
    };
    let mut settings =
        if text.lines().any(is_kind) { strimzi::read(text)? } else { Settings::from_properties(text) };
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
