//! Generates `configuration.md` from the node's flags and from the tables in [`data_path::config`].

use std::cell::RefCell;
use std::collections::BTreeSet;

use clap::{Arg, Args, Command};
use codes::keys;
use data_path::config::topic::{self, retention};
use server::config::{Layer, ServerArgs};
use settings::key::{Key, Section, Update};
use settings::{cluster_keys, filters, link_keys, other_keys};

use super::cli::{ArgumentHelp, arguments};
use super::markdown::{Page, code, code_list, heading_link};

const NODE: &str = "Node settings";
const CLUSTER: &str = "Cluster configs";
const LINK: &str = "Link configs";
const MIRROR: &str = "Mirror topic configs";
const FORMATS: &str = "Value formats";

#[test]
fn the_page_is_current() {
    let mut page = Page::default();
    page.heading(1, "Configuration");
    page.table(
        ["Settings", "Set with"],
        [
            (NODE, "flags of `lockstep server`, environment variables or a TOML file"),
            (CLUSTER, "`lockstep cluster create` and `lockstep cluster update`"),
            (LINK, "`lockstep link create` and `lockstep link update`"),
            (MIRROR, "`lockstep mirror create`"),
        ]
        .map(|(title, set_with)| [heading_link(title), set_with.to_owned()]),
    );
    page.paragraph(&format!(
        "Misspelled keys and invalid values are rejected. Keywords are not case-sensitive in cluster and link\n\
         configs. {} describes filters and references to secrets. The column \"Update\"\n\
         says how a new value takes effect:",
        heading_link(FORMATS)
    ));
    page.table(
        ["Update", "Meaning"],
        [Update::Live, Update::Restart, Update::Never]
            .map(|update| [update_name(update), keys::effect(update)].map(String::from)),
    );
    add_node_settings(&mut page);
    add_cluster_configs(&mut page);
    page.heading(2, LINK);
    link_keys::SECTIONS.iter().for_each(|section| add_section(&mut page, section));
    add_topic_configs(&mut page);
    add_value_formats(&mut page);
    super::assert_current("configuration.md", page.text());
}

#[test]
fn the_documented_variables_are_those_that_a_node_reads() {
    let read = RefCell::new(BTreeSet::new());
    let settings = ServerArgs::default().settings(|name| {
        read.borrow_mut().insert(name.to_owned());
        None
    });
    settings.expect_err("no data directory");
    let flags = flags::<ServerArgs>();
    let documented: BTreeSet<_> = flags.iter().filter_map(|arg| ArgumentHelp::of(arg).variable).collect();
    assert_eq!(documented, read.into_inner());
}

#[test]
fn the_documented_file_keys_are_those_that_a_node_reads() {
    let documented: Vec<String> = flags::<Layer>().iter().map(|arg| arg.get_id().to_string()).collect();
    assert_eq!(documented, Layer::keys());
}

fn flags<A: Args>() -> Vec<Arg> {
    let mut command = A::augment_args(Command::new("server"));
    command.build();
    arguments(&command).cloned().collect()
}

fn add_node_settings(page: &mut Page) {
    page.heading(2, NODE);
    page.paragraph(
        "A flag overrides an environment variable, which overrides the file. `--config FILE` or\n\
         `LOCKSTEP_CONFIG` names the file. A node reads its settings when it starts. Only `data_dir` is required.",
    );
    let row = |arg: Arg| {
        let help = ArgumentHelp::of(&arg);
        let variable = help.variable.expect("every setting has a variable");
        [code(arg.get_id()), code(&arg), code(variable), help.default.unwrap_or_default(), help.description]
    };
    page.table(
        ["File key", "Flag", "Variable", "Default", "Description"],
        flags::<Layer>().into_iter().map(row),
    );
}

fn add_cluster_configs(page: &mut Page) {
    page.heading(2, CLUSTER);
    page.paragraph(
        "A link without `source.cluster` takes the client keys of its source among its own configs.",
    );
    cluster_keys::SECTIONS.iter().for_each(|section| add_section(page, section));
    page.heading(3, "Other names");
    page.table(["Name", "Stored as"], other_keys::ALIASES.iter().map(|(name, key)| [code(name), code(key)]));
    let ignored: BTreeSet<&str> = other_keys::without_effect().collect();
    page.heading(3, "Ignored client keys");
    page.paragraph(&format!(
        "These Kafka client keys have no effect in Lockstep. They are ignored with a warning, so that an\n\
         existing properties file works: {}.",
        code_list(ignored)
    ));
}

