//! Limits the connections that have not presented a valid token yet.
//!
//! Any host can open a connection, and then send nothing, half of a TLS handshake, or an occasional byte.
//!
//! **Invariant:** at most [`UNAUTHENTICATED_HTTP_MAX`] unauthenticated connections stay open. At the limit, a new
//! connection is admitted, and evicts the oldest connection of the source with the most connections. However fast
//! connections arrive, each one starts to count only when the node first reads from it. So a client that presents its
//! token immediately is served. A slower client, such as a TLS client on a slow link, is evicted only if no other
//! source has more connections than the client's source.
//!
//! An authenticated connection is never evicted, unless [`AUTHENTICATED_MAX`] connections were already authenticated:
//! it then keeps counting as unauthenticated. When the process runs short of file descriptors, the limit on
//! unauthenticated connections drops to [`UNAUTHENTICATED_SHORT_OF_FILES_MAX`].

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Context;

use actix_web::rt::net::TcpStream;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;
use twin_transports::open_files;
use twin_transports::source::source;

use super::admitted::TrackedStream;
use crate::limits::{AUTHENTICATED_MAX, UNAUTHENTICATED_HTTP_MAX, UNAUTHENTICATED_SHORT_OF_FILES_MAX};

/// The table of all unauthenticated connections. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct AnonymousConnections(Arc<AnonymousConnectionsInner>);

#[derive(Debug, Default)]
struct AnonymousConnectionsInner {
    kept: Mutex<AnonymousConnectionIndex>,
    open: Gauge,
    evicted: Counter,
}

#[derive(Debug, Default)]
struct AnonymousConnectionIndex {
    last: u64,
    by_age: BTreeMap<u64, AnonymousConnectionEntry>,
    by_source: HashMap<IpAddr, usize>,
    /// The number of authenticated connections, which have left the table.
    authenticated: usize,
}

#[derive(Debug)]
struct AnonymousConnectionEntry {
    source: IpAddr,
    end: Arc<CloseSignal>,
}

/// Signals an eviction to the connection's task, which alone can close the connection.
#[derive(Debug, Default)]
struct CloseSignal {
    is_set: AtomicBool,
    task: AtomicWaker,
}

impl CloseSignal {
    fn set(&self) {
        self.is_set.store(true, Ordering::Release);
        self.task.wake();
    }

    /// Returns whether the signal is set, and registers the task of `cx` to be woken when it is.
    fn poll_is_set(&self, cx: &Context<'_>) -> bool {
        self.task.register(cx.waker());
        self.is_set.load(Ordering::Acquire)
    }
}

impl AnonymousConnectionIndex {
    fn enter(&mut self, connection: AnonymousConnectionEntry) -> u64 {
        self.last += 1;
        let number = self.last;
        *self.by_source.entry(connection.source).or_default() += 1;
        self.by_age.insert(number, connection);
        number
    }

    fn leave(&mut self, number: u64) -> Option<AnonymousConnectionEntry> {
        let connection = self.by_age.remove(&number)?;
        if let Some(has) = self.by_source.get_mut(&connection.source) {
            *has -= 1;
            if *has == 0 {
                self.by_source.remove(&connection.source);
            }
        }
        Some(connection)
    }

    /// Returns the connection to evict: the oldest connection of the source with the most connections. If several
    /// sources tie, the oldest connection among them is chosen.
    fn next_to_evict(&self) -> Option<u64> {
        let most = self.by_source.values().max();
        self.by_age.iter().find(|(_, of)| self.by_source.get(&of.source) == most).map(|(number, _)| *number)
    }
}

/// Tracks whether a connection is authenticated or evicted, for the connection's whole lifetime. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct AnonymousConnection(Arc<AnonymousConnectionSlot>);

#[derive(Debug)]
struct AnonymousConnectionSlot {
    /// The connection's number in the table; 0 until it has one.
    number: AtomicU64,
    end: Arc<CloseSignal>,
    all: AnonymousConnections,
    /// Whether the connection has authenticated and left the table. Cached here because every request checks it, and
    /// the table is behind a shared lock.
    is_authenticated: AtomicBool,
    /// Whether the connection took one of the process's last file descriptors.
    is_short_of_files: bool,
    /// Set when a backup starts on the connection, and cleared when the socket's timeout is extended.
    takes_backup: AtomicBool,
    /// Cancelled once the client has closed its sending side, which usually means that it closed the whole connection.
    left: CancellationToken,
}

