//! The little of the admin REST that measuring needs, asked with blocking HTTP.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use http::Method;
use serde_json::Value;
use ureq::Agent;

/// A node that is being killed answers late or not at all.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a cluster may be without an active node: on a machine that is too busy for its heartbeats one election follows the other.
const INSIST_TIMEOUT: Duration = Duration::from_secs(300);
/// Pause before a request is sent again.
const INSIST_INTERVAL: Duration = Duration::from_millis(100);
/// Twins of a page.
const PAGE_TWINS: usize = 1000;

/// The REST of one node.
#[derive(Clone)]
pub(crate) struct Rest {
    agent: Agent,
    base: String,
    authorization: String,
    token: String,
}

/// The id of the last event that an observer heard, over all its connections.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastId(Arc<Mutex<String>>);

impl LastId {
    fn read(&self) -> String {
        self.0.lock().map(|id| id.clone()).unwrap_or_default()
    }

    fn write(&self, id: &str) {
        if let Ok(mut last) = self.0.lock() {
            id.clone_into(&mut last);
        }
    }
}

/// The fields of a twin that the audit checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reported {
    /// The twin's id.
    pub(crate) device: String,
    /// `reported.$version`
    pub(crate) version: u64,
    /// `reported.counter`; 0 before the first report.
    pub(crate) counter: u64,
}

fn agent(timeout: Option<Duration>) -> Agent {
    Agent::config_builder().timeout_global(timeout).http_status_as_error(false).build().into()
}

impl Rest {
    pub(crate) fn new(base: String, token: &str) -> Self {
        Self { agent: agent(Some(TIMEOUT)), base, authorization: format!("Bearer {token}"), token: token.to_owned() }
    }

    /// The bearer token, for clients that make their own requests.
    pub(crate) fn token(&self) -> &str {
        &self.token
    }

    /// Sends a request until a node takes it, as a cluster may be without an active one for a while. `body` gets how often it was sent
    /// before: each time it may have taken effect.
    pub(crate) fn insist(
        &self,
        method: &Method,
        path: &str,
        body: impl Fn(u32) -> Option<Value>,
    ) -> anyhow::Result<Value> {
        let deadline = Instant::now() + INSIST_TIMEOUT;
        let mut sent = 0;
        loop {
            let answer = self.call(method, path, body(sent).as_ref(), None).and_then(|mut answer| {
                let text = answer.body_mut().read_to_string().with_context(|| format!("{method} {path}"))?;
                Ok((answer.status(), text))
            });
            let is_over = match &answer {
                // No node is active; or it was lost with the answer.
                Ok((status, _)) => !matches!(status.as_u16(), 503 | 504),
                Err(error) => !matches!(error.downcast_ref(), Some(ureq::Error::Timeout(_))),
            };
            if is_over || Instant::now() > deadline {
                let (status, text) = answer?;
                ensure!(status.is_success(), "{method} {path}: {status}: {text}");
                // Some answers have no body.
                return Ok(serde_json::from_str(&text).unwrap_or_default());
            }
            sent += 1;
            std::thread::sleep(INSIST_INTERVAL);
        }
    }

    /// Creates a site where the first attach registers a device.
    pub(crate) fn open_site(&self, site: &str) -> anyhow::Result<()> {
        let body = serde_json::json!({ "enrolment": "open" });
        self.insist(&Method::PUT, &format!("/api/v1/sites/{site}"), |_| Some(body.clone())).map(drop)
    }

    /// Makes credentials for a gateway and writes them to a file.
    pub(crate) fn add_gateway(&self, site: &str, name: &str, file: &Path) -> anyhow::Result<()> {
        // One whose credentials were lost with the answer keeps its name.
        let name = |sent| if sent == 0 { name.to_owned() } else { format!("{name}-{sent}") };
        let body = |sent| Some(serde_json::json!({ "name": name(sent) }));
        let credentials = self.insist(&Method::POST, &format!("/api/v1/sites/{site}/gateways"), body)?;
        std::fs::write(file, credentials.to_string()).with_context(|| format!("credentials {}", file.display()))
    }

    /// The reported state of all twins of a site.
    pub(crate) fn reported(&self, site: &str) -> anyhow::Result<Vec<Reported>> {
        let mut all = Vec::new();
        let mut cursor = String::new();
        loop {
            let path = format!("/api/v1/twins?site={site}&limit={PAGE_TWINS}{cursor}");
            let page = self.insist(&Method::GET, &path, |_| None)?;
            for twin in page["twins"].as_array().context("no twins in a page")? {
                let reported = &twin["properties"]["reported"];
                all.push(Reported {
                    device: twin["deviceId"].as_str().context("a twin without deviceId")?.to_owned(),
                    version: reported["$version"].as_u64().context("a twin without reported.$version")?,
                    counter: reported["counter"].as_u64().unwrap_or(0),
                });
            }
            let Some(next) = page["next"].as_str() else { return Ok(all) };
            cursor = format!("&cursor={next}");
        }
    }

    /// Another node of the same cluster.
    pub(crate) fn at(&self, http: SocketAddr) -> Self {
        Self { agent: agent(Some(TIMEOUT)), base: format!("http://{http}"), ..self.clone() }
    }

    /// A client of the same node with its own connections.
    pub(crate) fn anew(&self) -> Self {
        Self { agent: agent(Some(TIMEOUT)), ..self.clone() }
    }

