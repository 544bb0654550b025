//! Finds what would obstruct a sync. It only reads.

use catalog::schemas::ConflictKind;

use crate::client::{Error, quote};
use crate::pass::Copier;
use crate::ranges::FIRST_RANGE_IDS;
use crate::{Result, Survey};

/// A message names this many ids or subjects.
const NAMED_MAX: usize = 3;

/// Returns [`Error::Unsuitable`] if the destination has an id that means something else at the source, or that the
/// source has yet to give out. The copier must have surveyed the source.
pub async fn check_ids(copier: &Copier) -> Result<()> {
    let destination = copier.destination();
    let own_ids = destination.ids().await?;
    if own_ids.is_empty() {
        return Ok(());
    }
    let source_ids = copier.source().ids().await?;
    let source_id_max =
        copier.source_id_max().max(source_ids.keys().next_back().copied().unwrap_or_default());
    let placeholders = destination.placeholders().await?;
    let limit = placeholders
        .range(source_id_max..)
        .next()
        .copied()
        .unwrap_or(source_id_max.saturating_add(FIRST_RANGE_IDS));
    let mut named = Vec::new();
    for (id, hash) in own_ids {
        if id >= limit || named.len() == NAMED_MAX {
            break;
        }
        let source_hash = source_ids.get(&id);
        let is_skipped = source_hash.is_none() && id <= source_id_max;
        if is_skipped || (hash.is_some() && source_hash == Some(&hash)) {
            continue;
        }
        let Some(own) = destination.holder(id).await? else { continue };
        let collides = match copier.source().holder(id).await? {
            Some(wanted) => copier
                .importer
                .compare(&wanted, &own)
                .await?
                .is_some_and(|conflict| conflict.kind == ConflictKind::IdTaken),
            None => true,
        };
        if collides {
            named.push(format!("id {id} of '{}'", quote(&own.subject)));
        }
    }
    if named.is_empty() {
        return Ok(());
    }
    Err(Error::Unsuitable(format!(
        "context '.{}' of the destination's schema registry has its own schemas under ids that the source uses or will \
         use, such as {}. Mirrored records can decode with those schemas without an error. Set schema.sync.context to an \
         empty context before consumers read the mirrors",
        quote(&destination.context),
        named.join(", ")
    )))
}

/// Returns a warning if subjects that lack the source's latest version are read-only at the destination.
pub async fn read_only_subjects(copier: &Copier, survey: &Survey) -> Result<Option<String>> {
    let destination = copier.destination();
    let mut named = Vec::new();
    for (name, head) in destination.heads(&|name| survey.subjects.contains_key(name)).await? {
        if named.len() < NAMED_MAX
            && survey.subjects.get(&name).is_some_and(|wanted| *wanted != head)
            && destination.mode(&name).await?.is_some_and(|mode| mode.starts_with("READONLY"))
        {
            named.push(format!("'{}'", quote(&name)));
        }
    }
    Ok((!named.is_empty()).then(|| {
        format!("read-only subjects at the destination, such as {}, cannot get the source's new versions; delete their modes", named.join(", "))
    }))
}