impl AnonymousConnections {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let unauthenticated = Self::default();
        let open = unauthenticated.0.open.clone();
        let evicted = unauthenticated.0.evicted.clone();
        registry.register("twinmesh_http_strangers", "Open REST connections that have not authenticated yet", open);
        registry.register(
            "twinmesh_http_strangers_cut",
            "Unauthenticated REST connections closed because there were too many",
            evicted,
        );
        unauthenticated
    }

    /// Wraps a new connection for tracking. Call it before the first read.
    pub(crate) fn enter(&self, stream: TcpStream) -> TrackedStream {
        let tracker = self.new_tracker_with(!open_files::may_keep(&stream));
        TrackedStream::new(stream, tracker)
    }

    pub(crate) fn new_tracker(&self) -> AnonymousConnection {
        self.new_tracker_with(false)
    }

    fn new_tracker_with(&self, is_short_of_files: bool) -> AnonymousConnection {
        AnonymousConnection(Arc::new(AnonymousConnectionSlot {
            is_short_of_files,
            number: AtomicU64::new(0),
            end: Arc::default(),
            all: self.clone(),
            is_authenticated: AtomicBool::new(false),
            takes_backup: AtomicBool::new(false),
            left: CancellationToken::new(),
        }))
    }
}

fn count(open: usize) -> i64 {
    i64::try_from(open).unwrap_or(i64::MAX)
}

impl AnonymousConnection {
    /// Checks that the connection has not been evicted. Call it before each read or write; the task of `cx` is woken on
    /// eviction.
    ///
    /// # Errors
    /// [`io::ErrorKind::ConnectionAborted`]: the connection was evicted.
    pub(crate) fn check_not_evicted(&self, cx: &Context<'_>) -> io::Result<()> {
        let AnonymousConnectionSlot { end, is_authenticated, .. } = &*self.0;
        if !is_authenticated.load(Ordering::Relaxed) && end.poll_is_set(cx) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(())
    }

    /// Records a read from the connection. The first call adds the connection to the table, and evicts another
    /// connection if the table is full.
    ///
    /// # Errors
    /// The error that `peer` returns if the connection is already closed.
    pub(crate) fn note_read(&self, peer: impl FnOnce() -> io::Result<SocketAddr>) -> io::Result<()> {
        let AnonymousConnectionSlot { number, end, all, is_authenticated, .. } = &*self.0;
        if is_authenticated.load(Ordering::Relaxed) || number.load(Ordering::Relaxed) > 0 {
            return Ok(());
        }
        let source = source(peer()?.ip());
        let mut kept = all.0.kept.lock();
        let unauthenticated_max =
            if self.0.is_short_of_files { UNAUTHENTICATED_SHORT_OF_FILES_MAX } else { UNAUTHENTICATED_HTTP_MAX };
        let is_full = kept.by_age.len() >= unauthenticated_max;
        let gone = if is_full { kept.next_to_evict().and_then(|number| kept.leave(number)) } else { None };
        number.store(kept.enter(AnonymousConnectionEntry { source, end: end.clone() }), Ordering::Relaxed);
        all.0.open.set(count(kept.by_age.len()));
        drop(kept);
        if let Some(gone) = gone {
            gone.end.set();
            all.0.evicted.inc();
        }
        Ok(())
    }

    /// Notes that the client has closed its sending side.
    pub(crate) fn note_half_close(&self) {
        self.0.left.cancel();
    }

    /// Resolves once the client has closed its sending side. This is detected while the server reads requests or waits
    /// for a response.
    pub(crate) async fn left(&self) {
        self.0.left.cancelled().await;
    }

    /// Marks the connection as carrying a backup download, which extends the timeout for a client that does not read.
    pub(crate) fn takes_backup(&self) {
        self.0.takes_backup.store(true, Ordering::Relaxed);
    }

    /// Returns whether [`Self::takes_backup`] was called since the last call of this method.
    pub(crate) fn begins_backup(&self) -> bool {
        self.0.takes_backup.load(Ordering::Relaxed) && self.0.takes_backup.swap(false, Ordering::Relaxed)
    }

