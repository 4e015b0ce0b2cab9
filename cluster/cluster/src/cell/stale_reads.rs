//! Stale reads from the local replica. They need neither a leader nor a quorum, and [`CellHandle::staleness`] bounds
//! their age.

use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::ids::TwinId;
use twin_core::numbers::Floor;
use twin_core::refusal::Refusal;
use twin_core::site::SiteGroup;
use twin_core::twin::StepContext;

use super::handle::CellHandle;
use super::listing;
use super::listing::{TwinPage, TwinQuery};
use crate::cell::grains::load;
use crate::run_blocking;

impl CellHandle {
    /// Runs a read command on the local replica's applied state.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] if the command is a write. Also fails if the twin cannot be loaded, or the command itself
    /// is refused.
    pub async fn read_stale(&self, twin: &TwinId, command: TwinCommand) -> Result<CommandAnswer, Refusal> {
        if !command.is_read() {
            return Err(Refusal::Invalid {
                message: "a write cannot be served from a node's local replica: send it without `consistency=stale`"
                    .to_owned(),
            });
        }
        let mut loaded = load(self.store.reader(), twin).await?;
        let now = self.node.clock.wall();
        let context = StepContext::new(now, Floor::default());
        loaded.step(command, context).answer
    }

    /// Lists a page of twins from the local replica, ordered by site and id.
    ///
    /// # Errors
    /// Fails if the query's site is unknown or in another cell, its cursor is invalid, or rows cannot be read.
    pub async fn list_twins_stale(&self, query: TwinQuery, group: Option<SiteGroup>) -> Result<TwinPage, Refusal> {
        query.site.iter().try_for_each(|site| self.directory.check_readable(site))?;
        let cell = self.store.clone();
        run_blocking(move || listing::page(&cell, &query, group.as_ref())).await
    }
}
