//! The admin REST, asked with blocking HTTP as any back office would.

use std::io::BufReader;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde_json::Value;
use ureq::http::{Method, Request, header};
use ureq::{Agent, BodyReader};

/// Longest wait for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The REST of a node, or of a cluster.
#[derive(Clone)]
pub struct RestClient {
    agent: Agent,
    /// The base URL of each node; the first that answers is used.
    bases: Arc<[String]>,
    authorization: String,
}

/// Status and body.
#[derive(Debug)]
pub struct Answer {
    /// HTTP's.
    pub status: u16,
    /// Null: there was none.
    pub body: Value,
}

impl Answer {
    /// The body of an answer that is neither a refusal nor a redirection.
    pub fn good(self, what: &str) -> anyhow::Result<Value> {
        if !(200..300).contains(&self.status) {
            bail!("{what}: the REST answered {} {}", self.status, self.body);
        }
        Ok(self.body)
    }
}

impl RestClient {
    /// Of the node at this address. With TLS only what this CA signed is trusted.
    pub fn new(base: &str, token: &str, ca_pem: Option<&str>) -> anyhow::Result<Self> {
        Self::of_any(&[base.to_owned()], token, ca_pem)
    }

    /// Of several nodes, any of which answers for all.
    pub fn of_any(bases: &[String], token: &str, ca_pem: Option<&str>) -> anyhow::Result<Self> {
        let ca = ca_pem.map(|pem| ureq::tls::Certificate::from_pem(pem.as_bytes())).transpose();
        let trusted: Vec<_> = ca.context("the node's CA cannot be read")?.into_iter().collect();
        let tls = ureq::tls::TlsConfig::builder()
            .root_certs(ureq::tls::RootCerts::new_with_certs(&trusted))
            .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .build();
        let agent = Agent::config_builder()
            .tls_config(tls)
            .http_status_as_error(false)
            .proxy(None)
            .max_redirects(0)
            .timeout_recv_response(Some(ANSWER_TIMEOUT))
            .build()
            .new_agent();
        Ok(Self { agent, bases: bases.into(), authorization: format!("Bearer {token}") })
    }

    /// Asks, and reads the whole answer. Where a node is gone, the next is asked; what was sent there may have been done.
    pub fn ask(&self, method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<Answer> {
        self.of_first(|base| {
            let uri = format!("{base}/api/v1{path}");
            let request =
                Request::builder().method(method.clone()).uri(&uri).header(header::AUTHORIZATION, &self.authorization);
            let response = match body {
                Some(body) => {
                    let request = request.header(header::CONTENT_TYPE, "application/json").body(body.to_string())?;
                    self.agent.run(request)
                }
                None => self.agent.run(request.body(())?),
            };
            let mut response = response.with_context(|| uri.clone())?;
            let text = response.body_mut().read_to_string()?;
            let body = if text.is_empty() { Value::Null } else { serde_json::from_str(&text)? };
            Ok(Answer { status: response.status().as_u16(), body })
        })
    }

    /// The text at an address.
    pub fn text(&self, url: &str) -> anyhow::Result<String> {
        Ok(self.agent.get(url).call()?.body_mut().read_to_string()?)
    }

    fn of_first<T>(&self, ask: impl Fn(&str) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let mut last = anyhow::anyhow!("there is no node to ask");
        for base in &*self.bases {
            match ask(base) {
                Ok(answer) => return Ok(answer),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Opens the event stream of a site.
    pub fn events(&self, site: &str) -> anyhow::Result<BufReader<BodyReader<'static>>> {
        self.of_first(|base| {
            let request = Request::get(format!("{base}/api/v1/events?site={site}"))
                .header(header::AUTHORIZATION, &self.authorization)
                .body(())?;
            let response = self.agent.run(request)?;
            if response.status().as_u16() != 200 {
                bail!("the event stream was refused: {}", response.status());
            }
            Ok(BufReader::new(response.into_body().into_reader()))
        })
    }
}
