//! Resolves the nodes' host names. This is repeated for each search, because their addresses may have changed.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, timeout_at};
use twin_transports::http_proxy::HttpProxy;

use crate::limits::NEXT_NODE_AFTER;
use crate::nodes::NodeList;
use crate::session::address::NodeAddress;

/// Resolves a `host:port`.
type DnsLookup = Box<dyn Fn(String) -> Lookup + Send>;
type Lookup = BoxFuture<'static, io::Result<Vec<NodeAddress>>>;

/// The nodes' host names, and their last known addresses.
pub(crate) struct NodeNameResolver {
    all: Vec<NodeHostName>,
    look_up: DnsLookup,
    /// The node to which the gateway was last redirected.
    next: Option<String>,
    /// The lookups in progress: at most one per name, however long the resolver takes.
    lookups: FuturesUnordered<BoxFuture<'static, (String, io::Result<Vec<NodeAddress>>)>>,
}

struct NodeHostName {
    text: String,
    /// Whether the name came from the cluster rather than from the options.
    is_from_cluster: bool,
    is_lookup_pending: bool,
    /// The addresses from the last lookup that found any.
    addresses: Vec<NodeAddress>,
    failure: Option<String>,
}

/// The result of resolving the names.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ResolvedAddresses {
    /// The addresses of each name.
    pub(crate) addresses: Vec<Vec<NodeAddress>>,
    /// The address to try first, after a redirect.
    pub(crate) next: Option<NodeAddress>,
    /// The lookup errors of the names that have no address.
    pub(crate) failures: Vec<String>,
}

impl NodeNameResolver {
    pub(crate) fn new(nodes: NodeList, proxy: Option<Arc<HttpProxy>>) -> Self {
        Self::looked_up_by(nodes, Box::new(move |name| Box::pin(NodeAddress::resolve(name, proxy.clone()))))
    }

    fn looked_up_by(nodes: NodeList, look_up: DnsLookup) -> Self {
        let all = nodes.into_addresses().into_iter().map(|text| NodeHostName::new(text, false)).collect();
        Self { all, look_up, next: None, lookups: FuturesUnordered::new() }
    }

    /// Sets the nodes that the cluster has listed. The configured nodes are always kept.
    pub(crate) fn update_known_nodes(&mut self, nodes: &[String]) {
        self.all.retain(|name| !name.is_from_cluster || nodes.contains(&name.text));
        for node in nodes {
            if self.all.iter().all(|name| name.text != *node) {
                self.all.push(NodeHostName::new(node.clone(), true));
            }
        }
    }

    /// Records a redirect, so that the next search starts with that node.
    pub(crate) fn redirect_to(&mut self, next: &str) {
        if self.all.iter().all(|name| name.text != next) {
            self.all.push(NodeHostName::new(next.to_owned(), true));
        }
        self.next = Some(next.to_owned());
    }

    /// Resolves all names. If any address is already known, waits only briefly, and the results of slower lookups are
    /// used in the next search. Otherwise waits up to `lookup_timeout`. A name whose lookup fails keeps its previous
    /// addresses.
    pub(crate) async fn look_up(&mut self, lookup_timeout: Duration) -> ResolvedAddresses {
        for name in self.all.iter_mut().filter(|name| !name.is_lookup_pending) {
            name.is_lookup_pending = true;
            let text = name.text.clone();
            let looked_up = (self.look_up)(name.text.clone());
            self.lookups.push(Box::pin(async move { (text, looked_up.await) }));
        }

        let begun = Instant::now();
        loop {
            let some_known = self.all.iter().any(|name| !name.addresses.is_empty());
            let until = begun + if some_known { NEXT_NODE_AFTER.min(lookup_timeout) } else { lookup_timeout };
            let Ok(Some((text, result))) = timeout_at(until, self.lookups.next()).await else { break };
            if let Some(name) = self.all.iter_mut().find(|name| name.text == text) {
                name.note(result);
            }
        }

        let next = self.next.take().and_then(|next| self.all.iter().find(|name| name.text == next));
        let mut found = ResolvedAddresses {
            next: next.and_then(|name| name.addresses.first()).cloned(),
            ..ResolvedAddresses::default()
        };
        for name in &self.all {
            if name.addresses.is_empty() {
                let why = name.failure.as_deref().unwrap_or("the DNS lookup is still pending");
                found.failures.push(format!("cannot resolve {:?} (host:port): {why}", name.text));
            } else {
                found.addresses.push(name.addresses.clone());
            }
        }

        found
    }
}

