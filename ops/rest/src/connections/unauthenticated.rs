//! Connections that have not shown a token yet.
//!
//! Any host can open a connection, and may send nothing, half of a TLS handshake, or a byte now and then. **Invariant:** at most
//! [`STRANGERS_MAX`] such connections are kept; past it the newest is let in, and the oldest of the source that has most of them is closed.
//! They count from when the node first reads of them, however fast others come. So a client that has a token, and shows it at once, is
//! served; one that takes longer, over TLS and a slow line, is closed only for want of sources that have more. A connection that showed a
//! token is never closed by this, unless [`ACQUAINTED_MAX`] others have: one that comes then stays a stranger, token or not. Where the process runs
//! out of open files, the bound is [`STRANGERS_SHORT_OF_FILES_MAX`].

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
use crate::limits::{ACQUAINTED_MAX, STRANGERS_MAX, STRANGERS_SHORT_OF_FILES_MAX};

/// All of them. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct AnonymousConnections(Arc<AnonymousConnectionsInner>);

#[derive(Debug, Default)]
struct AnonymousConnectionsInner {
    kept: Mutex<AnonymousConnectionIndex>,
    open: Gauge,
    cut: Counter,
}

#[derive(Debug, Default)]
struct AnonymousConnectionIndex {
    last: u64,
    by_age: BTreeMap<u64, AnonymousConnectionEntry>,
    by_source: HashMap<IpAddr, usize>,
    /// Connections that showed a token, and are not among these.
    acquainted: usize,
}

#[derive(Debug)]
struct AnonymousConnectionEntry {
    source: IpAddr,
    end: Arc<CloseSignal>,
}

/// How a connection's own task, which alone can close it, hears that it is to go.
#[derive(Debug, Default)]
struct CloseSignal {
    is_told: AtomicBool,
    task: AtomicWaker,
}

impl CloseSignal {
    fn tell(&self) {
        self.is_told.store(true, Ordering::Release);
        self.task.wake();
    }

    /// If not, the task of `cx` is woken when it is.
    fn was_told(&self, cx: &Context<'_>) -> bool {
        self.task.register(cx.waker());
        self.is_told.load(Ordering::Acquire)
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

    /// The oldest of the source that has most; of several such sources, of all of them.
    fn next_to_go(&self) -> Option<u64> {
        let most = self.by_source.values().max();
        self.by_age.iter().find(|(_, of)| self.by_source.get(&of.source) == most).map(|(number, _)| *number)
    }
}

/// A connection without a token, or one that was; lives as long as the connection. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct AnonymousConnection(Arc<AnonymousConnectionSlot>);

#[derive(Debug)]
struct AnonymousConnectionSlot {
    /// The connection's number in the table; 0 until it has one.
    number: AtomicU64,
    end: Arc<CloseSignal>,
    all: AnonymousConnections,
    /// The connection has left the table. Cached here because every request asks, and the table is shared.
    is_known: AtomicBool,
    /// The connection took one of the last files that the process may open.
    is_short_of_files: bool,
    /// A backup is being sent on the connection.
    takes_backup: AtomicBool,
    /// Cancelled once the client has closed its sending side, and most likely all of it.
    left: CancellationToken,
}

impl AnonymousConnections {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let strangers = Self::default();
        let open = strangers.0.open.clone();
        let cut = strangers.0.cut.clone();
        registry.register("twinmesh_http_strangers", "Open REST connections that have not authenticated yet", open);
        registry.register(
            "twinmesh_http_strangers_cut",
            "Unauthenticated REST connections closed because there were too many",
            cut,
        );
        strangers
    }

    /// Called with each new connection, before anything is read of it.
    pub(crate) fn enter(&self, stream: TcpStream) -> TrackedStream {
        let stranger = self.stranger_among(!open_files::may_keep(&stream));
        TrackedStream::new(stream, stranger)
    }

    pub(crate) fn stranger(&self) -> AnonymousConnection {
        self.stranger_among(false)
    }

    fn stranger_among(&self, is_short_of_files: bool) -> AnonymousConnection {
        AnonymousConnection(Arc::new(AnonymousConnectionSlot {
            is_short_of_files,
            number: AtomicU64::new(0),
            end: Arc::default(),
            all: self.clone(),
            is_known: AtomicBool::new(false),
            takes_backup: AtomicBool::new(false),
            left: CancellationToken::new(),
        }))
    }
}

fn count(open: usize) -> i64 {
    i64::try_from(open).unwrap_or(i64::MAX)
}

impl AnonymousConnection {
    /// To be asked before anything is read or written. A task that waits is woken when the answer changes.
    ///
    /// # Errors
    /// [`io::ErrorKind::ConnectionAborted`]: it has to go.
    pub(crate) fn may_stay(&self, cx: &Context<'_>) -> io::Result<()> {
        let AnonymousConnectionSlot { end, is_known, .. } = &*self.0;
        if !is_known.load(Ordering::Relaxed) && end.was_told(cx) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(())
    }

