//! Reloads the gateway's credentials from their files before each connection, and polls the files during reconnect
//! delays.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use twin_transports::auth::Credentials;

use crate::limits::CREDENTIALS_LOOK_INTERVAL;

/// Credentials that may be replaced while the gateway runs.
#[derive(Debug)]
pub(crate) struct RenewableCredentials(Mutex<RenewalState>);

#[derive(Debug)]
struct RenewalState {
    /// The credentials of the last connection attempt.
    credentials: Arc<Credentials>,
    /// The last logged error about the credential files.
    logged_error: Option<String>,
}

impl RenewalState {
    /// Reads the credential files; `Some` if they are valid and differ from the credentials last used.
    fn reload(&mut self) -> Option<Credentials> {
        match self.credentials.renewed() {
            Ok(renewed) => {
                self.logged_error = None;
                renewed
            }
            Err(error) => {
                // Log each error only once, since it may persist and the files are polled.
                let text = error.to_string();
                if self.logged_error.as_ref() != Some(&text) {
                    tracing::warn!(%error, "failed to reload credentials; keeping the current credentials");
                    self.logged_error = Some(text);
                }
                None
            }
        }
    }
}

impl RenewableCredentials {
    pub(crate) fn new(credentials: Credentials) -> Self {
        Self(Mutex::new(RenewalState { credentials: Arc::new(credentials), logged_error: None }))
    }

    /// The credentials for the next connection, renewed if their files changed.
    pub(crate) fn for_next_connection(&self) -> Arc<Credentials> {
        let mut state = self.0.lock();
        if let Some(renewed) = state.reload() {
            tracing::info!("loaded renewed gateway credentials");
            state.credentials = Arc::new(renewed);
        }
        Arc::clone(&state.credentials)
    }

    /// Waits for `pause`, or until the credential files differ from the credentials last used. New credentials justify
    /// an immediate retry, whatever the last refusal was. They shorten only one delay: if the new credentials are
    /// refused too, the next delay runs in full.
    pub(crate) async fn renewed_within(&self, pause: Duration) {
        let polling = async {
            let mut checks = tokio::time::interval(CREDENTIALS_LOOK_INTERVAL);
            loop {
                // The first tick completes immediately.
                checks.tick().await;
                if self.0.lock().reload().is_some() {
                    return;
                }
            }
        };
        if pause < CREDENTIALS_LOOK_INTERVAL {
            // No polling is needed: the next connection attempt comes soon, and reloads the files itself.
            drop(tokio::time::timeout(pause, std::future::pending::<()>()).await);
        } else {
            drop(tokio::time::timeout(pause, polling).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use twin_core::ids::{GatewayName, SiteId};
    use twin_transports::auth::GatewaySecret;
    use twin_transports::entropy::SystemEntropy;
    use twin_transports::tls::{NodeCertificates, SERVER_NAME};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn new_credentials_cut_one_reconnect_delay_short_but_an_invalid_file_does_not() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("gw.json");
        let ca = NodeCertificates::load_or_create(folder.path(), SERVER_NAME, &[]).unwrap().ca_pem();
        let made = || Credentials {
            site: SiteId::new("s").unwrap(),
            name: GatewayName::new("g").unwrap(),
            product_key: "pk".into(),
            identity: GatewaySecret::generate(&SystemEntropy::new()).unwrap().into(),
            ca: ca.clone(),
            server_name: SERVER_NAME.into(),
            file: None,
        };
        made().save(&path).unwrap();
        let renewal = RenewableCredentials::new(Credentials::load(&path).unwrap());
        let (pause, long) = (Duration::from_secs(60), Duration::from_secs(59));
        let waited = async || {
            let begun = tokio::time::Instant::now();
            renewal.renewed_within(pause).await;
            begun.elapsed()
        };
        assert!(waited().await > long, "nothing is new");
        std::fs::write(&path, "{").unwrap();
        assert!(waited().await > long, "half of a file is none");
        let new = made();
        new.save(&path).unwrap();
        assert!(waited().await < CREDENTIALS_LOOK_INTERVAL, "before the pause began");
        assert_eq!(renewal.for_next_connection().identity, new.identity);
        assert!(waited().await > long, "they were tried");
        let (elapsed, ()) = tokio::join!(waited(), async {
            tokio::time::advance(Duration::from_secs(20)).await;
            made().save(&path).unwrap();
        });
        assert!(elapsed < Duration::from_secs(22), "{elapsed:?}");
    }
}
