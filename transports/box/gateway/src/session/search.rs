//! A search for the node that serves gateways. All addresses are tried with staggered starts, and connections are used
//! in the order in which they complete.
//!
//! A standby refuses immediately, but may become active. Like a busy node, it is retried while other addresses have not
//! responded.
//!
//! Only the connections are made concurrently. Session handshakes run one at a time (see `connect.rs`), because two
//! addresses may belong to the same node, where a gateway's second session would end its first.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use twin_transports::auth::Credentials;

use crate::limits::NEXT_NODE_AFTER;
use crate::session::address::NodeAddress;
use crate::session::answers::ConnectOutcomes;
use crate::session::attempt::{FreshLink, reach};
use crate::session::end::SessionEnd;
use crate::session::transport_choice::TransportChoice;

/// A node search: the connection attempts in progress, and the outcomes of finished attempts. Dropping the search
/// closes every connection that the caller has not taken.
pub(crate) struct NodeSearch<P> {
    waiting: VecDeque<NodeAddress>,
    /// When to try the next address. Brought forward when an attempt finishes.
    next_at: Instant,
    pub(super) next_after: Duration,
    attempts: FuturesUnordered<BoxFuture<'static, ConnectAttempt>>,
    /// The number of addresses whose first attempt is still in progress.
    unanswered: usize,
    found: VecDeque<FreshLink>,
    answers: ConnectOutcomes,
    credentials: Arc<Credentials>,
    transport_choice: Arc<Mutex<TransportChoice>>,
    /// The timeout of each attempt.
    attempt_timeout: Duration,
    /// Returns the delay before retrying a node after this outcome, or `None` for no retry.
    repeat_after: P,
    /// The time of each node's scheduled retry.
    again_at: HashMap<NodeAddress, Instant>,
}

struct ConnectAttempt {
    address: NodeAddress,
    /// Whether this is a retry of the address.
    is_repeated: bool,
    result: Result<FreshLink, SessionEnd>,
}

impl<P: Fn(&SessionEnd) -> Option<Duration>> NodeSearch<P> {
    pub(crate) fn new(
        addresses: VecDeque<NodeAddress>,
        answers: ConnectOutcomes,
        credentials: Arc<Credentials>,
        transport_choice: Arc<Mutex<TransportChoice>>,
        attempt_timeout: Duration,
        repeat_after: P,
    ) -> Self {
        Self {
            waiting: addresses,
            next_at: Instant::now(),
            next_after: NEXT_NODE_AFTER,
            attempts: FuturesUnordered::new(),
            unanswered: 0,
            found: VecDeque::new(),
            answers,
            credentials,
            transport_choice,
            attempt_timeout,
            repeat_after,
            again_at: HashMap::new(),
        }
    }

    /// Returns the next established connection, or `None` once every address has been tried and all established
    /// connections have been returned.
    pub(crate) async fn next(&mut self) -> Option<FreshLink> {
        while self.found.is_empty() && self.step().await {}
        self.found.pop_front()
    }

