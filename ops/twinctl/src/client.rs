//! Wraps [`twin_client`]: configures it from the flags, and converts its errors.
//!
//! Each address is tried once. Only refusals caused by a move or a leadership handover are retried, briefly and only if
//! a retry is safe. Commands that retry for longer report their retries to the operator.

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use twin_client::http::StatusCode;
use twin_client::{ApiPath, BatchLine, BatchResults, Ca, Events, Method, Options, Request, Stream, UrlError, Urls};
use twin_core::loss::{Consent, LossKind};
use twin_small_file::{read_given_file, read_given_text, trusted_certificates};

use crate::cli::ConnectionArgs;
use crate::failure::CommandError;
use crate::limits::{CA_BYTES_MAX, HANDOVER_RETRY_TIME, INSPECT_TIMEOUT, NODES_MAX, PROBE_TIMEOUT, TOKEN_BYTES_MAX};
use crate::probes::{NodeProbes, ProbeOutcome};
use crate::prompt::{confirm, is_attended};

/// Sends requests to the nodes of one cluster.
#[derive(Clone)]
pub(crate) struct Client {
    rest: twin_client::Client,
    /// The selected cell, which [`Self::of_cell`] adds to request paths.
    cell: Option<String>,
    /// The background probes of the nodes, shared with the clients that [`Self::at`] returns.
    probes: NodeProbes,
    /// The losses that `--discard` accepts, which are sent with every write.
    consent: Consent,
    /// Whether a person can be asked to accept a further loss.
    may_ask: bool,
}

/// A response with a 2xx status.
#[derive(Debug)]
pub(crate) struct SuccessResponse {
    url: String,
    /// The status, 200 to 299.
    pub(crate) status: u16,
    /// The `wait-outcome` header: the stage that an awaited change reached.
    pub(crate) wait: Option<String>,
    /// Whether the change had already been applied under the same idempotency key.
    pub(crate) replayed: bool,
    /// The maximum staleness of the replica that was read, in milliseconds; `None` if the data is current.
    pub(crate) staleness_ms: Option<u64>,
    /// After a step of a checked plan, the revision for the next step.
    pub(crate) checked: Option<u64>,
    /// The body.
    pub(crate) body: String,
}

impl SuccessResponse {
    /// Prints the `warnings` member of a preview's response to standard error.
    pub(crate) fn print_warnings(&self) {
        let body: serde_json::Value = self.read().unwrap_or_default();
        for warning in body["warnings"].as_array().into_iter().flatten().filter_map(serde_json::Value::as_str) {
            eprintln!("warning: {}", crate::table::printable(warning));
        }
    }

    /// Parses the JSON body as a `T`.
    pub(crate) fn read<T: serde::de::DeserializeOwned>(&self) -> Result<T, CommandError> {
        serde_json::from_str(&self.body).map_err(|error| self.not_understood(error.to_string()))
    }

    /// Returns the error for a malformed response.
    pub(crate) fn not_understood(&self, reason: String) -> CommandError {
        CommandError::Answer { url: self.url.clone(), reason }
    }
}

/// A response with any status.
#[derive(Debug)]
pub(crate) struct RawResponse {
    /// The HTTP status, which may be an error.
    pub(crate) status: StatusCode,
    /// The `Date` header.
    pub(crate) date: Option<Timestamp>,
    /// The replica's maximum staleness in milliseconds, as in a [`SuccessResponse`].
    pub(crate) staleness_ms: Option<u64>,
    /// The local time at which the response arrived.
    pub(crate) here: Timestamp,
    /// The body, with invalid UTF-8 replaced.
    pub(crate) body: String,
}

impl Client {
    /// Validates the URLs, and reads the token and the CA. Sends no request.
    pub(crate) fn new(connection: &ConnectionArgs) -> Result<Self, CommandError> {
        let url = connection.url.as_deref().ok_or_else(|| missing("--url", "TWINMESH_URL"))?;
        let token_file =
            connection.token_file.as_deref().ok_or_else(|| missing("--token-file", "TWINMESH_TOKEN_FILE"))?;
        let urls = read_urls(url)?;
        let ca = match connection.ca.as_deref() {
            Some(file) => Some(read_ca(file)?),
            None => urls.any_https().then(system_ca).transpose()?,
        };
        let mut options = Options::new(urls, &read_token(token_file)?);
        options.ca = ca;
        options.user_agent = concat!("twinctl/", env!("CARGO_PKG_VERSION")).into();
        let rest = twin_client::Client::new(options)?.retrying_handovers_for(HANDOVER_RETRY_TIME);

        let consent = connection.discard.iter().filter_map(|kind| kind.loss()).fold(Consent::default(), Consent::with);
        let may_ask = is_attended() && !connection.json && !connection.yes;
        Ok(Self { rest, cell: None, probes: NodeProbes::default(), consent, may_ask })
    }

    /// Returns a client for the steps of a plan that the user has confirmed, and the node has checked at `revision`.
    pub(crate) fn for_plan(&self, revision: Option<u64>) -> Self {
        let mut client = Self { may_ask: false, ..self.clone() };
        client.consent.checked_at = revision;
        client
    }

