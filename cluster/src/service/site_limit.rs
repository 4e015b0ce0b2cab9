//! A handle that reaches the twins of one site only, for holders of a site's token.

use twin_core::command::TwinCommand;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;

use super::cluster::Cluster;

impl Cluster {
    /// A handle to the same cell for which twins of other sites do not exist. The limit holds for commands, method calls, reads of the
    /// copy and questions. Lists, exports and events take the site as a parameter.
    #[must_use]
    pub fn limited_to(&self, site: SiteId) -> Self {
        Self { inner: self.inner.clone(), site_limit: Some(site) }
    }

    /// The site that this handle is limited to.
    pub fn site_limit(&self) -> Option<&SiteId> {
        self.site_limit.as_ref()
    }

    /// Has the site that this handle is limited to gone to another cell? Then nothing more happens to it here.
    pub fn has_limit_moved(&self) -> bool {
        let is_elsewhere = |site| matches!(self.cell_of_site(site), Ok(Some(cell)) if cell != self.inner.id);
        self.site_limit.as_ref().is_some_and(is_elsewhere)
    }

    /// Wraps a command in this handle's limit, which the twin checks in the command's own turn.
    ///
    /// # Errors
    /// The site is not in this cell now, and so the cell cannot tell which twins the site has.
    pub(super) fn within_limit(&self, command: TwinCommand) -> Result<TwinCommand, Refusal> {
        let Some(site) = &self.site_limit else { return Ok(command) };
        self.has_site(Some(site))?;
        Ok(TwinCommand::InSite { site: site.clone(), command: Box::new(command) })
    }
}