    /// Waits until there is a connection for [`Self::next`]. Cancel-safe.
    pub(crate) async fn ready(&mut self) {
        while self.found.is_empty() {
            if !self.step().await {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Records that an address produced no session, and schedules a retry if `repeat_after` returns a delay for the
    /// outcome.
    pub(crate) fn note(&mut self, address: NodeAddress, end: SessionEnd) {
        if let Some(pause) = (self.repeat_after)(&end) {
            let again_at = Instant::now() + pause;
            self.again_at.insert(address.clone(), again_at);
            self.ask(address.clone(), Some(again_at));
        }
        self.answers.note(address, end);
    }

    /// Adds the failure of another route, such as a relayed connection, to the search's error message.
    pub(crate) fn explain(&mut self, why: Option<String>) {
        self.answers.explain(why);
    }

    /// Addresses that did not respond, or whose connection failed.
    pub(crate) fn failed(&self) -> impl Iterator<Item = &NodeAddress> {
        self.answers.failed()
    }

    /// The first address whose node is busy.
    pub(crate) fn busy(&self) -> Option<&NodeAddress> {
        self.answers.busy().next()
    }

    /// Consumes a search that produced no session, and returns the combined reason for its failure.
    pub(crate) fn into_end(self) -> SessionEnd {
        let of_busy = self.answers.busy().filter_map(|address| self.again_at.get(address).copied()).min();
        self.answers.into_end(of_busy.or(self.again_at.into_values().min()))
    }

    /// Waits until an attempt finishes or the next address is due. Returns `false` if the search is finished.
    async fn step(&mut self) -> bool {
        if self.unanswered == 0 && self.waiting.is_empty() {
            return false;
        }
        tokio::select! {
            Some(attempt) = self.attempts.next() => self.answered(attempt),
            () = sleep_until(self.next_at), if !self.waiting.is_empty() => self.ask_next(),
        }
        true
    }

    fn ask_next(&mut self) {
        let Some(address) = self.waiting.pop_front() else { return };
        self.next_at = Instant::now() + self.next_after;
        self.unanswered += 1;
        self.ask(address, None);
    }

    fn ask(&mut self, address: NodeAddress, again_at: Option<Instant>) {
        let credentials = Arc::clone(&self.credentials);
        let attempt_timeout = self.attempt_timeout;
        let transport_choice = Arc::clone(&self.transport_choice);
        self.attempts.push(Box::pin(async move {
            if let Some(again_at) = again_at {
                sleep_until(again_at).await;
            }
            let result = reach(&address, credentials, attempt_timeout, transport_choice).await;
            ConnectAttempt { address, is_repeated: again_at.is_some(), result }
        }));
    }

    fn answered(&mut self, attempt: ConnectAttempt) {
        let ConnectAttempt { address, is_repeated, result } = attempt;
        if !is_repeated {
            self.unanswered -= 1;
            // This address has a result, so try the next one without delay.
            self.next_at = Instant::now();
        }
        match result {
            Ok(reached) => self.found.push_back(reached),
            Err(end) => self.note(address, end),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use quinn::crypto::rustls::QuicServerConfig;
    use quinn::{Endpoint, ServerConfig};
    use tempfile::TempDir;
    use twin_core::ids::{GatewayName, SiteId};
    use twin_transports::auth::GatewaySecret;
    use twin_transports::endpoint::server_endpoint;
    use twin_transports::entropy::SystemEntropy;
    use twin_transports::tls::{NodeCertificates, SERVER_NAME, STANDBY_ALPN};

    use super::*;
    use crate::session::retry::ReconnectState;

    /// A timeout so long that only QUIC's own timeout ends an attempt.
    const FOR_EVER: Duration = Duration::from_secs(3600);
    const WAIT: Duration = Duration::from_secs(60);

    struct Nodes {
        certificates: NodeCertificates,
        _dir: TempDir,
    }

    impl Nodes {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            Self { certificates: NodeCertificates::load_or_create(dir.path(), SERVER_NAME, &[]).unwrap(), _dir: dir }
        }

        /// Starts a server that accepts connections and sends nothing on them.
        fn start(&self, alpn: Option<&[u8]>) -> (Endpoint, NodeAddress) {
            let mut tls = self.certificates.quic_server_config().unwrap();
            tls.alpn_protocols = alpn.map_or(tls.alpn_protocols, |alpn| vec![alpn.to_vec()]);
            let any = "127.0.0.1:0".parse().unwrap();
            let endpoint = server_endpoint(any, tls, quinn::EndpointConfig::default(), Arc::default()).unwrap();
            let (accepting, addr) = (endpoint.clone(), endpoint.local_addr().unwrap());
            tokio::spawn(async move {
                let mut connections = Vec::new();
                while let Some(incoming) = accepting.accept().await {
                    connections.extend(incoming.await.ok());
                }
            });
            (endpoint, NodeAddress::Socket(addr))
        }

        fn search(&self, addresses: &[NodeAddress]) -> NodeSearch<fn(&SessionEnd) -> Option<Duration>> {
            let credentials = Credentials {
                site: SiteId::new("s").unwrap(),
                name: GatewayName::new("g").unwrap(),
                product_key: "pk".into(),
                identity: GatewaySecret::generate(&SystemEntropy::new()).unwrap().into(),
                ca: self.certificates.ca_pem(),
                server_name: SERVER_NAME.into(),
                file: None,
            };
            let addresses = addresses.iter().cloned().collect();
            let pause = |end: &SessionEnd| ReconnectState::new().repeat_after(end, Duration::ZERO, 0);
            NodeSearch::new(
                addresses,
                ConnectOutcomes::default(),
                Arc::new(credentials),
                Arc::default(),
                FOR_EVER,
                pause,
            )
        }
    }

    fn silent() -> (UdpSocket, NodeAddress) {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let addr = socket.local_addr().unwrap();
        (socket, NodeAddress::Socket(addr))
    }

    #[tokio::test]
    async fn unresponsive_addresses_do_not_block_finding_the_active_node() {
        let nodes = Nodes::new();
        // Trying the addresses sequentially would exceed the test's timeout, since QUIC waits 15 s for each.
        let (_sockets, mut addresses): (Vec<_>, Vec<_>) = (0..5).map(|_| silent()).unzip();
        let (_node, active) = nodes.start(None);
        addresses.push(active.clone());
        let mut search = nodes.search(&addresses);
        let link = tokio::time::timeout(WAIT, search.next()).await.expect("a connection in time").unwrap();
        assert_eq!(link.address, active);
    }

    #[tokio::test]
    async fn busy_node_is_retried_while_another_address_is_silent() {
        let nodes = Nodes::new();
        let (_socket, silent) = silent();
        let (_node, address) = nodes.start(None);
        let mut search = nodes.search(&[address.clone(), silent]);
        assert!(search.next().await.is_some());
        let retry_after = Some(Duration::ZERO);
        search.note(
            address.clone(),
            SessionEnd::Refused { code: "busy".into(), message: String::new(), retry_after, next: None },
        );
        assert_eq!(search.next().await.map(|link| link.address), Some(address));
    }

    #[tokio::test]
    async fn a_standby_that_becomes_active_is_found_while_another_address_is_silent() {
        let nodes = Nodes::new();
        let ((_socket, silent), (node, addr)) = (silent(), nodes.start(Some(STANDBY_ALPN)));
        let mut search = nodes.search(&[addr.clone(), silent]);
        while search.answers.is_empty() {
            assert!(tokio::time::timeout(WAIT, search.step()).await.expect("an answer in time"));
        }
        let crypto = QuicServerConfig::try_from(nodes.certificates.quic_server_config().unwrap()).unwrap();
        node.set_server_config(Some(ServerConfig::with_crypto(Arc::new(crypto))));
        let link = tokio::time::timeout(WAIT, search.next()).await.expect("a connection in time").unwrap();
        assert_eq!(link.address, addr);
    }

    #[tokio::test]
    async fn failed_search_reports_the_standbys_retry_time() {
        let nodes = Nodes::new();
        let ((_socket, silent), (_node, standby)) = (silent(), nodes.start(Some(STANDBY_ALPN)));
        let mut search = nodes.search(&[silent.clone(), standby]);
        search.attempt_timeout = Duration::from_secs(2);
        search.repeat_after = |end| matches!(end, SessionEnd::Standby(_)).then_some(FOR_EVER);
        let begun = Instant::now();
        assert!(tokio::time::timeout(WAIT, search.next()).await.expect("an end in time").is_none());
        assert_eq!(search.failed().collect::<Vec<_>>(), [&silent]);
        let again_at = search.into_end().again_at().unwrap();
        assert!(again_at > begun + FOR_EVER && again_at < Instant::now() + FOR_EVER);
    }

    #[tokio::test]
    async fn search_ends_when_all_addresses_have_responded() {
        let nodes = Nodes::new();
        let ((_first, first), (_second, second)) = (nodes.start(Some(STANDBY_ALPN)), nodes.start(Some(STANDBY_ALPN)));
        let mut search = nodes.search(&[first.clone(), second.clone()]);
        assert!(tokio::time::timeout(WAIT, search.next()).await.expect("an end in time").is_none());
        let end = search.into_end();
        assert!(matches!(end.decisive(), SessionEnd::Standby(_)), "{end}");
        assert_eq!(end.to_string(), format!("{first} is a standby; {second} is a standby"));
        assert!(nodes.search(&[]).next().await.is_none());
    }
}
