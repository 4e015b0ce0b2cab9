//! The parts of the admin REST API that the benchmarks need. It uses [`twin_client`] without retries, so that refusals
//! are counted instead of hidden.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use http::Method;
use serde_json::Value;
use twin_client::{ApiPath, Cause, Client, Error, Key, Options, Request};

/// Request timeout. It is needed because a node that is being killed responds late or not at all.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of requests that may take arbitrarily long.
const NO_TIMEOUT: Duration = Duration::from_hours(24);
/// Maximum time to retry while a cluster has no active node. It is long because missed heartbeats on a busy machine
/// cause repeated elections.
const INSIST_TIMEOUT: Duration = Duration::from_secs(300);
/// Pause before a retry.
const INSIST_INTERVAL: Duration = Duration::from_millis(100);
/// Number of twins per page of a listing.
const PAGE_TWINS: usize = 1000;

/// A REST client of one node.
#[derive(Clone)]
pub(crate) struct NodeRestClient {
    client: Client,
    /// A client of the same node whose timeout is effectively unlimited.
    patient: Client,
    token: String,
}

/// Builds a request for an absolute path.
fn request(method: &Method, path: &str, body: Option<&Value>) -> Request {
    let request = Request::new(method.clone(), ApiPath::root(path.trim_start_matches('/')));
    match body {
        // Partial updates of a twin are merge patches.
        Some(body) if method == Method::PATCH => request.body("application/merge-patch+json", body.to_string()),
        Some(body) => request.json(body),
        None => request,
    }
}

impl NodeRestClient {
    pub(crate) fn new(http: SocketAddr, token: &str) -> anyhow::Result<Self> {
        let mut once = Options::new(format!("http://{http}").parse()?, token);
        once.retry_for = Duration::ZERO;
        let client = |timeout| {
            let mut options = once.clone();
            options.connect_timeout = timeout;
            options.answer_timeout = timeout;
            options.stream_silence_max = timeout;
            Client::new(options)
        };
        Ok(Self { client: client(TIMEOUT)?, patient: client(NO_TIMEOUT)?, token: token.to_owned() })
    }

    /// The bearer token, for clients that make their own requests.
    pub(crate) fn token(&self) -> &str {
        &self.token
    }

    /// The client, for requests whose body is not JSON.
    pub(crate) fn client(&self) -> &twin_client::Client {
        &self.client
    }

    /// Sends a request, and retries on transient errors for up to `INSIST_TIMEOUT`, since a cluster may be without an
    /// active node for a while. `body` is called with the number of earlier attempts, each of which may have taken
    /// effect.
    pub(crate) fn insist(
        &self,
        method: &Method,
        path: &str,
        body: impl Fn(u32) -> Option<Value>,
    ) -> anyhow::Result<Value> {
        let deadline = Instant::now() + INSIST_TIMEOUT;
        let mut sent = 0;
        loop {
            let answer = self.client.send(&request(method, path, body(sent).as_ref()));
            // Transient errors: the request was throttled, a site is moving, no node is active, or the request timed
            // out.
            let may_pass = match &answer {
                Err(Error::Refused(problem)) => matches!(problem.status, 429 | 503 | 504),
                Err(Error::Unreachable { cause, .. }) => *cause == Cause::Timeout,
                _ => false,
            };
            if !may_pass || Instant::now() > deadline {
                // Some responses have no body.
                return Ok(answer.with_context(|| format!("{method} {path}"))?.json().unwrap_or_default());
            }
            sent += 1;
            std::thread::sleep(INSIST_INTERVAL);
        }
    }

    /// Puts a resource below `/api/v1`, retrying as [`Self::insist`] does.
    pub(crate) fn put(&self, path: &str, body: &Value) -> anyhow::Result<()> {
        self.insist(&Method::PUT, &format!("/api/v1/{path}"), |_| Some(body.clone())).map(drop)
    }

    /// Waits until, in every cell, this sink's queue is empty and has dropped no item. Fails after a timeout.
    pub(crate) fn until_delivered(&self, sink: &str) -> anyhow::Result<()> {
        let deadline = Instant::now() + INSIST_TIMEOUT;
        loop {
            let sink = self.insist(&Method::GET, &format!("/api/v1/sinks/{sink}"), |_| None)?;
            let mut queues =
                sink["cells"].as_object().context("a sink without cells")?.values().map(|cell| &cell["queue"]);
            if queues.all(|queue| queue["items"] == 0 && queue["dropped"] == 0) {
                return Ok(());
            }
            anyhow::ensure!(Instant::now() < deadline, "the queues do not drain: {sink}");
            std::thread::sleep(INSIST_INTERVAL);
        }
    }

    /// Creates a site with open enrolment, in which a device's first attach registers it.
    pub(crate) fn open_site(&self, site: &str) -> anyhow::Result<()> {
        let body = serde_json::json!({ "enrolment": "open" });
        self.insist(&Method::PUT, &format!("/api/v1/sites/{site}"), |_| Some(body.clone())).map(drop)
    }

