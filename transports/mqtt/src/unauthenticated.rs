//! Limits the number of unauthenticated connections.
//!
//! **Invariant:** the number of slots is fixed. When all slots are taken, a new connection evicts the oldest connection
//! of the source address with the most connections. So a host that opens idle connections cannot lock out devices at
//! other addresses.
//!
//! A connection is safe from eviction for [`SIGN_IN_MIN`], while newer connections wait in a queue. A fleet that
//! reconnects at once after a node's restart is therefore admitted in order. Immediate eviction would hit the
//! connections that are closest to finishing their login, and those devices would just reconnect.
//!
//! A source address that holds more than an eighth of the slots is a *crowd*. While there is a crowd, a connection from
//! a source with less than an eighth of the slots skips the queue, and evicts the crowd's oldest connection at once.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use twin_transports::source::source;

use crate::limits::SIGN_IN_MIN;

/// A source's fair share is `1 / SHARE` of the slots and of the queue. A source with more slots counts as a crowd.
const SHARE: usize = 8;

/// Limits the connections that have not logged in yet. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct PreLoginLimiter(Arc<PreLoginLimiterInner>);

#[derive(Debug)]
struct PreLoginLimiterInner {
    max: usize,
    waiting_max: usize,
    table: Mutex<PreLoginTable>,
    /// Notified when a slot is free again.
    left: Notify,
    /// Notified when the queue has room again.
    moved: Notify,
    /// Held by the connection at the head of the queue. The others wait for this lock in FIFO order.
    first: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct PreLoginTable {
    last: u64,
    by_age: BTreeMap<u64, PreLoginEntry>,
    by_source: ConnectionsPerSource,
    waiting: ConnectionsPerSource,
}

#[derive(Debug)]
struct PreLoginEntry {
    source: IpAddr,
    since: Instant,
    evicted: CancellationToken,
}

/// How many connections each source has.
#[derive(Debug, Default)]
struct ConnectionsPerSource {
    all: usize,
    each: HashMap<IpAddr, usize>,
}

impl ConnectionsPerSource {
    fn add(&mut self, source: IpAddr) {
        self.all += 1;
        *self.each.entry(source).or_default() += 1;
    }

    fn remove(&mut self, source: IpAddr) {
        self.all -= 1;
        if let Some(has) = self.each.get_mut(&source) {
            *has -= 1;
            if *has == 0 {
                self.each.remove(&source);
            }
        }
    }

    fn of(&self, source: IpAddr) -> usize {
        self.each.get(&source).copied().unwrap_or(0)
    }

    fn most(&self) -> usize {
        self.each.values().max().copied().unwrap_or(0)
    }
}

impl PreLoginTable {
    fn remove(&mut self, number: u64) -> Option<PreLoginEntry> {
        let gone = self.by_age.remove(&number)?;
        self.by_source.remove(gone.source);
        Some(gone)
    }

    /// Returns the next connection to evict, and the time at which its protection from eviction ends. Chooses the
    /// oldest connection of the source with the most connections; if several sources tie, the oldest of all their
    /// connections.
    fn next_to_evict(&self) -> Option<(u64, Instant)> {
        let most = self.by_source.most();
        let next = self.by_age.iter().find(|(_, connection)| self.by_source.of(connection.source) == most);
        next.map(|(number, connection)| (*number, connection.since + SIGN_IN_MIN))
    }
}

/// A slot for an unauthenticated connection, freed when dropped.
#[derive(Debug)]
pub(crate) struct PreLoginSlot {
    number: u64,
    all: PreLoginLimiter,
    evicted: CancellationToken,
}

/// The result of admitting a new connection: a slot, or a place in the queue.
#[derive(Debug)]
pub(crate) enum PreLoginAdmission {
    /// The connection got a slot.
    In(PreLoginSlot),
    /// The connection must wait for a slot.
    Waits(PreLoginQueueTicket),
}

/// A connection's place in the queue for a pre-login slot, given up when dropped.
#[derive(Debug)]
pub(crate) struct PreLoginQueueTicket {
    source: IpAddr,
    all: PreLoginLimiter,
}

impl PreLoginAdmission {
    /// Waits until a slot is free or another connection may be evicted, and returns the slot.
    pub(crate) async fn slot(self) -> PreLoginSlot {
        let waiting = match self {
            Self::In(slot) => return slot,
            Self::Waits(waiting) => waiting,
        };
        let all = &waiting.all;
        let _first = all.0.first.lock().await;
        loop {
            let mut left = pin!(all.0.left.notified());
            // Register before the check, so that a slot freed after the check still wakes this task.
            left.as_mut().enable();
            let until = match all.enter(&mut all.0.table.lock(), waiting.source) {
                Ok(slot) => return slot,
                Err(until) => until,
            };
            tokio::select! {
                () = left => {}
                () = sleep_until(until) => {}
            }
        }
    }
}

impl Drop for PreLoginQueueTicket {
    fn drop(&mut self) {
        self.all.0.table.lock().waiting.remove(self.source);
        self.all.0.moved.notify_one();
    }
}

impl PreLoginLimiter {
    /// Creates a limiter with `max` slots and a queue of at most `waiting_max` connections.
    pub(crate) fn new(max: usize, waiting_max: usize) -> Self {
        let table = Mutex::default();
        let first = tokio::sync::Mutex::default();
        Self(Arc::new(PreLoginLimiterInner {
            max,
            waiting_max,
            table,
            left: Notify::new(),
            moved: Notify::new(),
            first,
        }))
    }

