//! Commands of callers who are limited to one site.

use super::Twin;
use crate::aws::{is_job_written, refuse_job};
use crate::command::TwinCommand;
use crate::credentials::{CredentialRegistration, DeviceCredentials};
use crate::ids::SiteId;
use crate::path::Path;
use crate::refusal::Refusal;

impl Twin {
    /// Unwraps the command of a [`TwinCommand::InSite`], if this twin is in the site or the command creates it there.
    ///
    /// **Invariant:** the check and the command run in one turn, so the id cannot pass to another site between the two.
    ///
    /// # Errors
    /// [`Refusal::NotFound`] both for a twin of another site and for a missing twin. [`Refusal::OtherSite`] if the
    /// command would create a twin whose id exists in another site. `Refusal::Rule` if it would set an AWS job.
    pub fn unwrap_in_site(&self, site: &SiteId, command: TwinCommand) -> Result<TwinCommand, Refusal> {
        let registers_here = command.names_site() == Some(site);
        match self.site() {
            Some(own) if own == site => self.check_sets_no_job(&command).map(|()| command),
            None if registers_here => self.check_sets_no_job(&command).map(|()| command),
            Some(other) if registers_here => Err(Refusal::OtherSite { site: other.clone() }),
            _ => Err(Refusal::NotFound { twin: self.id.to_string() }),
        }
    }

    /// Refuses a command that would set an [AWS job](crate::aws).
    fn check_sets_no_job(&self, command: &TwinCommand) -> Result<(), Refusal> {
        let sets_job = match command.bare() {
            TwinCommand::Once(once) => return self.check_sets_no_job(&once.change),
            TwinCommand::Put { desired: Some(desired), .. }
            | TwinCommand::PutBriefly { desired: Some(desired), .. } => {
                is_job_written(self.desired(), &Path::root(), desired)
            }
            TwinCommand::Steer { desired: Some(change), .. }
            | TwinCommand::SteerBriefly { desired: Some(change), .. } => change.writes_job(self.desired()),
            _ => false,
        };
        if sets_job { Err(refuse_job()) } else { Ok(()) }
    }

    /// Returns the registration that [reserves](crate::reservation) this twin's id for its site, or `None` if the twin
    /// does not exist.
    pub(crate) fn reservation(&self, credentials: DeviceCredentials) -> Option<CredentialRegistration> {
        let head = &self.existing.as_deref()?.head;
        Some(CredentialRegistration {
            incarnation: head.incarnation,
            credentials,
            reserved_for: Some(head.site.clone()),
        })
    }
}
