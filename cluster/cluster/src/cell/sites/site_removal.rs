//! Deletes a site and everything in it.
//!
//! Without `cascade`, the site must be empty, which is checked while its [gate](crate::registry::directory::SiteGates)
//! is closed. Features write rows even for an empty site, so every site is deleted in steps:
//!
//! 1. The site's row is marked as being deleted. The mark is irreversible, and prevents anything from being added to
//!    the site.
//! 2. The site's gateways lose their credentials and sessions.
//! 3. Each twin is deleted by its grain as usual, which raises the version floor of the twin's home slot.
//! 4. All other rows that the site owns are deleted, and finally the site's own row.
//!
//! A site of a further cell is [released](super::site_release) in the last step.
//!
//! [`super::deletions`] runs the steps.

use std::sync::Arc;

use tokio::sync::mpsc;
use twin_consensus::LeaderHandle;
use twin_consensus::boxed_future;
use twin_consensus::limits::{ENTRY_ROWS_MAX, RETRY_UNAVAILABLE_MS};
use twin_consensus::refusals::owner_changed;
use twin_core::command::{CommandAnswer, Precondition, TwinCommand};
use twin_core::grain::{AnswerReceiver, ReplyHandle};
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, RowOwner, RowType, site_twin};
use twin_transports::server::SubmittedMessage;

use super::deletions::{DeletionHandle, RemovalTarget};
use super::sites::Sites;
use crate::FIRST_CELL;
use crate::limits::{REMOVAL_TWINS_AT_ONCE_MAX, SITE_TWINS_COUNTED_MAX};
use crate::refusals::unreadable;
use crate::registry::directory::SiteChange;

impl Sites {
    /// Starts deleting a site. With `cascade`, its gateways and twins are deleted too. Without `cascade`, the request
    /// is refused if the site has gateways or twins. A repeated request joins the running deletion.
    #[boxed_future]
    pub async fn remove_site(&self, site: &SiteId, cascade: bool) -> Result<DeletionHandle, Refusal> {
        if *site == SiteId::default_site() {
            return Err(Refusal::SiteNeeded { site: site.clone() });
        }
        // Run in a task, so that a cancelled caller cannot reopen the site's gate while the outcome of a log entry is
        // unknown.
        let this = self.clone();
        let site = site.clone();
        let begun = self.cell.node.tasks.spawn(async move { this.begin_removal(&site, cascade).await });
        begun.await.unwrap_or_else(|_| Err(owner_changed()))
    }

    #[boxed_future]
    async fn begin_removal(&self, site: &SiteId, cascade: bool) -> Result<DeletionHandle, Refusal> {
        let directory = &self.cell.directory;
        let lead = directory.lead()?;
        lead.confirmed().await?;

        if self.cell.id != FIRST_CELL
            && directory.site(site)?.is_none()
            && self.cell.registry().cell_of_site(site)? == Some(self.cell.id)
        {
            // The registry places the site in this cell, but the request that created the site ended before the cell
            // wrote the site's row. Create the row, so that the site can be deleted normally.
            directory.put_site(site, SiteChange::default(), None).await?;
        }

        let known = || directory.site(site)?.ok_or_else(|| Refusal::SiteNotFound { site: site.clone() });
        if !known()?.deleting {
            let closed = self.cell.gates.close(site).await;
            let begun = async {
                // A concurrent request may have marked the site for deletion while this request waited for the gate.
                if known()?.deleting {
                    return Ok(());
                }
                if !cascade {
                    lead.confirmed().await?;
                    if let Some(hanging) = self.describe_contents(site).await? {
                        return Err(Refusal::SiteNotEmpty { site: site.clone(), hanging });
                    }
                }
                directory.mark_deleting(&lead, site).await
            };

            let begun = begun.await;
            if matches!(begun, Err(Refusal::Unavailable { .. })) {
                // The log entry may or may not have been committed, so keep the site's gate closed until the outcome is
                // known.
                self.settle_mark(Some(closed));
            }
            begun?;
        }

        Ok(self.delete_marked(&lead, RemovalTarget::Site(site.clone())))
    }

    /// Deletes a marked site's remaining contents, and then the site.
    #[boxed_future]
    pub(crate) async fn delete_site(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        // After this barrier, everything that was in flight in an earlier term is applied, or never will be.
        lead.confirmed().await?;
        if !self.cell.directory.placed(site)?.is_some_and(|row| row.deleting) {
            // The previous leader finished the deletion.
            return Ok(());
        }

        for (name, _) in self.cell.gateways.rows_of_site(site)? {
            let gateway = GatewayId { site: site.clone(), name };
            self.cell.gateways.erase(lead, &gateway).await?;
            self.end_session(&gateway);
        }

        loop {
            let twins = self.twins_of(site, REMOVAL_TWINS_AT_ONCE_MAX).await?;
            if twins.is_empty() {
                break;
            }
            let count = twins.len();
            if self.delete_twins(lead, twins, &Precondition::None).await? == 0 {
                // No progress: other requests may have deleted the whole page. Fail, so that the caller backs off
                // instead of spinning here.
                return Err(Refusal::Unavailable {
                    message: format!(
                        "the site's deletion was interrupted, because another request deleted {count} of its twins at the same time"
                    ),
                    retry_after_ms: RETRY_UNAVAILABLE_MS,
                });
            }
        }

        self.cell.feature_context().settle_features(site).await;
        lead.confirmed().await?;

        self.erase_site_rows(lead, site).await?;
        self.cell.store.hooks().iter().for_each(|hook| hook.site_erased(site));
        self.forget_in_memory(site);

        if self.cell.id != FIRST_CELL {
            return self.release_site(lead, site).await;
        }
        self.cell.directory.erase_site(lead, site).await
    }

