//! The audit log entries of an import that contains device credentials.
//!
//! **Invariant:** the first entry is on disk before any imported credentials take effect, as for every change of
//! credentials.

use actix_web::HttpRequest;

use twin_core::refusal::Refusal;

use crate::audit::{AuditLog, Kind, Record};
use crate::limits::AUDIT_RETRY_AFTER;

/// The audit record of one import of device credentials.
pub(super) struct CredentialImportAudit {
    audit: AuditLog,
    /// The record that is written next.
    record: Record,
}

impl CredentialImportAudit {
    pub(super) fn new(request: &HttpRequest, who: String, audit: AuditLog) -> Self {
        let mut record = Record::new(Kind::Changes, "POST /imports");
        record.who = Some(who);
        record.from = request.peer_addr().map(|peer| peer.to_string());
        record.target = Some(request.path().to_owned());
        record.detail = Some("importing device credentials".to_owned());
        Self { audit, record }
    }

    /// Logs the start of the credential import. Once that has succeeded, further calls do nothing.
    ///
    /// # Errors
    /// Fails if the audit entry cannot be written. No credentials may be imported in that case.
    pub(super) async fn begin(&mut self) -> Result<(), Refusal> {
        if self.record.begun.is_none() {
            let begun = self.audit.write(self.record.clone()).await;
            let begun = begun.map_err(|error| Refusal::Unavailable {
                message: format!("nothing was changed, because the audit entry could not be written: {error}"),
                retry_after_ms: AUDIT_RETRY_AFTER.as_millis() as u64,
            })?;
            self.record.begun = Some(begun);
        }
        Ok(())
    }

    /// Logs the end of the import, with the number of devices whose credentials were imported. If `are_all` is false,
    /// the number is only a lower bound.
    pub(super) async fn end(mut self, devices: u64, are_all: bool) {
        if self.record.begun.is_some() {
            self.record.status = Some(200);
            let at_least = if are_all { "" } else { "at least " };
            self.record.detail = Some(format!("imported credentials of {at_least}{devices} devices"));
            // The credentials are already imported, so a failed audit write is ignored.
            let _counted = self.audit.write(self.record).await;
        }
    }
}
