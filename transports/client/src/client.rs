//! The client and its untyped request methods.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use crate::error::Error;
use crate::key::RetrySafety;
use crate::nodes::NodeSelector;
use crate::options::Options;
use crate::request::Request;
use crate::response::{Response, Stream};
use crate::retry::{RetryDecision, RetryState, RetryTimer, is_handover, may_have_stopped_node, may_repeat};
use crate::transport::Transport;
use crate::urls::Urls;

/// A client for one cluster. Clones share their connections and can be used from many threads.
#[derive(Clone, Debug)]
pub struct Client {
    transport: Arc<Transport>,
    nodes: Arc<NodeSelector>,
    pub(crate) retry_for: Duration,
    retries_only_handovers: bool,
    discard: Option<Arc<str>>,
}

impl Client {
    /// Creates a client without connecting. Fails with [`Error::Invalid`] if the options are invalid.
    pub fn new(options: Options) -> Result<Self, Error> {
        if options.urls.any_https() && options.ca.is_none() {
            return Err(Error::Invalid(
                "https requires a CA certificate: use `ca.pem` from a node's data directory".to_owned(),
            ));
        }
        if !options.token.bytes().all(|byte| byte.is_ascii_graphic()) {
            // Do not include the invalid token in the error: it may be some other secret, passed by mistake.
            return Err(Error::Invalid("the token must be one line of visible ASCII".to_owned()));
        }
        let nodes = Arc::new(NodeSelector::new(options.urls.clone()));
        let retry_for = options.retry_for;
        let transport = Arc::new(Transport::new(options));
        Ok(Self { transport, nodes, retry_for, retries_only_handovers: false, discard: None })
    }

    /// Returns a client for other nodes of the same cluster, sharing the token, CA and connections.
    pub fn at(&self, urls: Urls) -> Self {
        Self { nodes: Arc::new(NodeSelector::new(urls)), ..self.clone() }
    }

    /// Returns a client with a different [`Options::retry_for`], sharing the connections.
    pub fn retrying_for(&self, retry_for: Duration) -> Self {
        Self { retry_for, retries_only_handovers: false, ..self.clone() }
    }

    /// Like [`Self::retrying_for`], but retries only refusals caused by site moves and leader changes. If an earlier
    /// attempt may have taken effect, only a request with an idempotency key is retried. An unreachable node fails the
    /// call immediately, which suits interactive use.
    pub fn retrying_handovers_for(&self, retry_for: Duration) -> Self {
        Self { retry_for, retries_only_handovers: true, ..self.clone() }
    }

    /// Returns a client whose writes accept these losses, such as `coverage,readings`. Other clients' writes are
    /// refused with `loses-KIND` if they would lose something.
    pub fn discarding(&self, kinds: &str) -> Self {
        Self { discard: Some(kinds.into()), ..self.clone() }
    }

    /// Returns a copy of this client with its own connection pool.
    pub fn with_own_connections(&self) -> Self {
        Self { transport: Arc::new(Transport::new(self.transport.options.clone())), ..self.clone() }
    }

    /// The URLs of all nodes.
    pub fn urls(&self) -> &Urls {
        &self.nodes.urls
    }

    /// The URL that the next request tries first, usually the node that responded last.
    pub fn current_url(&self) -> &str {
        self.nodes.current()
    }

    /// Sends a request and reads the whole response. A status outside 200 to 299 becomes [`Error::Refused`], and is
    /// retried if a retry may succeed.
    pub fn send(&self, request: &Request) -> Result<Response, Error> {
        self.retry(request, |base, request| self.transport.exchange(base, request)?.success())
    }

    /// Sends a request and reads the whole response, whatever its status. A 503 is returned, not retried.
    pub fn exchange(&self, request: &Request) -> Result<Response, Error> {
        self.retry(request, |base, request| self.transport.exchange(base, request))
    }

    /// Like [`Self::send`], but streams a long response of this media type, such as an export or a backup. Retries stop
    /// once the response starts.
    pub fn open(&self, request: Request, media_type: &str) -> Result<Response<Stream>, Error> {
        let request = request.header("accept", media_type);
        self.retry(&request, |base, request| self.transport.open(base, request, media_type))
    }

    /// Like [`Self::exchange`], but streams the response body.
    pub fn exchange_stream(&self, request: &Request) -> Result<Response<Stream>, Error> {
        self.retry(request, |base, request| self.transport.begin(base, request))
    }

    /// Makes the next request start at another node if `error` shows that the current node is unreachable or returned a
    /// server error.
    pub(crate) fn avoid(&self, error: &Error) {
        if matches!(error, Error::Unreachable { .. }) || error.problem().is_some_and(|problem| problem.status >= 500) {
            self.nodes.rotate();
        }
    }

    /// Tries the nodes in turn until one responds, a retry would be unsafe or useless, or the retry period has elapsed.
    fn retry<T>(&self, request: &Request, send: impl Fn(&str, &Request) -> Result<T, Error>) -> Result<T, Error> {
        let mut backoff = RetryTimer::begin(self.retry_for);
        let mut tries = RetryState::new(request.safety.clone());
        let mut request = match &self.discard {
            Some(kinds) => Cow::Owned(request.clone().query_of_write("discard", Some(kinds))),
            None => Cow::Borrowed(request),
        };
        let reads = request.safety == RetrySafety::Reads;

        loop {
            let round = self.nodes.ask(
                reads,
                || !request.is_costly && may_repeat(&request.safety, backoff.elapsed()),
                |base| {
                    let marked = tries
                        .may_have_earlier_attempt()
                        .then(|| request.as_ref().clone().header("idempotency-retry", "true"));
                    send(base, marked.as_ref().unwrap_or(&request))
                        .inspect_err(|error| tries.is_in_doubt |= !reads && error.may_have_taken_effect())
                },
            );
            let error = match round {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };

            let is_harmless = !tries.is_in_doubt || matches!(request.safety, RetrySafety::Keyed { .. });
            let may_retry = !self.retries_only_handovers || is_handover(&error) && is_harmless;
            if may_retry && !self.retry_for.is_zero() {
                self.avoid(&error);
            }

            if request.is_costly && may_have_stopped_node(&error) {
                return Err(tries.outcome(error));
            }

            match tries.failed(&error, backoff.elapsed()) {
                RetryDecision::WithoutKey => request.to_mut().safety = RetrySafety::Unsafe,
                RetryDecision::Pause(asked) if may_retry && backoff.pause(asked) => {}
                RetryDecision::Pause(_) | RetryDecision::GiveUp => return Err(tries.outcome(error)),
            }
        }
    }
}
