//! A response in its typed form and as the node sent it.

use std::ops::Deref;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::failure::Failure;

pub type Response<T> = Result<Received<T>, Failure>;

#[derive(Debug)]
pub struct Received<T> {
    pub body: T,
    /// The value for `--output json` and `yaml`. It includes the fields that this version does not know.
    pub json: Value,
}

pub fn parse<T: DeserializeOwned>(json: Value) -> Response<T> {
    let body = T::deserialize(&json).map_err(|e| {
        Failure::new(format!("this version of the CLI cannot parse the node's response: {e}"))
    })?;
    Ok(Received { body, json })
}

pub fn parse_text<'a, T: serde::Deserialize<'a>>(text: &'a str) -> Result<T, Failure> {
    serde_json::from_str(text)
        .map_err(|e| Failure::new(format!("the node's response is not valid JSON: {e}")))
}

impl<T> Received<T> {
    /// Reduces the JSON to one of its fields.
    pub(super) fn showing(self, field: &str) -> Self {
        Self { json: self.json[field].clone(), ..self }
    }

    /// Adds another response, whose JSON becomes a field.
    pub(super) fn joined<U>(mut self, field: &str, other: Received<U>) -> Received<(T, U)> {
        self.json[field] = other.json;
        Received { body: (self.body, other.body), json: self.json }
    }
}

impl<T> Deref for Received<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.body
    }
}