    /// Whether more than half of the slots are taken.
    pub(crate) fn is_crowded(&self) -> bool {
        self.0.table.lock().by_age.len() > self.0.max / 2
    }

    /// Gives a new connection a slot or a place in the queue, and waits while the queue is full.
    ///
    /// Returns `None`, which refuses the connection, if the queue is full and the connection's source holds more than
    /// its fair share of the queue.
    pub(crate) async fn admit(&self, from: IpAddr) -> Option<PreLoginAdmission> {
        let source = source(from);
        loop {
            let mut moved = pin!(self.0.moved.notified());
            moved.as_mut().enable();
            {
                let mut table = self.0.table.lock();
                if (table.waiting.all == 0 || self.may_evict_crowd(&table, source))
                    && let Ok(slot) = self.enter(&mut table, source)
                {
                    return Some(PreLoginAdmission::In(slot));
                }
                if table.waiting.all < self.0.waiting_max {
                    table.waiting.add(source);
                    return Some(PreLoginAdmission::Waits(PreLoginQueueTicket { source, all: self.clone() }));
                }
                if table.waiting.of(source) > self.0.waiting_max / SHARE {
                    return None;
                }
            }
            moved.await;
        }
    }

    /// Returns whether any source holds more than its fair share of the slots while `source` holds less than its share.
    fn may_evict_crowd(&self, table: &PreLoginTable, source: IpAddr) -> bool {
        let share = self.0.max / SHARE;
        table.by_source.most() > share && table.by_source.of(source) < share
    }

    /// Takes a slot, evicting a connection if necessary. If no connection may be evicted yet, returns the earliest time
    /// at which eviction is allowed.
    fn enter(&self, table: &mut PreLoginTable, source: IpAddr) -> Result<PreLoginSlot, Instant> {
        let now = Instant::now();
        if table.by_age.len() >= self.0.max
            && let Some((number, until)) = table.next_to_evict()
        {
            if until > now && !self.may_evict_crowd(table, source) {
                return Err(until);
            }
            if let Some(gone) = table.remove(number) {
                gone.evicted.cancel();
            }
        }
        table.last += 1;
        let number = table.last;
        let evicted = CancellationToken::new();
        table.by_age.insert(number, PreLoginEntry { source, since: now, evicted: evicted.clone() });
        table.by_source.add(source);
        Ok(PreLoginSlot { number, all: self.clone(), evicted })
    }
}

impl PreLoginSlot {
    /// Resolves when the connection is evicted.
    pub(crate) async fn evicted(&self) {
        self.evicted.cancelled().await;
    }
}

impl Drop for PreLoginSlot {
    fn drop(&mut self) {
        if self.all.0.table.lock().remove(self.number).is_some() {
            self.all.0.left.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::task::JoinSet;

    use super::*;

    fn ip(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    async fn enter(all: &PreLoginLimiter, from: IpAddr) -> PreLoginSlot {
        all.admit(from).await.unwrap().slot().await
    }

    #[tokio::test(start_paused = true)]
    async fn oldest_connection_of_the_largest_source_is_evicted_after_its_grace_period() {
        let all = PreLoginLimiter::new(4, 4);
        let slow = enter(&all, ip(1)).await;
        let mut crowd = Vec::new();
        for _ in 0..6 {
            let before = Instant::now();
            crowd.push(enter(&all, ip(2)).await);
            let waited = before.elapsed();
            // The first three connections get free slots. The fourth waits until the first may be evicted, by which
            // time the second and third may be evicted too.
            assert_eq!(waited, if crowd.len() == 4 { SIGN_IN_MIN } else { Duration::ZERO });
        }
        let gone: Vec<bool> = crowd.iter().map(|slot| slot.evicted.is_cancelled()).collect();
        assert_eq!(gone, [true, true, true, false, false, false]);
        assert!(!slow.evicted.is_cancelled());
        drop((slow, crowd));
        let table = all.0.table.lock();
        assert!(table.by_age.is_empty() && table.by_source.each.is_empty() && table.waiting.each.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn connection_burst_is_queued_without_evictions() {
        let (all, mut fleet, begun) = (PreLoginLimiter::new(8, 32), JoinSet::new(), Instant::now());
        for device in 0..200 {
            // `admit` waits while the queue is full.
            let admitted = all.admit(ip(device)).await.unwrap();
            fleet.spawn(async move {
                let slot = admitted.slot().await;
                tokio::select! {
                    () = slot.evicted() => false,
                    // Simulates the login.
                    () = sleep_until(Instant::now() + SIGN_IN_MIN / 2) => true,
                }
            });
        }
        assert!(fleet.join_all().await.into_iter().all(|is_in| is_in));
        assert_eq!(begun.elapsed(), 200 / 8 * SIGN_IN_MIN / 2);
    }

    #[tokio::test(start_paused = true)]
    async fn flooding_host_does_not_delay_other_hosts() {
        let (all, mut flood, mut turned_away) = (PreLoginLimiter::new(16, 64), JoinSet::new(), 0);
        for _ in 0..1000 {
            match all.admit(ip(1)).await {
                Some(admitted) => _ = flood.spawn(async move { admitted.slot().await.evicted().await }),
                None => turned_away += 1,
            }
        }
        assert_eq!(turned_away, 1000 - 16 - 64);
        let (begun, mut devices) = (Instant::now(), Vec::new());
        for device in 2..12 {
            devices.push(enter(&all, ip(device)).await);
        }
        assert_eq!(begun.elapsed(), Duration::ZERO);
        assert!(devices.iter().all(|slot| !slot.evicted.is_cancelled()));
    }
}
