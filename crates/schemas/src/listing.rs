//! Reads a registry's lists page by page.
//!
//! Some registries lack `GET /schemas`, ignore its parameters or leave versions out. Its results therefore only save
//! requests, and nothing is concluded from a missing entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::Result;
use crate::client::{Error, optional};
use crate::registry::{Registry, split_context};
use crate::version::Version;

/// The prefix `:*:` selects the subjects of all contexts.
const EVERY_CONTEXT: &str = "&subjectPrefix=%3A%2A%3A";
const SUBJECTS_PER_PAGE: usize = 5_000;
const SCHEMAS_PER_PAGE: usize = 250;
/// These limits bound the memory and the time that one list takes.
const ENTRIES_MAX: usize = 200_000;
const NAME_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The versions of a subject beyond this size are read one by one.
const SUBJECT_BYTES_MAX: usize = 1024 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) struct Latest {
    pub version: i32,
    pub id: i32,
}

#[derive(Deserialize)]
struct Listed {
    subject: String,
    version: i32,
    id: i32,
}

/// The versions of one subject.
#[derive(Default)]
pub(crate) struct Versions {
    pub all: BTreeSet<i32>,
    pub live: BTreeSet<i32>,
    /// The versions that a list has returned whole.
    pub loaded: BTreeMap<i32, Version>,
}

impl Registry {
    /// Hands each page to `take` until it returns false. A short page is not the end, because a registry may cap the limit.
    async fn pages<T: DeserializeOwned>(
        &self,
        path: &str,
        mut limit: usize,
        mut take: impl FnMut(Vec<T>) -> bool,
    ) -> Result<()> {
        let mut offset = 0;
        while offset <= ENTRIES_MAX {
            let page: Vec<T> = match self.client.get(&format!("{path}&offset={offset}&limit={limit}")).await {
                // The page may have been too large.
                Err(Error::Invalid(_)) if limit > 1 => {
                    limit = limit.div_ceil(16);
                    continue;
                }
                page => page?,
            };
            offset += page.len();
            if page.is_empty() || !take(page) {
                return Ok(());
            }
        }
        Err(self.too_large())
    }

    fn too_large(&self) -> Error {
        Error::Invalid(format!(
            "the {}'s schema registry exceeds the limit of {ENTRIES_MAX} subjects or {NAME_BYTES_MAX} bytes of their names",
            self.client.role
        ))
    }

    /// Returns the context's subjects, including the soft-deleted ones.
    pub async fn subjects(&self) -> Result<BTreeSet<String>> {
        let listed = self.list_subjects(&self.context_parameter("subjectPrefix")).await?;
        Ok(listed.iter().filter_map(|name| self.own_name(name)).map(Into::into).collect())
    }

    /// Returns the subjects outside the default context, each as `:.CONTEXT:SUBJECT`.
    pub(crate) async fn subjects_of_named_contexts(&self) -> Result<BTreeSet<String>> {
        match optional(self.contexts().await, is_answer)? {
            Some(None) => return Ok(BTreeSet::new()),
            Some(Some(contexts)) if contexts.iter().all(|name| name == ".") => return Ok(BTreeSet::new()),
            // A user who may not list the contexts can still see their subjects.
            Some(Some(_)) | None => {}
        }
        let mut listed = self.list_subjects(EVERY_CONTEXT).await?;
        listed.retain(|subject| !split_context(subject).0.is_empty());
        Ok(listed)
    }

    async fn list_subjects(&self, parameter: &str) -> Result<BTreeSet<String>> {
        let mut listed = BTreeSet::new();
        let mut bytes = 0;
        let path = format!("/subjects?deleted=true{parameter}");
        let take = |page: Vec<String>| {
            let before = listed.len();
            bytes += page.iter().map(String::len).sum::<usize>();
            listed.extend(page);
            // A registry without paging repeats its first page.
            listed.len() > before && bytes <= NAME_BYTES_MAX
        };
        self.pages(&path, SUBJECTS_PER_PAGE, take).await?;
        if bytes > NAME_BYTES_MAX {
            return Err(self.too_large());
        }
        Ok(listed)
    }

    /// Returns the names of all contexts, or `None` if the registry has no contexts.
    pub(crate) async fn contexts(&self) -> Result<Option<Vec<String>>> {
        optional(self.client.get("/contexts").await, Error::is_rejection)
    }

    /// Returns the latest live version of these subjects, or `None` if the registry has no usable list of schemas.
    pub(crate) async fn list_latest(
        &self,
        subjects: &BTreeSet<String>,
    ) -> Result<Option<BTreeMap<String, Latest>>> {
        let (mut all, mut previous_first) = (BTreeMap::<String, Latest>::new(), None);
        let take = |page: Vec<Listed>| {
            let first = page.first().map(|first| (first.subject.clone(), first.version));
            for Listed { subject, version, id } in page {
                if let Some(name) = self.own_name(&subject).filter(|name| subjects.contains(*name)) {
                    let latest = Latest { version, id };
                    all.entry(name.into()).and_modify(|known| *known = latest.max(*known)).or_insert(latest);
                }
            }
            std::mem::replace(&mut previous_first, first.clone()) != first
        };
        let path = format!("/schemas?latestOnly=true{}", self.context_parameter("subjectPrefix"));
        let listed = optional(self.pages(&path, SCHEMAS_PER_PAGE, take).await, is_answer)?;
        Ok(listed.map(|()| all))
    }

    /// Returns `None` also for an unreadable version. The check of the subject reports that error.
    pub(crate) async fn latest(&self, subject: &str) -> Result<Option<Latest>> {
        optional(self.client.get(&format!("{}/latest", self.versions_path(subject))).await, is_answer)
    }

    pub(crate) async fn versions(&self, subject: &str) -> Result<Versions> {
        let path = self.versions_path(subject);
        // In this order, a version that is registered between the reads does not look soft-deleted.
        let Some(all) = self.client.find(&format!("{path}?deleted=true")).await? else {
            return Ok(Versions::default());
        };
        let live = self.client.find(&path).await?.unwrap_or_default();
        let mut versions = Versions { all, live, loaded: BTreeMap::new() };
        versions.all.extend(&versions.live);
        if versions.all.len() > 1 && self.lists_by_subject.load(Ordering::Relaxed) {
            versions.loaded = self.load(subject, versions.all.len()).await?;
        }
        Ok(versions)
    }

    async fn load(&self, subject: &str, count: usize) -> Result<BTreeMap<i32, Version>> {
        let (mut loaded, mut bytes, mut selects) = (BTreeMap::new(), 0, true);
        let take = |page: Vec<Version>| {
            let before = loaded.len();
            for version in page {
                let name = self.own_name(&version.subject).unwrap_or_default();
                selects &= name.starts_with(subject);
                if name == subject && bytes < SUBJECT_BYTES_MAX {
                    bytes += version.content().to_string().len();
                    loaded.insert(version.version, self.without_context(subject, version));
                }
            }
            (before + 1..count).contains(&loaded.len()) && bytes < SUBJECT_BYTES_MAX
        };
        let path = format!("/schemas?deleted=true&subjectPrefix={}", self.encode(subject));
        let listed = optional(self.pages(&path, count.min(SCHEMAS_PER_PAGE), take).await, is_answer)?;
        self.lists_by_subject.fetch_and(listed.is_some() && selects, Ordering::Relaxed);
        Ok(loaded)
    }
}

/// Returns true if the registry has answered, so that other requests may succeed.
pub(crate) fn is_answer(error: &Error) -> bool {
    matches!(error, Error::Invalid(_) | Error::Status { .. })
}