    /// The node reads what it sends. The first time it takes its place among the others, and the one that has to go is closed.
    ///
    /// # Errors
    /// What `peer` says of a connection that is gone already.
    pub(crate) fn is_heard(&self, peer: impl FnOnce() -> io::Result<SocketAddr>) -> io::Result<()> {
        let AnonymousConnectionSlot { number, end, all, is_known, .. } = &*self.0;
        if is_known.load(Ordering::Relaxed) || number.load(Ordering::Relaxed) > 0 {
            return Ok(());
        }
        let source = source(peer()?.ip());
        let mut kept = all.0.kept.lock();
        let strangers_max = if self.0.is_short_of_files { STRANGERS_SHORT_OF_FILES_MAX } else { STRANGERS_MAX };
        let is_full = kept.by_age.len() >= strangers_max;
        let gone = if is_full { kept.next_to_go().and_then(|number| kept.leave(number)) } else { None };
        number.store(kept.enter(AnonymousConnectionEntry { source, end: end.clone() }), Ordering::Relaxed);
        all.0.open.set(count(kept.by_age.len()));
        drop(kept);
        if let Some(gone) = gone {
            gone.end.tell();
            all.0.cut.inc();
        }
        Ok(())
    }

    /// Notes that the client sends nothing more.
    pub(crate) fn leaves(&self) {
        self.0.left.cancel();
    }

    /// Resolves once its client sends nothing more. Noticed while requests are read, or an answer is waited for.
    pub(crate) async fn left(&self) {
        self.0.left.cancelled().await;
    }

    /// Notes that a backup is sent on this connection from now on, so that the client may take longer to read.
    pub(crate) fn takes_backup(&self) {
        self.0.takes_backup.store(true, Ordering::Relaxed);
    }

    /// Was [`Self::takes_backup`] called since this was asked?
    pub(crate) fn begins_backup(&self) -> bool {
        self.0.takes_backup.load(Ordering::Relaxed) && self.0.takes_backup.swap(false, Ordering::Relaxed)
    }

    /// Notes that the client presented a valid token.
    pub(crate) fn known(&self) {
        let AnonymousConnectionSlot { number, all, is_known, .. } = &*self.0;
        if is_known.load(Ordering::Relaxed) {
            return;
        }
        let mut kept = all.0.kept.lock();
        // Another request of the same connection may have been quicker.
        if kept.acquainted < ACQUAINTED_MAX && !is_known.swap(true, Ordering::Relaxed) {
            kept.acquainted += 1;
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
        if *self.is_known.get_mut() {
            kept.acquainted -= 1;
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
    fn the_oldest_of_a_crowd_goes_and_whoever_is_known_or_from_elsewhere_stays() {
        let strangers = AnonymousConnections::default();
        let mut places = Vec::new();
        for number in 0..STRANGERS_MAX + 3 {
            // The first shows a token, the second is slow, all others are a crowd. The last but one of them has not been read yet.
            let from = if number == 1 { [127, 0, 0, 2] } else { [127, 0, 0, 1] };
            let place = strangers.stranger();
            if number != STRANGERS_MAX + 1 {
                place.is_heard(|| Ok((from, 1).into())).unwrap();
            }
            if number == 0 {
                place.known();
            }
            places.push(place);
        }
        assert_eq!((strangers.0.open.get(), strangers.0.cut.get()), (count(STRANGERS_MAX), 1));
        let may_stay = |at: usize| places[at].may_stay(&Context::from_waker(Waker::noop()));
        assert_eq!(may_stay(2).unwrap_err().kind(), ErrorKind::ConnectionAborted);
        for at in (0..places.len()).filter(|at| *at != 2) {
            may_stay(at).unwrap();
        }
        // One more that shows a token gives way as if it had shown none.
        strangers.0.kept.lock().acquainted += ACQUAINTED_MAX - 1;
        places[3].known();
        assert_eq!(strangers.0.open.get(), count(STRANGERS_MAX));
        strangers.0.kept.lock().acquainted -= 1;
        places[3].known();
        assert_eq!(strangers.0.open.get(), count(STRANGERS_MAX - 1));
        strangers.0.kept.lock().acquainted -= ACQUAINTED_MAX - 2;
        drop(places);
        let kept = strangers.0.kept.lock();
        assert_eq!((strangers.0.open.get(), kept.acquainted, kept.by_source.len()), (0, 0, 0));
    }

    #[test]
    fn whoever_left_before_it_was_heard_was_not_cut() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let strangers = AnonymousConnections::default();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut accepted, _) = listener.accept().unwrap();
        // It ends with a reset, as a load balancer's check does.
        SockRef::from(&client).set_linger(Some(std::time::Duration::ZERO)).unwrap();
        drop(client);
        assert_eq!(accepted.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
        strangers.stranger().is_heard(|| accepted.peer_addr()).unwrap_err();
        assert_eq!((strangers.0.open.get(), strangers.0.cut.get()), (0, 0));
    }
}