    /// Notes that the client presented a valid token.
    pub(crate) fn mark_authenticated(&self) {
        let AnonymousConnectionSlot { number, all, is_authenticated, .. } = &*self.0;
        if is_authenticated.load(Ordering::Relaxed) {
            return;
        }
        let mut kept = all.0.kept.lock();
        // Another request on the same connection may have authenticated it meanwhile.
        if kept.authenticated < AUTHENTICATED_MAX && !is_authenticated.swap(true, Ordering::Relaxed) {
            kept.authenticated += 1;
            all.forget(&mut kept, number.load(Ordering::Relaxed));
        }
    }
}

impl AnonymousConnections {
    fn forget(&self, kept: &mut AnonymousConnectionIndex, number: u64) {
        if kept.leave(number).is_some() {
            self.0.open.set(count(kept.by_age.len()));
        }
    }
}

impl Drop for AnonymousConnectionSlot {
    fn drop(&mut self) {
        let mut kept = self.all.0.kept.lock();
        if *self.is_authenticated.get_mut() {
            kept.authenticated -= 1;
        }
        self.all.forget(&mut kept, *self.number.get_mut());
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read as _};
    use std::net::{TcpListener, TcpStream};
    use std::task::Waker;

    use socket2::SockRef;

    use super::*;

    #[test]
    fn flood_evicts_its_oldest_connection_and_spares_authenticated_and_other_sources() {
        let unauthenticated = AnonymousConnections::default();
        let mut places = Vec::new();
        for number in 0..UNAUTHENTICATED_HTTP_MAX + 3 {
            // The first connection authenticates, the second is a slow client from another source, and all others are a
            // flood. The second-to-last connection has not been read yet.
            let from = if number == 1 { [127, 0, 0, 2] } else { [127, 0, 0, 1] };
            let place = unauthenticated.new_tracker();
            if number != UNAUTHENTICATED_HTTP_MAX + 1 {
                place.note_read(|| Ok((from, 1).into())).unwrap();
            }
            if number == 0 {
                place.mark_authenticated();
            }
            places.push(place);
        }
        assert_eq!(
            (unauthenticated.0.open.get(), unauthenticated.0.evicted.get()),
            (count(UNAUTHENTICATED_HTTP_MAX), 1)
        );
        let check_not_evicted = |at: usize| places[at].check_not_evicted(&Context::from_waker(Waker::noop()));
        assert_eq!(check_not_evicted(2).unwrap_err().kind(), ErrorKind::ConnectionAborted);
        for at in (0..places.len()).filter(|at| *at != 2) {
            check_not_evicted(at).unwrap();
        }
        // At the limit of authenticated connections, a further connection keeps counting as unauthenticated.
        unauthenticated.0.kept.lock().authenticated += AUTHENTICATED_MAX - 1;
        places[3].mark_authenticated();
        assert_eq!(unauthenticated.0.open.get(), count(UNAUTHENTICATED_HTTP_MAX));
        unauthenticated.0.kept.lock().authenticated -= 1;
        places[3].mark_authenticated();
        assert_eq!(unauthenticated.0.open.get(), count(UNAUTHENTICATED_HTTP_MAX - 1));
        unauthenticated.0.kept.lock().authenticated -= AUTHENTICATED_MAX - 2;
        drop(places);
        let kept = unauthenticated.0.kept.lock();
        assert_eq!((unauthenticated.0.open.get(), kept.authenticated, kept.by_source.len()), (0, 0, 0));
    }

    #[test]
    fn connection_reset_before_first_read_is_not_counted_as_evicted() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let unauthenticated = AnonymousConnections::default();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut accepted, _) = listener.accept().unwrap();
        // The client closes with a reset, as a load balancer's health check does.
        SockRef::from(&client).set_linger(Some(std::time::Duration::ZERO)).unwrap();
        drop(client);
        assert_eq!(accepted.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
        unauthenticated.new_tracker().note_read(|| accepted.peer_addr()).unwrap_err();
        assert_eq!((unauthenticated.0.open.get(), unauthenticated.0.evicted.get()), (0, 0));
    }
}