impl NodeHostName {
    fn new(text: String, is_from_cluster: bool) -> Self {
        Self { text, is_from_cluster, is_lookup_pending: false, addresses: Vec::new(), failure: None }
    }

    fn note(&mut self, result: io::Result<Vec<NodeAddress>>) {
        self.is_lookup_pending = false;
        match result {
            Ok(addresses) if addresses.is_empty() => self.failure = Some("no addresses found".into()),
            Ok(addresses) => self.addresses = addresses,
            Err(error) => self.failure = Some(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(2);

    fn names(list: &str, look_up: fn(String) -> Lookup) -> NodeNameResolver {
        NodeNameResolver::looked_up_by(NodeList::of_option(list).unwrap(), Box::new(look_up))
    }

    fn address(text: &str) -> Vec<NodeAddress> {
        vec![NodeAddress::Socket(text.parse().unwrap())]
    }

    #[tokio::test(start_paused = true)]
    async fn slow_lookup_delays_only_its_own_name_and_is_not_duplicated() {
        static ASKED: AtomicUsize = AtomicUsize::new(0);
        let mut names = names("slow:1,10.0.0.2:2", |name| {
            Box::pin(async move {
                if name == "slow:1" {
                    ASKED.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep_until(Instant::now() + Duration::from_secs(10)).await;
                    return Ok(address("10.0.0.1:1"));
                }
                Ok(address(&name))
            })
        });
        let begun = Instant::now();
        let found = names.look_up(PATIENCE).await;
        assert_eq!(found.addresses, [address("10.0.0.2:2")]);
        assert!(found.failures[0].contains("slow:1") && begun.elapsed() <= NEXT_NODE_AFTER, "{found:?}");
        while names.look_up(PATIENCE).await.addresses.len() < 2 {}
        assert_eq!((begun.elapsed().as_secs(), ASKED.load(Ordering::Relaxed)), (10, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn failed_lookup_keeps_the_old_addresses_and_success_replaces_them() {
        static ASKED: AtomicUsize = AtomicUsize::new(0);
        let mut names = names("n1:1", |_| {
            Box::pin(async {
                match ASKED.fetch_add(1, Ordering::Relaxed) {
                    0 | 2 => Err(io::Error::other("no name server")),
                    1 => Ok(address("10.0.0.1:1")),
                    _ => Ok(address("10.0.0.9:1")),
                }
            })
        });
        let failed = names.look_up(PATIENCE).await;
        assert!(failed.addresses.is_empty() && failed.failures[0].contains("no name server"), "{failed:?}");
        for known in ["10.0.0.1:1", "10.0.0.1:1", "10.0.0.9:1"] {
            let found = names.look_up(PATIENCE).await;
            assert_eq!(found, ResolvedAddresses { addresses: vec![address(known)], ..ResolvedAddresses::default() });
        }
    }

    #[tokio::test]
    async fn nodes_listed_by_the_cluster_follow_the_configured_ones() {
        let mut names = NodeNameResolver::new("127.0.0.1:1".parse().unwrap(), None);
        let known = async |names: &mut NodeNameResolver| names.look_up(PATIENCE).await.addresses.concat();
        names.update_known_nodes(&["127.0.0.1:2".into(), "127.0.0.1:1".into(), "127.0.0.1:3".into()]);
        assert_eq!(
            known(&mut names).await,
            ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"].map(|it| address(it).remove(0))
        );
        names.update_known_nodes(&["127.0.0.1:3".into()]);
        assert_eq!(known(&mut names).await, ["127.0.0.1:1", "127.0.0.1:3"].map(|it| address(it).remove(0)));
    }

    #[tokio::test]
    async fn ip_addresses_need_no_dns() {
        let mut names = NodeNameResolver::new("127.0.0.1:1,[::1]:2".parse().unwrap(), None);
        let found = names.look_up(PATIENCE).await;
        assert_eq!(found.addresses, [address("127.0.0.1:1"), address("[::1]:2")]);
    }
}
