//! The flags that select topics and groups. The node translates them into configs.

use api_model::Selection;
use clap::Args;

#[derive(Debug, Args)]
pub struct SelectionFlags {
    /// Mirror these source topics, now and when they appear. In a glob, * matches any text and ? one character
    #[arg(long, value_name = "GLOB,…", value_delimiter = ',')]
    topics: Option<Vec<String>>,
    /// Create no mirrors for these topics. Existing mirrors keep running
    #[arg(long, value_name = "GLOB,…", value_delimiter = ',')]
    exclude_topics: Option<Vec<String>>,
    /// Sync the committed offsets of these consumer groups
    #[arg(long, value_name = "GLOB,…", value_delimiter = ',')]
    groups: Option<Vec<String>>,
    /// Do not sync the committed offsets of these consumer groups
    #[arg(long, value_name = "GLOB,…", value_delimiter = ',')]
    exclude_groups: Option<Vec<String>>,
}

impl SelectionFlags {
    /// Returns `None` without any flag, because a request with a selection also asks for a plan.
    pub fn to_request(&self, all: bool) -> Option<Selection> {
        let list = |globs: &Option<Vec<String>>| -> Option<Vec<String>> {
            Some(globs.as_ref()?.iter().map(|glob| glob.trim().to_owned()).collect())
        };
        // An empty value removes the exclusions. In the other flags it is an error, which the node reports.
        let exclusions = |globs| list(globs).map(|globs| if globs == [""] { Vec::new() } else { globs });
        let selection = Selection {
            all,
            topics: list(&self.topics),
            exclude_topics: exclusions(&self.exclude_topics),
            groups: list(&self.groups),
            exclude_groups: exclusions(&self.exclude_groups),
        };
        (selection != Selection::default()).then_some(selection)
    }
}
