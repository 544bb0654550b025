//! `lockstep import mm2`: turns a MirrorMaker 2 configuration into a file for `apply`. It contacts nobody.

mod cluster;
mod connectors;
mod filters;
mod flow;
mod java_regex;
mod layouts;
mod link;
mod patterns;
mod policy;
#[cfg(test)]
mod selection_tests;
mod settings;
mod strimzi;
mod strimzi_cluster;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use self::cluster::Clusters;
use self::filters::distinct;
use self::flow::Flow;
use self::link::Draft;
use self::policy::NAME_BYTES_MAX;
use self::settings::{FLOWS_MAX, FlowKeys, Settings};
use super::declarative::file::{self, Document, LinkSpec, unique_name};
use super::declarative::wanted::Reader;
use super::failure::Failure;
use super::kubernetes::Resource;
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
        /// mm2.properties, Strimzi's KafkaMirrorMaker2 resource, Kafka Connect's connector configs, or - for stdin.
        /// Resources and connectors may be in several files
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
}

impl ImportCommand {
    pub fn run(self) -> Result<(), Failure> {
        let Tool::Mm2 { files } = self.tool;
        let texts = files.iter().map(|path| Ok((path.display().to_string(), file::read_text(path)?)));
        let texts = texts.collect::<Result<Vec<_>, Failure>>()?;
        let settings = match &texts[..] {
            [(_, text)] => read(text),
            several => read_several(several),
        };
        let names = Vec::from_iter(texts.iter().map(|(name, _)| name.as_str())).join(", ");
        let (document, report) = settings
            .and_then(convert)
            .map_err(|problems| Failure::new(format!("cannot import {names}:\n{problems}")))?;
        output::print_message(&report.join("\n"));
        let yaml = document.to_yaml()?;
        output::show(Format::Human, &serde_json::Value::Null, || yaml)
    }
}

/// The forms in which MirrorMaker 2 is configured. JSON has lost its comments.
enum Form {
    Strimzi(String),
    Json(String),
    Properties,
}

impl Form {
    fn of(text: &str) -> Self {
        let is_kind = |line: &str| {
            !line.trim_start().starts_with('#') && line.contains("kind") && line.contains(strimzi::KIND)
        };
        let json = connectors::without_comments(text);
        let is_json = json.trim_start().starts_with(['{', '[']);
        let text = if is_json { json } else { text.to_owned() };
        match (text.lines().any(is_kind), is_json) {
            (true, _) => Self::Strimzi(text),
            (false, true) => Self::Json(text),
            (false, false) => Self::Properties,
        }
    }
}

/// Reads the keys of one file.
fn read(text: &str) -> Result<Settings, String> {
    let settings = match Form::of(text) {
        Form::Strimzi(text) => return strimzi::read(&file::parse_yaml(&text)?),
        Form::Json(json) => connectors::configs_in(&json).and_then(connectors::read),
        Form::Properties => read_properties(text),
    };
    let expected = format!("mm2.properties, connector configs or a {} resource", strimzi::KIND);
    settings.map_err(|problem| Resource::find(text).map_or(problem, |resource| resource.refusal(&expected)))
}

/// Reads the resources or the connectors of several files, each given with its name.
fn read_several(files: &[(String, String)]) -> Result<Settings, String> {
    let (mut resources, mut configs, mut refusals) = (Vec::new(), Vec::new(), Vec::new());
    for (name, text) in files {
        let in_file = |problem: String| format!("{name}: {problem}");
        let mut found = match Form::of(text) {
            Form::Strimzi(text) => {
                resources.extend(file::parse_yaml::<serde_json::Value>(&text).map_err(in_file)?);
                continue;
            }
            Form::Json(json) => connectors::configs_in(&json).map_err(in_file)?,
            Form::Properties => {
                let properties = Settings::from_properties(text);
                refusals.extend(properties.refusals.into_iter().map(in_file));
                let is_connector = properties.all.iter().any(|setting| setting.key == connectors::CLASS);
                Vec::from_iter(is_connector.then_some(properties.all))
            }
        };
        if found.is_empty() {
            return Err(in_file(format!(
                "has neither {} nor a {} resource; import each mm2.properties alone",
                connectors::CLASS,
                strimzi::KIND
            )));
        }
        found.iter_mut().flatten().for_each(|setting| setting.label.insert_str(0, &format!("{name}: ")));
        configs.extend(found);
    }
    let mut settings = match (resources.is_empty(), configs.is_empty()) {
        (true, _) => connectors::read(configs)?,
        (false, true) => strimzi::read(&resources)?,
        (false, false) => {
            return Err("the files have both resources and connector configs; import each kind alone".into());
        }
    };
    settings.refusals.extend(refusals);
    Ok(settings)
}

fn read_properties(text: &str) -> Result<Settings, String> {
    let properties = Settings::from_properties(text);
    if !properties.all.iter().any(|setting| setting.key == connectors::CLASS) {
        return with_listed_flows(properties);
    }
    // A line that could not be read may be the cause of the problem.
    let mut settings = connectors::read(vec![properties.all])
        .map_err(|problem| [&properties.refusals[..], &[problem]].concat().join("\n"))?;
    settings.refusals = properties.refusals;
    Ok(settings)
}

