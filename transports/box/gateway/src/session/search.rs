//! A search for the node that serves gateways: all addresses are asked, each a moment after the one before, and whichever connects first is
//! tried first.
//!
//! A standby refuses at once, and may be the next active node: like a busy node, it is asked again while others still owe their answer.
//! Only connections are made beside each other; one says hello at a time (see `connect.rs`), as two addresses may be the same node's, where the second session of a
//! gateway ends the first.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use twin_transports::auth::Credentials;

use crate::limits::NEXT_NODE_AFTER;
use crate::session::answers::ConnectOutcomes;
use crate::session::attempt::{FreshLink, reach};
use crate::session::end::SessionEnd;
use crate::session::transport_choice::TransportChoice;

/// Attempts under way, and what came of the others. Dropping it closes every connection that was not taken.
pub(crate) struct NodeSearch<P> {
    waiting: VecDeque<SocketAddr>,
    /// When the next address is asked, if none is known to be of no use before.
    next_at: Instant,
    pub(super) next_after: Duration,
    attempts: FuturesUnordered<BoxFuture<'static, ConnectAttempt>>,
    /// Addresses that were asked and have not answered yet.
    unanswered: usize,
    found: VecDeque<FreshLink>,
    answers: ConnectOutcomes,
    shown: Arc<Credentials>,
    ways: Arc<Mutex<TransportChoice>>,
    /// How long an attempt may take.
    patience: Duration,
    /// Gives the pause before a node with this answer is asked again, if it is.
    repeat_after: P,
    /// The time at which each such node is asked again.
    again_at: HashMap<SocketAddr, Instant>,
}

struct ConnectAttempt {
    address: SocketAddr,
    /// The node had already answered once.
    is_repeated: bool,
    result: Result<FreshLink, SessionEnd>,
}

