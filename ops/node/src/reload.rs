//! Reloads certificates without a REST request, as on SIGHUP. Like any other change, a reload is written to the audit
//! log before it begins.

use std::sync::Arc;

use actix_web::http::StatusCode;
use twin_rest::audit::{AuditLog, Kind, Record};
use twin_transports::tls::{NodeCertificates, ReloadedCertificates, TlsError};

/// Why a reload failed. The current certificates stay in use.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    /// The content of the files is unusable.
    #[error(transparent)]
    Bad(#[from] TlsError),
    /// The reload could not be written to the audit log, so the certificates were not reloaded.
    #[error("nothing was changed, because the audit entry could not be written: {0}; free some disk space and retry")]
    Unlogged(String),
}

/// Reloads the certificate files on behalf of `who`.
///
/// **Invariant:** the request is durable in the audit log before the reload begins. The outcome is logged with the
/// status that the REST API would have returned.
pub(crate) async fn reload(
    certificates: Arc<NodeCertificates>,
    audit: &AuditLog,
    who: &str,
) -> Result<ReloadedCertificates, ReloadError> {
    let mut record = Record::new(Kind::Changes, "certificates:reload");
    record.who = Some(who.to_owned());
    let begun = audit.write(record.clone()).await.map_err(|error| ReloadError::Unlogged(error.to_string()))?;
    record.begun = Some(begun);

    let reloaded = match tokio::task::spawn_blocking(move || certificates.reload()).await {
        Ok(reloaded) => reloaded,
        Err(died) => std::panic::resume_unwind(died.into_panic()),
    };
    match &reloaded {
        Ok(now) => {
            record.status = Some(StatusCode::OK.as_u16());
            record.detail =
                Some(format!("certificate for gateways {}, for REST clients {}", now.quic_sha256, now.rest_sha256));
        }
        Err(error) => {
            record.status = Some(StatusCode::CONFLICT.as_u16());
            record.code = Some("bad-certificate".to_owned());
            record.detail = Some(error.to_string());
        }
    }

    // The reload has finished even if this write fails. The audit log itself counts and logs lost entries.
    let _counted = audit.write(record).await;
    Ok(reloaded?)
}
