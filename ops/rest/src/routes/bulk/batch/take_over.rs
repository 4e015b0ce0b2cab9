//! The audit log's lines of an import that brings what devices sign in with.
//!
//! **Invariant:** the first line is on the disk before any of that takes effect, as that of every change of credentials.

use actix_web::HttpRequest;

use twin_core::refusal::Refusal;

use crate::audit::{AuditLog, Kind, Record};
use crate::limits::AUDIT_RETRY_AFTER;

/// The audit record of one import that takes over device credentials.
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

    /// Writes to the audit log that the import of credentials begins, on the first call.
    ///
    /// # Errors
    /// That cannot be written: no credentials may be taken over.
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

    /// The import is over, and so many devices are let in with what it brought, or more unless they `are_all`.
    pub(super) async fn end(mut self, devices: u64, are_all: bool) {
        if self.record.begun.is_some() {
            self.record.status = Some(200);
            let at_least = if are_all { "" } else { "at least " };
            self.record.detail = Some(format!("imported credentials of {at_least}{devices} devices"));
            // It is done, whatever becomes of the line.
            let _counted = self.audit.write(self.record).await;
        }
    }
}
