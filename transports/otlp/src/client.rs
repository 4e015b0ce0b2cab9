//! The exporter's HTTP client. It trusts the CA certificates named by the `OTEL_` environment variables, or else the
//! system's trust store, and logs when exporting starts to fail and when it recovers.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use twin_blocking_http::{certificates, config, read_body, trusting};
use twin_small_file::{read_given_file, trusted_certificates};
use ureq::Agent;
use ureq::http::Uri;
use ureq::tls::{ClientCert, PrivateKey, TlsConfigBuilder};

use crate::limits::{ANSWER_BYTES_MAX, PEM_BYTES_MAX};
use crate::variables::{of_exporter, plain};

/// Sends the exporter's requests to the collector.
#[derive(Debug)]
pub(crate) struct OtlpHttpClient {
    /// The HTTP agent. Created at the first request, so that tracing never prevents a node from starting. Creation is
    /// retried with each request until the certificate files are readable.
    agent: Arc<OnceLock<Agent>>,
    timeout: Duration,
    is_failing: AtomicBool,
}

impl OtlpHttpClient {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { agent: Arc::default(), timeout, is_failing: AtomicBool::new(false) }
    }

    /// Logs only transitions between success and failure, because a collector may be offline for days.
    fn log_change(&self, to: &str, failure: Option<String>) {
        if self.is_failing.swap(failure.is_some(), Ordering::Relaxed) == failure.is_some() {
            return;
        }
        if let Some(cause) = failure {
            tracing::warn!(collector = to, cause, "failed to export traces; will try again with each new batch");
        } else {
            tracing::info!(collector = to, "trace export has recovered");
        }
    }
}

#[async_trait]
impl HttpClient for OtlpHttpClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let to = place(request.uri());
        let agent = Arc::clone(&self.agent);
        let timeout = self.timeout;
        let answer = tokio::task::spawn_blocking(move || send(&agent, request, timeout)).await;
        let answer = answer.map_err(HttpError::from).and_then(|answer| answer);
        let failure = match &answer {
            Ok(answer) if answer.status().is_success() => None,
            Ok(answer) => Some(format!("the collector responded with {}", answer.status())),
            Err(error) => Some(error.to_string()),
        };
        self.log_change(&to, failure);
        answer
    }
}

/// Returns only the host and port of a URI, because the rest may contain a secret.
fn place(uri: &Uri) -> String {
    let port = uri.port().map_or_else(String::new, |port| format!(":{port}"));
    format!("{}{port}", uri.host().unwrap_or_default())
}

/// Sends a request, creating the agent first if necessary. Does blocking I/O.
fn send(agent: &OnceLock<Agent>, request: Request<Bytes>, timeout: Duration) -> Result<Response<Bytes>, HttpError> {
    let agent = if let Some(made) = agent.get() {
        made
    } else {
        let made = make_agent(request.uri(), timeout)?;
        agent.get_or_init(|| made)
    };
    let (parts, body) = request.into_parts();
    let (parts, body) = agent.run(Request::from_parts(parts, body.as_ref()))?.into_parts();
    Ok(Response::from_parts(parts, read_body(body, ANSWER_BYTES_MAX)?.into()))
}

fn make_agent(to: &Uri, timeout: Duration) -> Result<Agent, HttpError> {
    let tls = if to.scheme_str() == Some("https") { tls()? } else { trusting(&[]) };
    Ok(config(tls).timeout_global(Some(timeout)).build().new_agent())
}

fn tls() -> Result<TlsConfigBuilder, HttpError> {
    let (file, pem) = match of_exporter("CERTIFICATE", plain::<String>) {
        Some(file) => (PathBuf::from(&file), read(&file)?),
        None => trusted_certificates(&["SSL_CERT_FILE"], PEM_BYTES_MAX)?,
    };
    let roots = certificates(&pem);
    if roots.is_empty() {
        return Err(format!("{} contains no certificate", file.display()).into());
    }
    let own = match (of_exporter("CLIENT_CERTIFICATE", plain::<String>), of_exporter("CLIENT_KEY", plain::<String>)) {
        (Some(chain), Some(key)) => {
            Some(ClientCert::new_with_certs(&certificates(&read(&chain)?), PrivateKey::from_pem(&read(&key)?)?))
        }
        _ => None,
    };
    Ok(trusting(&roots).client_cert(own))
}

fn read(file: &str) -> Result<Vec<u8>, HttpError> {
    read_given_file(Path::new(file), PEM_BYTES_MAX).map_err(|error| format!("{file}: {error}").into())
}