/// Adds a flow for each pair of the clusters that `mm2.properties` lists.
fn with_listed_flows(mut settings: Settings) -> Result<Settings, String> {
    let (list, _) = settings.take_resolved(&["clusters".into()], "mapped to clusters").unwrap_or_default();
    settings.aliases =
        list.split(',').map(str::trim).filter(|alias| !alias.is_empty()).map(str::to_owned).collect();
    if settings.aliases.len() < 2 {
        let advice = format!(
            "clusters: must list 2 to {CLUSTERS_MAX} aliases, separated by commas; give mm2.properties or a {} resource",
            strimzi::KIND
        );
        return Err([settings.refusals, vec![advice]].concat().join("\n"));
    }
    check_aliases(&settings.aliases)?;
    for source in &settings.aliases {
        settings.flows.extend(settings.aliases.iter().filter(|target| *target != source).map(|target| {
            FlowKeys {
                source: source.clone(),
                target: target.clone(),
                scope: format!("{source}->{target}."),
                clusters_scope: String::new(),
                kafka_major: None,
            }
        }));
    }
    Ok(settings)
}

fn check_aliases(aliases: &BTreeSet<String>) -> Result<(), String> {
    match aliases.len() > CLUSTERS_MAX || aliases.iter().any(|alias| alias.len() > NAME_BYTES_MAX) {
        true => Err(format!(
            "clusters: a file may have {CLUSTERS_MAX} aliases of at most {NAME_BYTES_MAX} characters"
        )),
        false => Ok(()),
    }
}

#[cfg(test)]
fn import(text: &str) -> Result<(Document, Vec<String>), String> {
    convert(read(text)?)
}

/// Names the links and writes them.
fn links(drafts: Vec<Draft>, settings: &mut Settings) -> Vec<LinkSpec> {
    let (mut links, mut names) = (Vec::<LinkSpec>::new(), BTreeSet::new());
    for mut draft in drafts {
        let name = unique_name(&mut names, &format!("{}-{}", draft.source, draft.destination), '-');
        let is_parallel = |link: &&LinkSpec| {
            link.source.as_ref() == Some(&draft.source) && link.destination == draft.destination
        };
        if let Some(other) = links.iter().find(is_parallel) {
            draft.warnings.push(format!(
                "has the clusters of link '{}' but other settings; only one of them can create each mirror topic",
                other.name
            ));
        }
        match draft.finish(name.clone()) {
            Ok((link, warnings)) => {
                settings.warnings.extend(warnings.iter().map(|warning| format!("link '{name}': {warning}")));
                links.push(link);
            }
            Err(problem) => settings.refusals.push(format!("link '{name}': {problem}")),
        }
    }
    links
}

/// Returns the problems for which `apply` would refuse the document before it contacts a node.
fn problems_of_apply(document: &Document) -> Result<Vec<String>, String> {
    let mut reader = Reader::new(&|_| None);
    for document in file::parse_yaml(&document.to_yaml().map_err(|failure| failure.message)?)? {
        reader.add("the result", document);
    }
    Ok(reader.problems)
}

/// Returns the document, and the lines that say what became of each key.
fn convert(mut settings: Settings) -> Result<(Document, Vec<String>), String> {
    check_aliases(&settings.aliases)?;
    let (mut clusters, mut drafts) = (Clusters::default(), Vec::new());
    let (mut scopes, mut off) = (BTreeSet::new(), Vec::new());
    for keys in std::mem::take(&mut settings.flows) {
        scopes.insert(keys.scope.clone());
        scopes.extend(settings.aliases.iter().map(|alias| format!("{}{alias}.", keys.clusters_scope)));
        let mut flow = Flow { settings: &mut settings, keys: &keys, draft: Draft::default() };
        if !flow.flag("enabled", false, "mapped: an enabled flow is a link") {
            off.push(keys.scope);
            continue;
        }
        if drafts.len() == FLOWS_MAX {
            return Err(format!("the file enables more than {FLOWS_MAX} flows; split it into several files"));
        }
        [flow.draft.source, flow.draft.destination] = clusters.add(flow.settings, &keys);
        flow.import().add_to(&mut drafts);
    }
    if drafts.is_empty() {
        settings.refusals.push(
            "no flow is enabled; set SOURCE->TARGET.enabled=true with two aliases from 'clusters'".into(),
        );
    }
    settings.warnings.extend(layouts::review(&mut drafts));
    let document = Document { clusters: clusters.finish(&mut settings), links: links(drafts, &mut settings) };
    if settings.refusals.is_empty() {
        settings.refusals = problems_of_apply(&document)?;
    }
    if !settings.refusals.is_empty() {
        return Err(distinct(&settings.refusals).join("\n"));
    }
    let mut report = settings.report(&Vec::from_iter(scopes), &off);
    report.extend(settings.warnings.iter().map(|warning| format!("warning: {warning}")));
    report.push(
        "warning: a topic that MirrorMaker 2 has filled seldom has its source's offsets; choose another \
         cluster.link.prefix, or try 'lockstep mirror create --adopt'"
            .into(),
    );
    report.push(
        "warning: the first copy of a compacted topic can show tombstones to its consumers; start them when their mirror \
         is ACTIVE"
            .into(),
    );
    Ok((document, distinct(&report)))
}
