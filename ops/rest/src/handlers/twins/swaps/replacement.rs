//! Replaces a device: copies its tags and desired properties to the new twin, and then deletes the old twin.
//!
//! **Invariant:** the old twin is deleted only if its etag is unchanged since the copy, so the new twin has the old
//! twin's last acknowledged write. The copy either creates the new twin or requires that the old twin is unchanged, so
//! a slow request cannot undo a faster, concurrent request.

use twin_automation::{APPLIED_TAG, HeldValue, InitialValues};
use twin_core::command::TwinCommand;
use twin_core::history::FormerTwin;
use twin_core::ids::{SiteId, TwinId};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::value::{Members, Value};

use super::store::{Snapshot, TwinStore, check_is_device, conflict, contended, put};
use crate::limits::SWAP_ATTEMPTS_MAX;
use crate::request::problem::HttpProblem;

const MODEL: &str = "model";
/// The tags in which the new twin records the old twin's id and incarnation.
const REPLACES: &str = "replaces";
const REPLACES_INCARNATION: &str = "replacesIncarnation";

const CONTENT_PREFIX: &str = "content/";
const CONTENT_HASH_DIGITS: usize = 64;

/// A request to replace a device.
pub(super) struct Replacement {
    pub(super) old: TwinId,
    pub(super) new: TwinId,
    /// Whether the caller asserts that both devices are the same model, even if one has no `tags.model`.
    pub(super) is_same_model: bool,
    /// Whether to proceed even if a bulk change is pending for the old twin, or the new twin seems to be in use.
    pub(super) is_forced: bool,
    /// The site to which the new device will be moved next.
    pub(super) final_site: Option<SiteId>,
}

impl Replacement {
    /// Runs the replacement, or resumes an interrupted one. Returns the JSON pointers of the properties that reference
    /// content and were not copied.
    pub(super) async fn run(&self, store: &impl TwinStore) -> Result<Vec<String>, HttpProblem> {
        for _ in 0..SWAP_ATTEMPTS_MAX {
            let old = store.read(&self.old).await?;
            let new = store.read_if_here(&self.new).await?;
            let replaced = new.as_ref().and_then(|new| self.replaced_incarnation(new));
            let old = match (old, replaced) {
                (None, None) => return self.finished_elsewhere(store).await,
                (None, Some(_)) => return Ok(Vec::new()),
                (Some(old), Some(replaced)) if *replaced != incarnation_tag(&old) => return self.already_done(&old),
                (Some(old), _) => old,
            };

            check_is_device(&self.old, &old.site)?;
            check_is_device(&self.new, &old.site)?;
            if let Some(new) = new.as_ref().filter(|_| replaced.is_none()) {
                self.check_is_spare(store, &old, new)?;
            }

            let (tags, desired, omitted) = self.copy_of(&old, new.as_ref())?;
            store.check_successor(&old, (&self.new, self.final_site.as_ref().unwrap_or(&old.site), &tags))?;
            // The history belongs to the device, and goes along only if this is a move under a new id.
            let history = if self.final_site.is_some() { old.history.clone() } else { Vec::new() };
            store.succeed(FormerTwin { history, ..old.former() });
            self.check_changes(store, &old).await?;

            let copy = put(&old.site, tags, desired, new.as_ref());
            let is_copied = if new.is_some() {
                store.write_guarded(&old, &self.new, copy).await?
            } else {
                // If another cell owns the new id, this write is the first step that detects it.
                let created = store.write(&self.new, copy).await;
                created.map_err(
                    |problem| if problem.code() == "other-site" { self.in_other_site(&old) } else { problem },
                )?
            };
            if !is_copied {
                continue;
            }

            store.hand_over_changes(&old, &self.new).await?;

            // Check again for bulk changes. A change that has started since the first check would treat the copy as a
            // later write, and would skip the new twin.
            self.check_changes(store, &old).await?;
            let delete = TwinCommand::Delete { precondition: old.unchanged() };
            if store.write(&self.old, delete).await? {
                store.hand_over_changes(&old, &self.new).await?;
                return Ok(omitted);
            }
        }

        Err(contended(&self.old))
    }

