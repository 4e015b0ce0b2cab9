//! Moves a device to another site: deletes its twin, and creates it again in the new site.
//!
//! An id has only one twin at a time, so a placeholder twin in the new site holds the tags, desired properties and
//! history between the deletion and the creation. The steps are:
//!
//! 1. write the placeholder, which also validates the site and the filters;
//! 2. record in the placeholder which incarnation of the twin it was copied from;
//! 3. delete the device's twin, unless it has changed;
//! 4. create the device's twin in the new site;
//! 5. delete the placeholder.
//!
//! **Invariant:** between steps 3 and 4, a gateway of either site may create a blank twin. That twin never overwrites
//! the placeholder.

use ring::digest::{SHA256, digest};
use twin_automation::InitialValues;
use twin_core::command::{DeviceNote, Precondition, TwinCommand};
use twin_core::history::FormerTwin;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::value::Members;
use twin_transports::auth::hex;

use super::store::{Snapshot, TwinStore, check_is_device, conflict, contended, put};
use crate::limits::SWAP_ATTEMPTS_MAX;
use crate::request::problem::HttpProblem;

/// A request to move a device.
pub(super) struct Relocation {
    pub(super) twin: TwinId,
    pub(super) site: SiteId,
    /// The desired properties in the new site; `None` keeps the twin's current desired properties.
    pub(super) desired: Option<Members>,
}

impl Relocation {
    /// Runs the move, or resumes an interrupted one. Returns `false` if there was nothing to do, because the device was
    /// already in the site.
    pub(super) async fn run(&self, store: &impl TwinStore) -> Result<bool, HttpProblem> {
        let id = self.placeholder_id()?;
        for _ in 0..SWAP_ATTEMPTS_MAX {
            // Read the placeholder before the twin, so that the placeholder is never overwritten with an older state of
            // the twin.
            let placeholder = store.read_if_here(&id).await?;
            if let Some(other) = placeholder.as_ref().filter(|placeholder| placeholder.site != self.site) {
                return Err(self.conflict(
                    &id,
                    &format!(
                        "has an unfinished move to site {}. To finish it, repeat the move to that site",
                        other.site
                    ),
                ));
            }

            let noted =
                placeholder.as_ref().filter(|placeholder| placeholder.status_reason.starts_with(&self.note("")));
            // If the move is resumed after the deletion, the old site is unknown. The placeholder has the history, and
            // then an entry for its own creation.
            let history = noted.and_then(|noted| noted.history.split_last()).map_or_default(|(_, own)| own.to_vec());
            store.succeed(FormerTwin { id: self.twin.clone(), site: self.site.clone(), marked: Vec::new(), history });

            let is_done = match (store.read_movable(&self.twin, &self.site).await?, noted) {
                (None, None) => return Err(Refusal::NotFound { twin: self.twin.to_string() }.into()),
                (None, Some(noted)) => self.create(store, noted).await?,
                (Some(twin), noted) if twin.site == self.site => match noted {
                    Some(noted) if !twin.has_own_tags() => self.fill(store, &twin, noted).await?,
                    None if placeholder.is_none() => {
                        // The device is already in the site, so nothing is written. Invalid desired properties are
                        // still refused, as in a real move.
                        if self.desired.is_some() {
                            store.check_creation(&self.twin, self.put(&twin, None))?;
                        }
                        return Ok(false);
                    }
                    _ => true,
                },
                (Some(twin), Some(noted)) if noted.status_reason != self.note(&twin.incarnation.to_string()) => {
                    if !twin.is_blank() {
                        return Err(self.conflict(
                            &id,
                            "was registered again during an unfinished move. To finish the move, \
                             delete the device's new twin and repeat this request",
                        ));
                    }
                    store.delete_unchanged(&twin).await? && self.create(store, noted).await?
                }
                (Some(twin), _) => self.leave(store, &twin, &id, placeholder.as_ref()).await?,
            };

            if is_done {
                store.write(&id, TwinCommand::Delete { precondition: Precondition::None }).await?;
                return Ok(true);
            }
        }

        Err(contended(&self.twin))
    }

    /// Runs steps 1 to 4 of the move (see the module's documentation), for a twin that is still in its old site.
    async fn leave(
        &self,
        store: &impl TwinStore,
        twin: &Snapshot,
        id: &TwinId,
        placeholder: Option<&Snapshot>,
    ) -> Result<bool, HttpProblem> {
        check_is_device(&self.twin, &twin.site)?;
        check_is_device(&self.twin, &self.site)?;
        store.check_creation(&self.twin, self.put(twin, None))?;
        store.check_successor(twin, (&self.twin, &self.site, &twin.tags))?;
        store.succeed(twin.former());

        let note = TwinCommand::Note(DeviceNote::StatusReason(self.note(&twin.incarnation.to_string())));
        let is_written = store.write(id, self.put(twin, placeholder)).await.map_err(|problem| {
            if problem.code() == "other-site" {
                self.conflict(id, "has an unfinished move to another site. To finish it, repeat the move to that site")
            } else {
                problem
            }
        })?;
        Ok(is_written
            && store.write(id, note).await?
            && store.delete_unchanged(twin).await?
            && self.create(store, twin).await?)
    }

    /// Creates the device's twin in the new site (step 4). Returns `false` if a gateway has created the twin first.
    async fn create(&self, store: &impl TwinStore, from: &Snapshot) -> Result<bool, HttpProblem> {
        match store.write(&self.twin, self.put(from, None)).await {
            Err(problem) if problem.code() == "other-site" => Ok(false),
            result => result,
        }
    }

    /// Copies the tags and desired properties into a twin that a gateway of the new site has already created (step 4).
    /// Desired properties written to that twin since its creation are newer, and are kept.
    async fn fill(&self, store: &impl TwinStore, twin: &Snapshot, from: &Snapshot) -> Result<bool, HttpProblem> {
        let mut desired = self.desired_of(from);
        desired.extend(twin.desired_beyond_templates());
        let mut tags = from.tags.clone();
        InitialValues::fill(&mut tags, &twin.tags);
        store.write(&self.twin, put(&self.site, tags, desired, Some(twin))).await
    }

    fn put(&self, from: &Snapshot, current: Option<&Snapshot>) -> TwinCommand {
        put(&self.site, from.tags.clone(), self.desired_of(from), current)
    }

    fn desired_of(&self, from: &Snapshot) -> Members {
        self.desired.clone().unwrap_or_else(|| from.released_desired())
    }

    /// Returns the placeholder's id. It contains a hash of the device's id, because that id may already have the
    /// maximum length. See [`TwinId::is_move_placeholder`].
    fn placeholder_id(&self) -> Result<TwinId, HttpProblem> {
        let hash = digest(&SHA256, self.twin.as_str().as_bytes());
        TwinId::new(&format!("moving:{}", hex(&hash.as_ref()[..16])))
            .map_err(|error| HttpProblem::internal(error.to_string()))
    }

    /// Builds the status reason that links the placeholder to an incarnation of the twin. A tag is unsuitable: it would
    /// be subject to filters, and a site token could write it.
    fn note(&self, incarnation: &str) -> String {
        format!("placeholder of {}, incarnation {incarnation}", self.twin)
    }

    fn conflict(&self, placeholder: &TwinId, what: &str) -> HttpProblem {
        let detail = format!(
            "device {} {what}. To abandon the move, delete the placeholder twin {placeholder}, \
             which stores the device's tags from before the move",
            self.twin
        );
        conflict("move-unfinished", detail)
    }
}