    /// Registers a gateway in a site, and writes the gateway's credentials to `file`.
    pub(crate) fn add_gateway(&self, site: &str, name: &str, file: &Path) -> anyhow::Result<()> {
        // If the response with the credentials was lost, the gateway's name is already taken, so a retry needs a new
        // name.
        let name = |sent| if sent == 0 { name.to_owned() } else { format!("{name}-{sent}") };
        let body = |sent| Some(serde_json::json!({ "name": name(sent) }));
        let credentials = self.insist(&Method::POST, &format!("/api/v1/sites/{site}/gateways"), body)?;
        std::fs::write(file, credentials.to_string()).with_context(|| format!("credentials {}", file.display()))
    }

    /// The version of `reported` of each twin of a site.
    pub(crate) fn reported_versions(&self, site: &str) -> anyhow::Result<HashMap<String, u64>> {
        let mut all = HashMap::new();
        let mut cursor = String::new();
        loop {
            let path = format!("/api/v1/twins?site={site}&limit={PAGE_TWINS}{cursor}");
            let page = self.insist(&Method::GET, &path, |_| None)?;
            for twin in page["twins"].as_array().context("no twins in a page")? {
                let id = twin["deviceId"].as_str().context("a twin without deviceId")?;
                let version = twin["properties"]["reported"]["$version"].as_u64();
                all.insert(id.to_owned(), version.context("a twin without reported.$version")?);
            }
            let Some(next) = page["next"].as_str() else { return Ok(all) };
            cursor = format!("&cursor={next}");
        }
    }

    /// Returns a client of another node of the same cluster.
    pub(crate) fn at(&self, http: SocketAddr) -> anyhow::Result<Self> {
        Self::new(http, &self.token)
    }

    /// A client of the same node with its own connections.
    pub(crate) fn anew(&self) -> Self {
        Self { client: self.client.with_own_connections(), ..self.clone() }
    }

    /// Returns a client of the same node without a timeout, for slow requests.
    pub(crate) fn patient(&self) -> Self {
        Self { client: self.patient.with_own_connections(), ..self.clone() }
    }

    /// Sends a request, reads the whole response, and returns its status. `key` is sent as `Idempotency-Key`.
    pub(crate) fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        key: Option<&str>,
    ) -> anyhow::Result<u16> {
        Ok(self.exchange(method, path, body, key)?.0)
    }

    /// Like [`NodeRestClient::send`], but returns the status and the JSON body. `etag` is sent as `If-Match`.
    pub(crate) fn ask(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        etag: Option<&str>,
    ) -> anyhow::Result<(u16, Value)> {
        let mut request = request(&method, path, body);
        if let Some(etag) = etag {
            request = request.header("if-match", etag);
        }
        let answer = self.client.exchange(&request).with_context(|| format!("{method} {path}"))?;
        // Some responses have no body.
        Ok((answer.status.as_u16(), answer.json().unwrap_or_default()))
    }

    /// Like [`NodeRestClient::send`], but returns the status and the body's length in bytes.
    pub(crate) fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        key: Option<&str>,
    ) -> anyhow::Result<(u16, u64)> {
        let mut request = request(&method, path, body);
        if let Some(key) = key {
            request = request.key(&Key::Given(key.to_owned()));
        }
        let mut answer = self.client.exchange_stream(&request).with_context(|| format!("{method} {path}"))?;
        let bytes = std::io::copy(&mut answer.body, &mut std::io::sink())
            .with_context(|| format!("the answer to {method} {path}"))?;
        Ok((answer.status.as_u16(), bytes))
    }

    /// Fetches a snapshot of `/metrics`.
    pub(crate) fn metrics(&self) -> anyhow::Result<MetricsSnapshot> {
        let answer = self.client.exchange(&Request::get(ApiPath::root("metrics")))?;
        Ok(MetricsSnapshot(String::from_utf8(answer.body)?))
    }
}

/// A snapshot of `/metrics`.
#[derive(Clone, Debug)]
pub(crate) struct MetricsSnapshot(String);

impl MetricsSnapshot {
    /// Wraps a text in Prometheus' format.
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
        // `sum` would return -0 for no samples.
        self.0.lines().filter_map(of_line).fold(0.0, |sum, sample| sum + sample)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_a_metric_are_summed_whatever_their_labels() {
        let metrics = MetricsSnapshot(
            "# TYPE a counter\na_total{x=\"} 9\"} 3\na_total{x=\"2\"} 4 17.0\na_total_more 8\nb 1.5\n".into(),
        );
        assert_eq!(metrics.sum("a_total").to_string(), "7");
        assert_eq!(metrics.sum("b").to_string(), "1.5");
        assert_eq!(metrics.sum("c").to_string(), "0");
    }
}