    /// Reorders the addresses to start with the first ready node, or else the first that responds, or else the last.
    /// Skipped nodes are tried afterwards.
    ///
    /// The kernel accepts connections even for a hung process. A request sent to such a node would wait for the full
    /// timeout, and a write could then not be retried on another node.
    pub(crate) fn starting_at_responsive_node(self) -> Result<Self, CommandError> {
        let probe = Request::new(Method::HEAD, ApiPath::root("readyz")).timeout(PROBE_TIMEOUT);
        let mut bases = self.bases().to_vec();
        let last = bases.len() - 1;
        let mut chosen = None;
        for (index, base) in bases.iter().enumerate() {
            // The last node needs no probe if it is the only candidate left.
            if index == last && chosen.is_none() {
                break;
            }
            let Ok(response) = self.at(base)?.rest.exchange(&probe) else { continue };
            if response.status.is_success() {
                chosen = Some(index);
                break;
            }
            chosen.get_or_insert(index);
        }

        bases.rotate_left(chosen.unwrap_or(last));
        Ok(Self { rest: self.rest.at(read_urls(&bases.join(","))?), ..self })
    }

    /// Probes these addresses in the background. [`Self::inspect`] sends nothing to a node whose probe times out.
    pub(crate) fn probe<'a>(&self, bases: impl IntoIterator<Item = &'a String>) {
        for node in bases.into_iter().take(NODES_MAX).filter_map(|base| self.at(base).ok()) {
            self.probes.start(node.rest);
        }
    }

    /// Waits for the probe of an address, and returns its outcome; `None` if the address was not probed.
    pub(crate) fn probed(&self, base: &str) -> Option<ProbeOutcome> {
        self.probes.outcome(self.at(base).ok()?.base())
    }

    /// Selects the cell for cell-specific requests.
    pub(crate) fn for_cell(self, cell: Option<String>) -> Self {
        Self { cell, ..self }
    }

    /// Adds the selected cell, if any, to a path.
    pub(crate) fn of_cell(&self, path: ApiPath) -> ApiPath {
        match &self.cell {
            Some(cell) => path.query("cell", cell),
            None => path,
        }
    }

    /// The base URL of the node that answered last.
    pub(crate) fn base(&self) -> &str {
        self.rest.current_url()
    }

    /// The base URLs of all configured nodes.
    pub(crate) fn bases(&self) -> &[String] {
        self.rest.urls().as_slice()
    }

    /// Returns a client for this address only. Fails if the token would be sent unencrypted.
    pub(crate) fn at(&self, base: &str) -> Result<Self, CommandError> {
        Ok(Self { rest: self.rest.at(read_urls(base)?), cell: None, ..self.clone() })
    }

    /// Sends a GET and accepts any status.
    pub(crate) fn inspect(&self, path: ApiPath) -> Result<RawResponse, CommandError> {
        let timed_out = |base: &&String| self.probes.outcome(base).is_some_and(|outcome| outcome.timed_out());
        if let Some(base) = self.bases().iter().find(timed_out) {
            let reason = format!("timed out after {} s", PROBE_TIMEOUT.as_secs());
            return Err(CommandError::Unreachable { url: base.clone(), reason, was_sent: true });
        }
        let response = self.rest.exchange(&Request::get(path).timeout(INSPECT_TIMEOUT))?;
        Ok(RawResponse {
            #[allow(clippy::disallowed_methods, reason = "this clock is compared with others, and decides nothing")]
            here: Timestamp::now(),
            status: response.status,
            date: response.header("date").and_then(|date| DateTimeParser::new().parse_timestamp(date).ok()),
            staleness_ms: response.staleness_ms(),
            body: String::from_utf8_lossy(&response.body).into_owned(),
        })
    }

    /// Sends a GET.
    pub(crate) fn get(&self, path: ApiPath) -> Result<SuccessResponse, CommandError> {
        self.ask(Request::get(path))
    }

    /// Sends a request and reads the whole response. If the node refuses a loss, asks the user, and repeats the request
    /// with their consent.
    pub(crate) fn ask(&self, request: Request) -> Result<SuccessResponse, CommandError> {
        let mut consent = self.consent;
        let response = loop {
            let result = self.rest.send(&consenting(request.clone(), consent));
            let problem = result.as_ref().err().and_then(twin_client::Error::problem).filter(|_| self.may_ask);
            let loss =
                problem.and_then(|problem| LossKind::of_code(problem.code.as_deref()?).zip(problem.detail.as_ref()));
            let Some((kind, detail)) = loss.filter(|(kind, _)| !consent.allows(*kind)) else { break result? };

            eprintln!("warning: {}", detail.rsplit_once("; ").map_or(&**detail, |(effect, _remedy)| effect));
            confirm("Continue?")?;
            consent = consent.with(kind);
        };

        let checked = response.header("twinmesh-checked").and_then(|revision| revision.parse().ok());
        let wait = response.header("wait-outcome").map(ToOwned::to_owned);
        let replayed = response.is_replayed();
        let staleness_ms = response.staleness_ms();
        let url = response.url;
        let status = response.status.as_u16();
        match String::from_utf8(response.body) {
            Ok(body) => Ok(SuccessResponse { url, status, wait, replayed, staleness_ms, checked, body }),
            Err(error) => Err(CommandError::Answer { url, reason: error.to_string() }),
        }
    }

    /// Returns a client that retries requests for up to `time`, where that is safe.
    pub(crate) fn retrying_for(&self, time: Duration) -> Self {
        Self { rest: self.rest.retrying_for(time), ..self.clone() }
    }

    /// Follows an event stream.
    pub(crate) fn events(&self, path: ApiPath) -> Events {
        Events::lazy(&self.rest, path, None)
    }

    /// Sends a GET whose response is NDJSON.
    pub(crate) fn open_lines(&self, path: ApiPath) -> Result<Stream, CommandError> {
        Ok(self.open_stream(Request::get(path), "application/x-ndjson")?.1)
    }

    /// Posts items to a batch route of the selected cell, and streams their results.
    pub(crate) fn send_batch<'a, T: serde::de::DeserializeOwned>(
        &self,
        route: &str,
        items: impl IntoIterator<Item = BatchLine<'a>>,
    ) -> Result<BatchResults<T>, CommandError> {
        let request = Request::new(Method::POST, self.of_cell(ApiPath::new(route)));
        Ok(self.rest.send_batch(consenting(request, self.consent), items)?)
    }

    /// Sends a request whose response is a stream of media type `wanted`. Returns the responding URL and the stream.
    pub(crate) fn open_stream(&self, request: Request, wanted: &str) -> Result<(String, Stream), CommandError> {
        let response = self.rest.open(request, wanted)?;
        Ok((response.url, response.body))
    }
}