    /// A client of the same node without a timeout, for answers that take long.
    pub(crate) fn patient(&self) -> Self {
        Self { agent: agent(None), ..self.clone() }
    }

    /// Sends a request and reads its answer to the end: the status, whatever it is. `key`: sent as `Idempotency-Key`.
    pub(crate) fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        key: Option<&str>,
    ) -> anyhow::Result<u16> {
        Ok(self.exchange(method, path, body, key)?.0)
    }

    /// As [`Rest::send`]: status, and what the answer says. `etag`: sent as `If-Match`.
    pub(crate) fn ask(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        etag: Option<&str>,
    ) -> anyhow::Result<(u16, Value)> {
        let mut answer = self.call(&method, path, body, etag.map(|etag| ("If-Match", etag)))?;
        let text = answer.body_mut().read_to_string().with_context(|| format!("the answer to {method} {path}"))?;
        // Some answers have no body.
        Ok((answer.status().as_u16(), serde_json::from_str(&text).unwrap_or_default()))
    }

    /// As [`Rest::send`]: status, and bytes of the answer.
    pub(crate) fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        key: Option<&str>,
    ) -> anyhow::Result<(u16, u64)> {
        let answer = self.call(&method, path, body, key.map(|key| ("Idempotency-Key", key)))?;
        let status = answer.status().as_u16();
        let bytes = std::io::copy(&mut answer.into_body().into_reader(), &mut std::io::sink())
            .with_context(|| format!("the answer to {method} {path}"))?;
        Ok((status, bytes))
    }

    fn call(
        &self,
        method: &Method,
        path: &str,
        body: Option<&Value>,
        header: Option<(&str, &str)>,
    ) -> anyhow::Result<http::Response<ureq::Body>> {
        let mut request = http::Request::builder()
            .method(method.clone())
            .uri(format!("{}{path}", self.base))
            .header("Authorization", &self.authorization);
        if let Some((name, value)) = header {
            request = request.header(name, value);
        }
        let answer = match body {
            // What changes a part of a twin is a merge patch.
            Some(body) => {
                let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
                let body = serde_json::to_vec(body)?;
                self.agent.run(request.header("Content-Type", kind).body(body)?)
            }
            None => self.agent.run(request.body(())?),
        };
        answer.with_context(|| format!("{method} {path}"))
    }

    /// The data of a site's events of this kind, until the stream breaks. All that are committed after the call are there; of devices' events
    /// and alarms also those after the `last` that was heard, which is noted once its successor is asked for.
    pub(crate) fn events(
        &self,
        site: &str,
        kind: &'static str,
        last: &LastId,
    ) -> anyhow::Result<impl Iterator<Item = Value> + use<>> {
        let url = format!("{}/api/v1/events?site={site}", self.base);
        // No limit on the whole: it is meant to go on.
        let request = self.agent.get(&url).config().timeout_global(None).build();
        let request = request.header("Authorization", &self.authorization);
        // An empty one is none.
        let answer = request.header("Last-Event-ID", last.read()).call()?;
        if !answer.status().is_success() {
            bail!("GET /events: {}", answer.status());
        }
        let (mut is_of_kind, mut id, last) = (false, String::new(), last.clone());
        let data = move |line: String| {
            if let Some(new) = line.strip_prefix("id:") {
                new.trim().clone_into(&mut id);
            } else if line.is_empty() && !id.is_empty() {
                last.write(&id);
            }
            if let Some(event) = line.strip_prefix("event:") {
                is_of_kind = event.trim() == kind;
            }
            line.strip_prefix("data:").filter(|_| is_of_kind).and_then(|data| serde_json::from_str(data).ok())
        };
        Ok(BufReader::new(answer.into_body().into_reader()).lines().map_while(Result::ok).filter_map(data))
    }

    /// The sum of a metric's samples, or 0 if it has none.
    pub(crate) fn metrics(&self) -> anyhow::Result<Metrics> {
        let mut answer = self.agent.get(&format!("{}/metrics", self.base)).call()?;
        Ok(Metrics(answer.body_mut().read_to_string()?))
    }
}

/// A snapshot of `/metrics`.
#[derive(Clone, Debug)]
pub(crate) struct Metrics(String);

impl Metrics {
    /// Of a text in Prometheus' format.
    pub(crate) fn new(text: String) -> Self {
        Self(text)
    }

    /// Sum over a metric's samples, whatever their labels; 0 if it has none.
    pub(crate) fn sum(&self, name: &str) -> f64 {
        let of_line = |line: &str| {
            let rest = line.strip_prefix(name)?;
            let value = match rest.as_bytes().first()? {
                b' ' => rest,
                b'{' => rest.rsplit_once('}')?.1,
                _ => return None,
            };
            value.split_whitespace().next()?.parse::<f64>().ok()
        };
        // Not `sum`, which is -0 of nothing.
        self.0.lines().filter_map(of_line).fold(0.0, |sum, sample| sum + sample)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_a_metric_are_summed_whatever_their_labels() {
        let metrics =
            Metrics("# TYPE a counter\na_total{x=\"} 9\"} 3\na_total{x=\"2\"} 4 17.0\na_total_more 8\nb 1.5\n".into());
        assert_eq!(metrics.sum("a_total").to_string(), "7");
        assert_eq!(metrics.sum("b").to_string(), "1.5");
        assert_eq!(metrics.sum("c").to_string(), "0");
    }
}
