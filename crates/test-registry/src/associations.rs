//! The routes `/associations`, which say which subject a topic uses. A request cannot bring a schema here, and no
//! association can be updated.

use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::target::{Name, Target};
use crate::{Flavor, Registry};

const WILDCARD: &str = "-";
const PER_PAGE_MAX: usize = 1_000;

#[derive(Clone, Debug, Default)]
pub struct Associations {
    all: Vec<Value>,
    /// The number of associations that were ever created. It stands in for their GUIDs and times.
    created: u64,
}

impl Associations {
    pub fn of_subject(&self, subject: &str) -> Vec<&Value> {
        self.all.iter().filter(|found| found["subject"] == subject).collect()
    }
}

impl Registry {
    pub(crate) fn handle_associations(
        &mut self,
        method: &str,
        path: &[&str],
        target: &Target,
        body: &Value,
    ) -> Result<Value> {
        let has_type = |found: &Value| {
            target.parameter("associationType").is_none_or(|kind| found["associationType"] == kind)
        };
        match (method, path) {
            ("GET", ["resources", namespace, name]) => {
                let is_every_name = *name == WILDCARD && self.flavor == Flavor::Confluent83;
                let found = self.associations.all.iter().filter(|found| {
                    has_type(found)
                        && (*namespace == WILDCARD || found["resourceNamespace"] == *namespace)
                        && (is_every_name || found["resourceName"] == *name)
                });
                Ok(target.page(found, PER_PAGE_MAX, Value::clone))
            }
            ("POST", []) => self.associate(body),
            ("DELETE", ["resources", id]) => {
                let is_meant = |found: &Value| found["resourceId"] == *id && has_type(found);
                self.dissociate(&is_meant, target.flag("cascadeLifecycle"))
            }
            _ => Err(Error::NO_ROUTE),
        }
    }

    fn associate(&mut self, body: &Value) -> Result<Value> {
        let text =
            |key: &str| body[key].as_str().filter(|text| !text.is_empty()).ok_or(Error::INVALID_ASSOCIATION);
        let (topic, namespace, id) = (text("resourceName")?, text("resourceNamespace")?, text("resourceId")?);
        let mut created = Vec::new();
        for wanted in body["associations"].as_array().ok_or(Error::INVALID_ASSOCIATION)? {
            let kind = wanted["associationType"].as_str().unwrap_or("value");
            let lifecycle = wanted["lifecycle"].as_str().unwrap_or("WEAK");
            let name = Name::parse(wanted["subject"].as_str().ok_or(Error::INVALID_ASSOCIATION)?, "");
            let context = self.context(name).map_err(|_| Error::NO_LIVE_VERSION)?;
            let name = context.alias(name.subject).map_or(name, |alias| Name::parse(alias, name.context));
            context.check_not_read_only(name.subject)?;
            let subject = name.qualified();
            let is_default = subject == format!(":.{namespace}:{topic}-{kind}");
            let (is_weak, is_frozen) =
                (lifecycle == "WEAK", wanted["frozen"] == true || lifecycle == "STRONG");
            if !["key", "value"].contains(&kind) || (is_frozen && !is_default) || (is_weak && is_default) {
                return Err(Error::INVALID_ASSOCIATION);
            }
            // Only the id identifies a resource, so a topic's name can have several associations of one type.
            match self
                .associations
                .all
                .iter()
                .find(|old| old["resourceId"] == id && old["associationType"] == kind)
            {
                Some(old) if old["subject"] == subject && old["lifecycle"] == lifecycle => continue,
                Some(_) => return Err(Error::RESOURCE_ASSOCIATED),
                None => {}
            }
            context.versions(name.subject, false).map_err(|_| Error::NO_LIVE_VERSION)?;
            let others = self.associations.of_subject(&subject);
            if !is_weak && !others.is_empty() {
                return Err(Error::SUBJECT_ASSOCIATED);
            }
            if others.iter().any(|other| other["lifecycle"] == "STRONG") {
                return Err(Error::SUBJECT_OWNED);
            }
            let number = self.associations.created + created.len() as u64 + 1;
            created.push(json!({
                "subject": subject, "guid": format!("{number:032x}"), "resourceName": topic,
                "resourceNamespace": namespace, "resourceId": id, "resourceType": "topic", "associationType": kind,
                "lifecycle": lifecycle, "frozen": is_frozen, "createTs": number, "updateTs": number,
            }));
        }
        self.associations.created += created.len() as u64;
        self.associations.all.extend(created.clone());
        Ok(
            json!({ "resourceName": topic, "resourceNamespace": namespace, "resourceId": id, "associations": created }),
        )
    }

    /// With `cascades`, a strong association takes its subject with it, unless the subject is in the mode IMPORT.
    fn dissociate(&mut self, is_meant: &dyn Fn(&Value) -> bool, cascades: bool) -> Result<Value> {
        let meant: Vec<Value> =
            self.associations.all.iter().filter(|found| is_meant(found)).cloned().collect();
        if meant.is_empty() {
            return Err(Error::NO_ASSOCIATION);
        }
        if !cascades && meant.iter().any(|found| found["frozen"] == true) {
            return Err(Error::FROZEN);
        }
        for found in &meant {
            let name = Name::parse(found["subject"].as_str().unwrap_or_default(), "");
            self.context(name)?.check_not_read_only(name.subject)?;
            self.associations.all.retain(|other| other != found);
            if cascades
                && found["lifecycle"] == "STRONG"
                && self.context(name)?.mode(name.subject) != crate::settings::IMPORT
            {
                self.delete_subject(name, false)?;
                self.delete_subject(name, true)?;
            }
        }
        Ok(Value::Null)
    }
}