    /// Drops the leader's in-memory state of a site, so that a later site with the same id does not inherit it.
    fn forget_in_memory(&self, site: &SiteId) {
        self.cell.uplinks.forget(site);
        self.cell.nearness.forget(site);
        self.cell.observers.site_departed(site, true);
    }

    /// Deletes the rows of all types that a site owns. Idempotent.
    async fn erase_site_rows(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        for row_type in site_owned_types() {
            // Continue from a cursor: a scan from the start would have to step over every row deleted since the last
            // checkpoint.
            let mut after = None;
            loop {
                let page = self.cell.directory.read_site_rows(row_type, site, after, ENTRY_ROWS_MAX).await?;
                if !page.rows.is_empty() {
                    let rows = page.rows.into_iter().map(|(key, _)| RowChange::delete(row_type.family, key));
                    self.commit_with_retry(lead, rows.collect()).await?;
                }
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns the site's first `limit` twins by id.
    async fn twins_of(&self, site: &SiteId, limit: usize) -> Result<Vec<TwinId>, Refusal> {
        let cell = self.cell.store.clone();
        let prefix = site_twin::prefix(site);
        let listed = tokio::task::spawn_blocking(move || {
            let scan = cell.reader().scan(Family::SiteTwin, &prefix, None, limit);
            let scan = scan.map_err(|error| unreadable("a site's twins", error))?;
            let twin = |key: &[u8]| site_twin::decode(key).map_err(|error| unreadable("a site's twin", error));
            scan.rows.iter().map(|(key, _)| Ok(twin(key)?.1)).collect()
        });
        listed.await.unwrap_or_else(|_| Err(owner_changed()))
    }

    /// Deletes the `twins` that meet the precondition, as one batch, and returns how many were deleted. Waiting for
    /// each batch bounds the deletions in flight, which protects the latency of other traffic.
    pub(crate) async fn delete_twins(
        &self,
        lead: &LeaderHandle,
        twins: Vec<TwinId>,
        precondition: &Precondition,
    ) -> Result<usize, Refusal> {
        let (sender, mut answers) = mpsc::unbounded_channel();
        let sender: Arc<dyn AnswerReceiver> = Arc::new(AnswerSender(sender));
        let mut deleted = 0;

        let batch = twins.into_iter().zip(0..).map(|(twin, index)| SubmittedMessage {
            twin,
            command: TwinCommand::Delete { precondition: precondition.clone() },
            bytes: 0,
            reply: ReplyHandle::shared(Arc::clone(&sender), index),
        });
        self.cell.store.submit_all_under(lead, batch.collect());
        drop(sender);

        let mut refused = None;
        while let Some(answer) = answers.recv().await {
            match answer {
                Ok(_) => deleted += 1,
                // Another request deleted the twin, or it does not meet the precondition.
                Err(Refusal::NotFound { .. } | Refusal::PreconditionFailed { .. }) => {}
                Err(refusal) => refused = Some(refusal),
            }
        }
        refused.map_or(Ok(deleted), Err)
    }

    /// Describes the gateways and twins that a site still has; `None` if it is empty.
    async fn describe_contents(&self, site: &SiteId) -> Result<Option<String>, Refusal> {
        let gateways = self.cell.gateways.of_site(site)?.len();
        let twins = self.twins_of(site, SITE_TWINS_COUNTED_MAX).await?.len();
        let or_more = if twins == SITE_TWINS_COUNTED_MAX { " or more" } else { "" };
        let hanging = [
            (twins > 0).then(|| format!("twins ({twins}{or_more})")),
            (gateways > 0).then(|| format!("gateways ({gateways})")),
        ];
        let hanging: Vec<String> = hanging.into_iter().flatten().collect();
        Ok((!hanging.is_empty()).then(|| hanging.join(" and ")))
    }
}

fn site_owned_types() -> impl Iterator<Item = &'static RowType> {
    RowType::ALL.iter().filter(|row_type| matches!(row_type.owner, RowOwner::Site(_)))
}

struct AnswerSender(mpsc::UnboundedSender<Result<CommandAnswer, Refusal>>);

impl AnswerReceiver for AnswerSender {
    fn answer(&self, _: u32, answer: Result<CommandAnswer, Refusal>) {
        // The send fails only if the caller was cancelled.
        let _ = self.0.send(answer);
    }
}
