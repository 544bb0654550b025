//! Sets and ends the mode IMPORT, in which the destination takes the source's ids and gives out none of its own.

use serde_json::json;

use crate::client::{Error, Method, optional};
use crate::listing::is_answer;
use crate::registry::{Registry, WHOLE_CONTEXT};
use crate::version::Version;
use crate::{RESERVED_IDS_SUBJECT, Result};

pub(crate) const IMPORT: &str = "IMPORT";
pub(crate) const WRITABLE: &str = "READWRITE";
/// A placeholder is a fixed value of this size, so that a record with its id fails to decode.
const PLACEHOLDER_BYTES: u32 = 64 * 1024 * 1024;

pub(crate) async fn imports(registry: &Registry, subject: &str) -> Result<bool> {
    Ok(registry.mode(subject).await?.as_deref() == Some(IMPORT))
}

fn as_unsuitable(error: Error) -> Error {
    match error.is_rejection() {
        true => Error::Unsuitable(format!(
            "the destination cannot import ids, so no schema is written; use a registry with the mode IMPORT and \
             mode.mutability=true; {error}"
        )),
        false => error,
    }
}

/// Returns true if the destination is in the mode IMPORT, and false if [`fence`] may set it. It only reads.
///
/// # Errors
/// Returns [`Error::Unsuitable`] for a registry without modes, and for a context in use unless the link `takes_over`.
pub async fn check(destination: &Registry, takes_over: bool) -> Result<bool> {
    if imports(destination, WHOLE_CONTEXT).await.map_err(as_unsuitable)? {
        return Ok(true);
    }
    if !destination.context.is_empty() && destination.contexts().await?.is_none() {
        return Err(Error::Unsuitable(
            "the destination's schema registry has no contexts; unset schema.sync.context, and name no context in its address".into(),
        ));
    }
    match destination.subjects().await?.len() {
        count @ 1.. if !takes_over => Err(Error::Unsuitable(format!(
            "the destination's schema registry is not empty ({count} subjects) and not in the mode IMPORT, so nothing is imported. Set \
             schema.sync.context to an empty context. If its clients need not register new schemas, send it \
             PUT {}?force=true with {{\"mode\":\"IMPORT\"}} instead",
            destination.setting_path("mode", WHOLE_CONTEXT)
        ))),
        _ => Ok(false),
    }
}

/// Sets the mode IMPORT, and reads it back.
///
/// # Errors
/// After [`Error::Unsuitable`] the destination is not in that mode. After any other error it may be.
pub async fn fence(source: &Registry, destination: &Registry) -> Result<()> {
    enter_import(source, destination, WHOLE_CONTEXT).await
}

/// Works like [`fence`], but only for the subject of the placeholders. A pass then fences the subjects that it copies.
pub async fn fence_placeholders(source: &Registry, destination: &Registry) -> Result<()> {
    enter_import(source, destination, RESERVED_IDS_SUBJECT).await
}

async fn enter_import(source: &Registry, destination: &Registry, scope: &str) -> Result<()> {
    let source_before = optional(imports(source, scope).await, is_answer)?;
    destination.set_mode(scope, IMPORT).await.map_err(|error| match error {
        Error::Status { status: 401 | 403, message, .. } => Error::Unsuitable(message),
        error => as_unsuitable(error),
    })?;
    if !imports(destination, scope).await? {
        return Err(Error::Invalid(
            "the destination's schema registry accepted the mode IMPORT, but does not report it".into(),
        ));
    }
    if source_before == Some(false) && imports(source, scope).await? {
        destination.set_mode(scope, WRITABLE).await?;
        return Err(Error::Unsuitable(
            "both clusters use the same schema registry; turn schema.sync.enable off".into(),
        ));
    }
    Ok(())
}

/// Checks that the mode has an effect. A registry that ignores it then stores a placeholder, and none of the source's schemas.
pub async fn probe(destination: &Registry) -> Result<()> {
    let path = destination.versions_path(RESERVED_IDS_SUBJECT);
    let without_id = placeholder(0).content(&destination.context);
    match optional(destination.client.send(Method::Post, &path, Some(&without_id)).await, Error::is_refusal)?
    {
        None => Ok(()),
        Some(_) => Err(Error::IgnoredId(format!(
            "the destination's schema registry cannot import ids: it reports the mode IMPORT, but gave an id of its own \
             to a trial schema in the subject {RESERVED_IDS_SUBJECT}. No schema of the source was written"
        ))),
    }
}

fn placeholder(id: i32) -> Version {
    let schema =
        json!({ "type": "fixed", "name": format!("LockstepReservedId{id}"), "size": PLACEHOLDER_BYTES });
    Version {
        subject: RESERVED_IDS_SUBJECT.into(),
        version: id,
        id,
        schema: schema.to_string(),
        ..Version::default()
    }
}

/// Raises the destination's next id above `reserved_id`, and then makes it writable. Returns false if the registry
/// cannot import that id.
pub async fn release(destination: &Registry, reserved_id: i32) -> Result<bool> {
    let is_fenced = imports(destination, WHOLE_CONTEXT).await?;
    let is_reserved = match reserve(destination, reserved_id, is_fenced).await {
        Ok(()) => true,
        Err(Error::IgnoredId(_)) => false,
        Err(error) if error.is_rejection() && !is_fenced => false,
        Err(error) if error.is_refusal() => {
            return Err(Error::Invalid(format!(
                "{error}; to do without a reserved id, set the mode {WRITABLE} yourself"
            )));
        }
        Err(error) => return Err(error),
    };
    if is_fenced {
        destination.set_mode(WHOLE_CONTEXT, WRITABLE).await?;
        if imports(destination, WHOLE_CONTEXT).await? {
            return Err(Error::Invalid(
                "the destination's schema registry still reports the mode IMPORT".into(),
            ));
        }
    }
    Ok(is_reserved)
}

pub(crate) async fn reserve(destination: &Registry, id: i32, is_fenced: bool) -> Result<()> {
    if destination.holder(id).await?.is_none() {
        if !is_fenced {
            // The context is writable, and its next id is still too low.
            destination.set_mode(RESERVED_IDS_SUBJECT, IMPORT).await?;
        }
        destination.import(&placeholder(id)).await?;
    }
    // The id is reserved even if the user may not delete the placeholder.
    optional(destination.soft_delete(RESERVED_IDS_SUBJECT, id, id).await, is_answer).map(drop)
}