impl<P: Fn(&SessionEnd) -> Option<Duration>> NodeSearch<P> {
    pub(crate) fn new(
        addresses: VecDeque<SocketAddr>,
        answers: ConnectOutcomes,
        shown: Arc<Credentials>,
        ways: Arc<Mutex<TransportChoice>>,
        patience: Duration,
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
            shown,
            ways,
            patience,
            repeat_after,
            again_at: HashMap::new(),
        }
    }

    /// The next connection; `None`: all addresses have answered, and none of them is left.
    pub(crate) async fn next(&mut self) -> Option<FreshLink> {
        while self.found.is_empty() && self.step().await {}
        self.found.pop_front()
    }

    /// Resolves when there is a connection for [`Self::next`]. Nothing is lost if it is dropped.
    pub(crate) async fn ready(&mut self) {
        while self.found.is_empty() {
            if !self.step().await {
                std::future::pending::<()>().await;
            }
        }
    }

    /// The node there gave no session.
    pub(crate) fn note(&mut self, address: SocketAddr, end: SessionEnd) {
        if let Some(pause) = (self.repeat_after)(&end) {
            let again_at = Instant::now() + pause;
            self.again_at.insert(address, again_at);
            self.ask(address, Some(again_at));
        }
        self.answers.note(address, end);
    }

    /// Adds, for people, why there is no session by another way than this search.
    pub(crate) fn explain(&mut self, why: Option<String>) {
        self.answers.explain(why);
    }

    /// Addresses that did not answer.
    pub(crate) fn failed(&self) -> impl Iterator<Item = SocketAddr> {
        self.answers.failed()
    }

    /// Returns the reason why the search ended.
    pub(crate) fn into_end(self) -> SessionEnd {
        let of_busy = self.answers.busy().filter_map(|address| self.again_at.get(&address).copied()).min();
        self.answers.into_end(of_busy.or(self.again_at.into_values().min()))
    }

    /// Waits for one thing to happen. `false`: nothing will.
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

    fn ask(&mut self, address: SocketAddr, again_at: Option<Instant>) {
        let shown = Arc::clone(&self.shown);
        let patience = self.patience;
        let ways = Arc::clone(&self.ways);
        self.attempts.push(Box::pin(async move {
            if let Some(again_at) = again_at {
                sleep_until(again_at).await;
            }
            ConnectAttempt {
                address,
                is_repeated: again_at.is_some(),
                result: reach(address, shown, patience, ways).await,
            }
        }));
    }

    fn answered(&mut self, attempt: ConnectAttempt) {
        let ConnectAttempt { address, is_repeated, result } = attempt;
        if !is_repeated {
            self.unanswered -= 1;
            // There is nothing to wait for before the next one is asked.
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

    /// Attempts end only as QUIC ends them.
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

        /// Takes connections, and says nothing on them.
        fn start(&self, alpn: Option<&[u8]>) -> (Endpoint, SocketAddr) {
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
            (endpoint, addr)
        }

        fn search(&self, addresses: &[SocketAddr]) -> NodeSearch<fn(&SessionEnd) -> Option<Duration>> {
            let credentials = Credentials {
                site: SiteId::new("s").unwrap(),
                name: GatewayName::new("g").unwrap(),
                product_key: "pk".into(),
                identity: GatewaySecret::generate(&SystemEntropy::new()).unwrap().into(),
                ca: self.certificates.ca_pem(),
                server_name: SERVER_NAME.into(),
                file: None,
            };
            let addresses = addresses.iter().copied().collect();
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

    fn silent() -> (UdpSocket, SocketAddr) {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let addr = socket.local_addr().unwrap();
        (socket, addr)
    }

    #[tokio::test]
    async fn nobody_waits_for_a_silent_address() {
        let nodes = Nodes::new();
        // One after the other they would take longer than the test waits: QUIC gives each 15 s.
        let (_sockets, mut addresses): (Vec<_>, Vec<_>) = (0..5).map(|_| silent()).unzip();
        let (_node, active) = nodes.start(None);
        addresses.push(active);
        let mut search = nodes.search(&addresses);
        let link = tokio::time::timeout(WAIT, search.next()).await.expect("a connection in time").unwrap();
        assert_eq!(link.address, active);
    }

    #[tokio::test]
    async fn a_busy_node_is_asked_again_while_another_address_is_silent() {
        let nodes = Nodes::new();
        let (_socket, silent) = silent();
        let (_node, address) = nodes.start(None);
        let mut search = nodes.search(&[address, silent]);
        assert!(search.next().await.is_some());
        let retry_after = Some(Duration::ZERO);
        search.note(
            address,
            SessionEnd::Refused { code: "busy".into(), message: String::new(), retry_after, next: None },
        );
        assert_eq!(search.next().await.map(|link| link.address), Some(address));
    }

    #[tokio::test]
    async fn a_standby_that_becomes_active_is_found_while_another_address_is_silent() {
        let nodes = Nodes::new();
        let ((_socket, silent), (node, addr)) = (silent(), nodes.start(Some(STANDBY_ALPN)));
        let mut search = nodes.search(&[addr, silent]);
        while search.answers.is_empty() {
            assert!(tokio::time::timeout(WAIT, search.step()).await.expect("an answer in time"));
        }
        let crypto = QuicServerConfig::try_from(nodes.certificates.quic_server_config().unwrap()).unwrap();
        node.set_server_config(Some(ServerConfig::with_crypto(Arc::new(crypto))));
        let link = tokio::time::timeout(WAIT, search.next()).await.expect("a connection in time").unwrap();
        assert_eq!(link.address, addr);
    }

    #[tokio::test]
    async fn when_the_silent_ones_are_given_up_it_is_known_when_a_standby_was_to_be_asked_again() {
        let nodes = Nodes::new();
        let ((_socket, silent), (_node, standby)) = (silent(), nodes.start(Some(STANDBY_ALPN)));
        let mut search = nodes.search(&[silent, standby]);
        search.patience = Duration::from_secs(2);
        search.repeat_after = |end| matches!(end, SessionEnd::Standby(_)).then_some(FOR_EVER);
        let begun = Instant::now();
        assert!(tokio::time::timeout(WAIT, search.next()).await.expect("an end in time").is_none());
        assert_eq!(search.failed().collect::<Vec<_>>(), [silent]);
        let again_at = search.into_end().again_at().unwrap();
        assert!(again_at > begun + FOR_EVER && again_at < Instant::now() + FOR_EVER);
    }

    #[tokio::test]
    async fn it_is_over_when_all_have_answered() {
        let nodes = Nodes::new();
        let ((_first, first), (_second, second)) = (nodes.start(Some(STANDBY_ALPN)), nodes.start(Some(STANDBY_ALPN)));
        let mut search = nodes.search(&[first, second]);
        assert!(tokio::time::timeout(WAIT, search.next()).await.expect("an end in time").is_none());
        let end = search.into_end();
        assert!(matches!(end.decisive(), SessionEnd::Standby(_)), "{end}");
        assert_eq!(end.to_string(), format!("{first} is a standby; {second} is a standby"));
        assert!(nodes.search(&[]).next().await.is_none());
    }
}