    /// Returns the old twin's incarnation as recorded in the new twin's tags by an earlier attempt, or `None` if the
    /// new twin does not replace the old one.
    fn replaced_incarnation<'a>(&self, new: &'a Snapshot) -> Option<&'a Value> {
        let replaces = new.tags.get(REPLACES)?.as_str()?;
        new.tags.get(REPLACES_INCARNATION).filter(|_| replaces == self.old.as_str())
    }

    /// Handles the case where this cell has neither the old twin nor its copy. The replacement may have finished before
    /// the site moved to another cell. A retry is still routed to this cell, because a deleted twin's id does not move
    /// with its site.
    async fn finished_elsewhere(&self, store: &impl TwinStore) -> Result<Vec<String>, HttpProblem> {
        match store.read_if_elsewhere(&self.new).await? {
            Some(new) if self.replaced_incarnation(&new).is_some() => Ok(Vec::new()),
            _ => Err(Refusal::NotFound { twin: self.old.to_string() }.into()),
        }
    }

    /// Handles the case where a twin with the old id exists again after the replacement. A gateway that still receives
    /// messages from the old device creates a blank twin, which must not be copied.
    fn already_done(&self, old: &Snapshot) -> Result<Vec<String>, HttpProblem> {
        if old.is_blank() {
            return Ok(Vec::new());
        }
        let detail = format!(
            "device {} has already replaced {}, which was then registered again; to replace it again, \
             first remove the tag `{REPLACES}` from the replacement device",
            self.new, self.old
        );
        Err(conflict("already-replaced", detail))
    }

    fn in_other_site(&self, old: &Snapshot) -> HttpProblem {
        let remedy = if self.final_site.is_some() {
            "choose a free id".to_owned()
        } else {
            format!("move it to site {} first", old.site)
        };
        let detail = format!("device {} belongs to another site than {}: {remedy}", self.new, self.old);
        conflict("other-site", detail)
    }

    fn check_is_spare(&self, store: &impl TwinStore, old: &Snapshot, new: &Snapshot) -> Result<(), HttpProblem> {
        if new.site != old.site {
            return Err(self.in_other_site(old));
        }

        // A new probe may report before it takes the old one's place, but it has no settings of its own yet.
        let own_tags = InitialValues::beyond(&new.tags, &new.initial.tags);
        let loses_tag = own_tags
            .iter()
            .any(|(name, value)| ![MODEL, APPLIED_TAG].contains(&&**name) && old.tags.get(name) != Some(value));

        let sign = match store.limit_only_of(new, old)? {
            _ if self.is_forced => return Ok(()),
            Some(property) => format!("a limit for {property}, unlike {}", old.id),
            None if new.has_own_desired() => "desired properties".to_owned(),
            None if loses_tag && !new.marked.is_empty() => "watched readings and tags of its own".to_owned(),
            None => return Ok(()),
        };
        let detail =
            format!("device {} has {sign}, so it may be in use: check the id, or force the replacement", new.id);
        Err(conflict("device-in-use", detail))
    }

    async fn check_changes(&self, store: &impl TwinStore, old: &Snapshot) -> Result<(), HttpProblem> {
        if self.is_forced {
            return Ok(());
        }
        let Some(change) = store.pending_change(old).await? else { return Ok(()) };
        let detail = format!(
            "the unfinished bulk change {change} may still update device {}, and its replacement would miss that update: repeat the \
             request after the change has finished, or force it",
            old.id
        );
        Err(conflict("change-pending", detail))
    }

    /// Returns the new twin's tags and desired properties, and the JSON pointers of the properties that are not copied.
    fn copy_of(&self, old: &Snapshot, new: Option<&Snapshot>) -> Result<(Members, Members, Vec<String>), HttpProblem> {
        let own_model = new.and_then(|new| new.tags.get(MODEL));
        let is_same_model = match (old.tags.get(MODEL), own_model) {
            (Some(model), Some(own)) if model != own => {
                let detail = format!(
                    "devices {} and {} are different models (tags.{MODEL}): register the new device with its own settings instead",
                    self.old, self.new
                );
                return Err(conflict("other-model", detail));
            }
            (Some(_), Some(_)) => true,
            _ => self.is_same_model,
        };

        let mut tags = old.tags.clone();
        let mut desired = old.released_desired();
        let mut omitted = Vec::new();
        if !is_same_model {
            // Remove the model tag as well as the content references. Otherwise the next attempt or rollout would give
            // the new device the old model's firmware.
            tags.remove(MODEL);
            remove_content(&mut desired, &Path::root(), &mut omitted);
        }

        if let Some(new) = new {
            desired = new.with_held(desired, HeldValue::impose);
        }
        if let Some(new) = new {
            InitialValues::fill(&mut tags, &new.initial.tags);
        }
        if let Some(model) = own_model {
            tags.insert(MODEL.into(), model.clone());
        }

        tags.insert(REPLACES.into(), old.id.as_str().into());
        tags.insert(REPLACES_INCARNATION.into(), incarnation_tag(old));
        Ok((tags, desired, omitted))
    }
}

/// Formats the incarnation as a string, because after restores it may exceed the range of a document's integers.
fn incarnation_tag(twin: &Snapshot) -> Value {
    twin.incarnation.to_string().as_str().into()
}

/// Removes the properties that reference content, and adds their JSON pointers to `removed`. An array counts as one
/// property.
fn remove_content(members: &mut Members, at: &Path, removed: &mut Vec<String>) {
    members.retain(|key, value| {
        if let Value::Object(below) = value {
            remove_content(below, &at.child(key), removed);
            return true;
        }
        let is_content = names_content(value);
        if is_content {
            removed.push(at.child(key).to_string());
        }
        !is_content
    });
}

fn names_content(value: &Value) -> bool {
    match value {
        Value::String(text) => text.match_indices(CONTENT_PREFIX).any(|(at, _)| {
            let hash = text.as_bytes()[at + CONTENT_PREFIX.len()..].get(..CONTENT_HASH_DIGITS);
            hash.is_some_and(|hash| hash.iter().all(u8::is_ascii_hexdigit))
        }),
        Value::Array(items) => items.iter().any(names_content),
        Value::Object(members) => members.values().any(names_content),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}
