//! Atomic patches of several twins.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::Update;
use crate::{ApiPath, Client, Error, Key, Method, Request};

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Transacted {
    /// The twins' versions after the transaction, by id. Empty if it was [replayed](Self::replayed).
    pub twins: BTreeMap<String, TransactedTwin>,
    /// Whether an earlier attempt, or an earlier call with the same key, had already committed the transaction.
    #[serde(skip)]
    pub replayed: bool,
}

/// A twin's versions after a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TransactedTwin {
    /// The version of the whole twin.
    pub version: u64,
    /// The version of `desired`.
    pub desired_version: u64,
    /// The entity tag, for [`Update::if_match`].
    pub etag: String,
}

impl Client {
    /// Patches up to 32 existing twins of one site atomically: if one twin refuses its update, none changes.
    ///
    /// `key` is the idempotency key of the whole transaction. An update with a [`Key::Given`] of its own is an [`Error::Invalid`], and so is
    /// an id that occurs twice.
    pub fn transact(&self, updates: &[(&str, Update)], key: &Key) -> Result<Transacted, Error> {
        let mut twins = Map::new();
        for (id, update) in updates {
            if matches!(update.key, Key::Given(_)) {
                return Err(Error::Invalid(format!(
                    "the update of twin {id} has its own idempotency key; set the key on the transaction instead"
                )));
            }
            let mut patch = update.sections();
            patch.extend(update.if_match.as_deref().map(|etag| ("ifMatch".to_owned(), Value::from(etag))));
            if twins.insert((*id).to_owned(), Value::Object(patch)).is_some() {
                return Err(Error::Invalid(format!("twin {id} occurs twice in the transaction")));
            }
        }
        let request = Request::new(Method::POST, ApiPath::new("twins:transact")).json(json!({ "twins": twins }));
        let response = self.send(&request.key(key))?;
        let transacted: Transacted = response.json()?;
        Ok(Transacted { replayed: response.is_replayed(), ..transacted })
    }
}