fn consenting(request: Request, consent: Consent) -> Request {
    let checked = consent.checked_at.map(|revision| revision.to_string());
    request.query_of_write("discard", consent.discard().as_deref()).query_of_write("checked", checked.as_deref())
}

fn missing(option: &str, variable: &str) -> CommandError {
    CommandError::Usage(format!("{option} is required (or set {variable})"))
}

/// Reads `--url`: one address, or several with commas between them.
fn read_urls(text: &str) -> Result<Urls, CommandError> {
    let wrong = |url: &str, what: &str| format!("--url {url:?} {what}; expected a URL such as http://127.0.0.1:8080");
    text.parse().map_err(|error| {
        CommandError::Usage(match error {
            UrlError::TooMany(count) => format!("--url lists {count} nodes, which exceeds the limit of {NODES_MAX}"),
            UrlError::Malformed { url, reason } => wrong(&url, &reason),
            UrlError::Plain(url) => wrong(
                &url,
                "would send the token unencrypted: plain http is allowed only on loopback, so use https and --ca",
            ),
        })
    })
}

fn read_token(file: &Path) -> Result<String, CommandError> {
    let wrong = |what: String| CommandError::Usage(format!("token file {}: {what}", file.display()));
    let token = read_given_text(file, TOKEN_BYTES_MAX).map_err(|error| wrong(error.to_string()))?;
    let token = token.trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        // Do not show the file's content in the error, because it may be some other secret.
        return Err(wrong("not a valid token (expected one line of visible ASCII)".to_owned()));
    }
    Ok(token.to_owned())
}

/// Loads the system's trusted CAs, for a node that runs with `--tls-cert`.
fn system_ca() -> Result<Ca, CommandError> {
    let wrong = |what: String| {
        CommandError::Usage(format!(
            "{what}; or give --ca FILE (or TWINMESH_CA), such as `ca.pem` from the node's data directory"
        ))
    };
    let (file, pem) =
        trusted_certificates(&["SSL_CERT_FILE"], CA_BYTES_MAX).map_err(|error| wrong(error.to_string()))?;
    Ca::from_pem(&pem).map_err(|error| wrong(format!("trusted certificates {}: {error}", file.display())))
}

fn read_ca(file: &Path) -> Result<Ca, CommandError> {
    let wrong = |what: String| CommandError::Usage(format!("CA file {}: {what}", file.display()));
    let pem = read_given_file(file, CA_BYTES_MAX).map_err(|error| wrong(error.to_string()))?;
    Ca::from_pem(&pem).map_err(|error| wrong(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_url_is_a_usage_error() {
        let many = vec!["http://127.0.0.1:1"; NODES_MAX + 1].join(",");
        for (list, said) in [
            ("https://n1:1,http://n2:1", "--url \"http://n2:1\" would send the token unencrypted"),
            ("http://127.0.0.1/api", "--url \"http://127.0.0.1/api\" has a path; expected a URL"),
            (&many, "--url lists 17 nodes"),
        ] {
            let failure = read_urls(list).unwrap_err();
            assert!(failure.exit_code() == 2 && failure.to_string().starts_with(said), "{failure}");
        }
    }
}