fn add_section(page: &mut Page, section: &Section) {
    page.heading(3, section.title);
    let row = |key: &Key| {
        let default = key.default_text().map(|default| code_list(default.split(','))).unwrap_or_default();
        let values = keys::values(key, |name| format!("[{name}](#value-formats)"));
        [code(key), values, default, update_name(key.update).to_owned(), key.help.to_owned()]
    };
    page.table(["Key", "Values", "Default", "Update", "Description"], section.keys.iter().map(row));
}

fn update_name(update: Update) -> &'static str {
    match update {
        Update::Live => "live",
        Update::Restart => "restart",
        Update::Never => "never",
    }
}

fn add_topic_configs(page: &mut Page) {
    let include = code(link_keys::TOPIC_CONFIG_SYNC_INCLUDE);
    page.heading(2, MIRROR);
    page.paragraph(&format!(
        "`lockstep mirror create --config` takes Kafka topic configs. It also takes `{}` and `{}`,\n\
         which override the link's values for that mirror.",
        link_keys::START_OFFSET,
        link_keys::GAP_FILL
    ));
    page.table(
        ["Topic configs", "Value at the mirror", "Can be set with `--config`"],
        [
            [code_list(settings::topic::ALWAYS), "always the source's".to_owned(), "no".to_owned()],
            [
                format!("those in the link's {include}"),
                "the source's".to_owned(),
                format!("only {}", code_list(retention::LIMITS)),
            ],
            [
                code_list(settings::topic::SYNCED_IF_SET),
                format!("the source's if either topic sets it, while {include} has `others`"),
                "yes, as an override".to_owned(),
            ],
            [
                code(topic::durability::MIN_IN_SYNC),
                format!(
                    "raised to the source's as far as one replica is to spare, while {include} has `others`"
                ),
                "yes".to_owned(),
            ],
            ["the held configs below".to_owned(), "fixed".to_owned(), "no".to_owned()],
            [
                code(topic::DEAD_LETTERS),
                "the destination's default, and `true` from the stop on if the source has that".to_owned(),
                "yes".to_owned(),
            ],
            ["all others".to_owned(), "the destination's default".to_owned(), "yes".to_owned()],
        ],
    );
    page.paragraph(&format!(
        "{include} cannot contain configs that depend on the destination's brokers: {}.",
        code_list(settings::topic::NEVER_SYNCED)
    ));
    page.heading(3, "Held configs");
    page.paragraph(
        "An exact copy requires these values. The topic gets the source's values when the mirror stops.",
    );
    let (old_bound, unlimited) = topic::BOUND_BEFORE_3_6;
    let held = topic::HELD.into_iter().map(|(key, value)| [code(key), code(value)]);
    let old = [format!("`{old_bound}` (instead of the two bounds, before Kafka 3.6)"), code(unlimited)];
    let new = [format!("`{}` (from Kafka 4.4 on)", topic::RECORD_LIMIT.0), code(topic::RECORD_LIMIT.1)];
    page.table(["Topic config", "Value"], held.chain([old, new]));
}

fn add_value_formats(page: &mut Page) {
    page.heading(2, FORMATS);
    page.paragraph(
        "A **secret** is the value itself, which Lockstep [stores encrypted](../security.md#secrets), or a reference:\n\
         `file:/PATH`, `env:NAME`, `${file:PATH:KEY}` or `${env:NAME}`. Each node resolves a reference for each\n\
         new connection, so a rotated secret needs no restart.",
    );
    page.paragraph(
        "**Topic filters**, **group filters** and **subject filters** are JSON. `patternType` is `LITERAL`, `PREFIXED` or\n\
         [`REGEX`](../groups-and-acls.md#filters), and\n\
         `filterType` is `INCLUDE` or `EXCLUDE`. An `EXCLUDE` filter overrides an `INCLUDE` filter. These\n\
         filters select every topic, group and subject:",
    );
    page.code_block(&[filters::EVERY_TOPIC, filters::EVERY_GROUP, filters::EVERY_SUBJECT].join("\n"));
    page.paragraph("**ACL filters** are JSON. This filter selects every ACL:");
    page.code_block(settings::acl_filters::EXAMPLE);
}
