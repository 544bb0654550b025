//! Reads a registry's lists page by page.
//!
//! Some registries lack `GET /schemas`, ignore its parameters or leave versions out. A missing entry therefore counts
//! only for an alias, which those registries lack, and in a search that has checked its list.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::Ordering;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::Result;
use crate::client::{Error, optional};
use crate::registry::{Registry, split_context};
use crate::version::{Reference, Version};

/// The prefix `:*:` selects the subjects of all contexts.
pub(crate) const EVERY_CONTEXT: &str = "&subjectPrefix=%3A%2A%3A";
pub(crate) const CONCURRENT_SUBJECTS: usize = 8;
const SUBJECTS_PER_PAGE: usize = 5_000;
/// Confluent's registry allows no more. It converts and sorts the whole list for each page, so few pages are cheaper.
const SCHEMAS_PER_PAGE: usize = 1_000;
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
pub(crate) struct Listed {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    pub schema: Option<String>,
    pub references: Option<Vec<Reference>>,
    /// The subjects that are aliases of this one.
    aliases: Option<Vec<String>>,
}

/// What the list of the latest versions shows of a subject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    pub latest: Option<Latest>,
    pub is_alias: bool,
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
                    limit = limit.div_ceil(4);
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

    /// Hands each listed version to `take`. Returns false if the registry has no usable list of schemas.
    pub(crate) async fn list_schemas(&self, query: &str, mut take: impl FnMut(Listed)) -> Result<bool> {
        let mut previous_first = None;
        let take_page = |page: Vec<Listed>| {
            let first = page.first().map(|first| (first.subject.clone(), first.version));
            page.into_iter().for_each(&mut take);
            std::mem::replace(&mut previous_first, first.clone()) != first
        };
        let listed = self.pages(&format!("/schemas?{query}"), SCHEMAS_PER_PAGE, take_page).await;
        Ok(optional(listed, is_answer)?.is_some())
    }

    /// Returns these subjects and all aliases, or `None` if the registry has no usable list of schemas.
    pub(crate) async fn list_heads(
        &self,
        subjects: &BTreeSet<String>,
        with_deleted: bool,
    ) -> Result<Option<BTreeMap<String, Head>>> {
        let mut heads: BTreeMap<_, _> = subjects.iter().map(|name| (name.clone(), Head::default())).collect();
        let mut alias_bytes = 0;
        let take = |listed: Listed| {
            if let Some(head) = self.own_name(&listed.subject).and_then(|name| heads.get_mut(name)) {
                head.latest = head.latest.max(Some(Latest { version: listed.version, id: listed.id }));
            }
            for alias in listed.aliases.iter().flatten().filter_map(|alias| self.own_name(alias)) {
                alias_bytes += alias.len();
                if alias_bytes <= NAME_BYTES_MAX {
                    heads.entry(alias.to_owned()).or_default().is_alias = true;
                }
            }
        };
        let query = format!(
            "latestOnly=true&aliases=true&deleted={with_deleted}{}",
            self.context_parameter("subjectPrefix")
        );
        let is_listed = self.list_schemas(&query, take).await?;
        if alias_bytes > NAME_BYTES_MAX {
            return Err(self.too_large());
        }
        Ok(is_listed.then_some(heads))
    }

    /// Returns all subjects with their latest live versions. Without a list, it reads those for which `is_wanted` holds.
    pub(crate) async fn heads(
        &self,
        is_wanted: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<BTreeMap<String, Head>> {
        let subjects = self.subjects().await?;
        if let Some(heads) = self.list_heads(&subjects, false).await? {
            return Ok(heads);
        }
        let read = |name: String| async move {
            let latest = if is_wanted(&name) { self.latest(&name).await? } else { None };
            Ok::<_, Error>((name, Head { latest, is_alias: false }))
        };
        stream::iter(subjects).map(read).buffer_unordered(CONCURRENT_SUBJECTS).try_collect().await
    }

    /// Returns the aliases, including those of soft-deleted subjects.
    pub(crate) async fn list_aliases(&self) -> Result<Vec<String>> {
        Ok(self.list_heads(&BTreeSet::new(), true).await?.unwrap_or_default().into_keys().collect())
    }

    /// Returns the id of each version of a subject, and whether that version is live.
    pub(crate) async fn history(&self, subject: &str) -> Result<BTreeMap<i32, (i32, bool)>> {
        let mut versions = self.versions(subject).await?;
        let mut history = BTreeMap::new();
        for number in versions.all {
            let version = match versions.loaded.remove(&number) {
                None => self.version(subject, number).await?,
                loaded => loaded,
            };
            history.extend(version.map(|version| (number, (version.id, versions.live.contains(&number)))));
        }
        Ok(history)
    }

    /// Returns every id of the context, with a hash of its schema if a list has shown it.
    pub(crate) async fn ids(&self) -> Result<BTreeMap<i32, Option<u64>>> {
        let mut ids = BTreeMap::new();
        let take = |listed: Listed| {
            if self.own_name(&listed.subject).is_some() {
                let hasher = BuildHasherDefault::<DefaultHasher>::default();
                ids.insert(
                    listed.id,
                    listed.schema.map(|schema| hasher.hash_one((schema, listed.references))),
                );
            }
        };
        if !self
            .list_schemas(&format!("deleted=true{}", self.context_parameter("subjectPrefix")), take)
            .await?
        {
            for subject in self.subjects().await? {
                for (id, _) in self.history(&subject).await?.into_values() {
                    ids.insert(id, None);
                }
            }
        }
        Ok(ids)
    }

    /// Returns `None` also for an unreadable version. The check of the subject reports that error.
    pub(crate) async fn latest(&self, subject: &str) -> Result<Option<Latest>> {
        optional(self.client.get(&format!("{}/latest", self.versions_path(subject))).await, is_answer)
    }

    pub(crate) async fn versions(&self, subject: &str) -> Result<Versions> {
        if self.may_be_alias(subject) {
            let mut versions = Versions::default();
            for (numbers, with_deleted) in [(&mut versions.all, true), (&mut versions.live, false)] {
                self.versions_behind_alias(subject, with_deleted, |version| {
                    numbers.extend([version.version])
                })
                .await?;
            }
            versions.all.extend(&versions.live);
            return Ok(versions);
        }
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

    /// Only the list of schemas shows the versions of a subject that is an alias.
    pub(crate) async fn versions_behind_alias(
        &self,
        subject: &str,
        with_deleted: bool,
        mut take: impl FnMut(Version),
    ) -> Result<()> {
        let path = format!("/schemas?deleted={with_deleted}&subjectPrefix={}", self.encode(subject));
        let take_page = |page: Vec<Version>| {
            page.into_iter()
                .filter(|version| self.own_name(&version.subject) == Some(subject))
                .for_each(&mut take);
            true
        };
        self.pages(&path, SCHEMAS_PER_PAGE, take_page).await
    }

    async fn load(&self, subject: &str, count: usize) -> Result<BTreeMap<i32, Version>> {
        let (mut loaded, mut bytes, mut selects) = (BTreeMap::new(), 0, true);
        let take = |page: Vec<Version>| {
            let before = loaded.len();
            for version in page {
                let name = self.own_name(&version.subject).unwrap_or_default();
                selects &= name.starts_with(subject);
                if name == subject && bytes < SUBJECT_BYTES_MAX {
                    bytes += version.content(&self.context).to_string().len();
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
