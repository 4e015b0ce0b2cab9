//! Probes which nodes respond. All nodes are probed concurrently, and each only once.

use std::collections::BTreeMap;
use std::net::{TcpStream, ToSocketAddrs as _};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use twin_client::http::Uri;
use twin_client::{ApiPath, Method, Request};

use crate::limits::{INSPECT_TIMEOUT, PROBE_CONNECT_TIMEOUT, PROBE_TIMEOUT};

/// The result of probing one address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProbeOutcome {
    /// A response arrived, with any status.
    Responded,
    /// The request failed before the timeout, with this error.
    Failed(String),
    /// The request timed out, and no connection can be made: a firewall, or a machine that is down.
    Unreachable,
    /// The request timed out although the address accepts connections. The kernel accepts connections even for a paused
    /// process.
    Hangs,
}

impl ProbeOutcome {
    /// Whether the probe timed out, so that another request would probably time out too.
    pub(crate) fn timed_out(&self) -> bool {
        matches!(self, Self::Unreachable | Self::Hangs)
    }
}

/// The probes that were started, by base URL. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct NodeProbes(Arc<Mutex<BTreeMap<String, Arc<OnceLock<ProbeOutcome>>>>>);

impl NodeProbes {
    /// Starts a background probe of the node that the client `node` points to, unless that node was already probed.
    pub(crate) fn start(&self, node: twin_client::Client) {
        let mut probes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        probes.entry(node.current_url().to_owned()).or_insert_with(|| {
            let outcome = Arc::new(OnceLock::new());
            let shared = Arc::clone(&outcome);
            thread::spawn(move || {
                shared.get_or_init(|| probe(node));
            });
            outcome
        });
    }

    /// Waits for the outcome of the probe of `base`. Returns `None` if no probe was started.
    pub(crate) fn outcome(&self, base: &str) -> Option<ProbeOutcome> {
        let outcome = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(base).cloned()?;
        Some(outcome.wait().clone())
    }
}

fn probe(node: twin_client::Client) -> ProbeOutcome {
    let base = node.current_url().to_owned();
    let request = Request::new(Method::HEAD, ApiPath::root("healthz")).timeout(INSPECT_TIMEOUT);
    match within(PROBE_TIMEOUT, move || node.exchange(&request).map(drop).map_err(|error| error.to_string())) {
        Some(Ok(())) => ProbeOutcome::Responded,
        Some(Err(error)) => ProbeOutcome::Failed(error),
        None if within(PROBE_CONNECT_TIMEOUT, move || connect(&base, PROBE_CONNECT_TIMEOUT)).flatten().is_some() => {
            ProbeOutcome::Hangs
        }
        None => ProbeOutcome::Unreachable,
    }
}

/// Connects to the host of the URL `base`, and allows `timeout` for each of its addresses.
pub(crate) fn connect(base: &str, timeout: Duration) -> Option<TcpStream> {
    let uri: Uri = base.parse().ok()?;
    let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
    let mut addresses = (uri.host()?.trim_matches(['[', ']']), port).to_socket_addrs().ok()?;
    addresses.find_map(|address| TcpStream::connect_timeout(&address, timeout).ok())
}

/// Runs `work` on its own thread, which is abandoned after `timeout`. A request's own timeout covers neither DNS nor
/// connecting.
fn within<T: Send + 'static>(timeout: Duration, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, result) = mpsc::channel();
    thread::spawn(move || sender.send(work()).is_ok());
    result.recv_timeout(timeout).ok()
}
