//! The hosts that compute on the group's state while this node leads: the directory and the cell, under one lead.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::watch;
use twin_consensus::{LeaderEpoch, LeaderHandle, LeadershipHooks};
use twin_core::event::TwinEvent;

use crate::cell::events::EventBroadcaster;
use crate::cell::gateways::{GatewaySessions, MethodCalls};
use crate::cell::store::Cell;
use crate::registry::directory::Directory;

/// The directory and the cell share a group, and so a leader: a site's gate, its row and its twins are never led from two nodes.
pub(crate) struct GroupHosts {
    pub(crate) directory: Arc<Directory>,
    pub(crate) cell: Arc<Cell>,
    pub(crate) sessions: Arc<GatewaySessions>,
    pub(crate) methods: Arc<MethodCalls>,
    pub(crate) observers: Arc<EventBroadcaster>,
    /// This node is the active one: it leads, and has not lost its quorum. A chain that breaks and begins anew changes nothing about that.
    serves: watch::Sender<bool>,
    /// Term of the epoch before; 0: none yet.
    last_term: Mutex<u64>,
    /// Looks up the gateway address of the node that leads instead of this one.
    next: OnceLock<NextLeaderAddress>,
}

/// Gives the `host:port` at which gateways reach the node that leads instead of this one; `None`: it is not known.
type NextLeaderAddress = Box<dyn Fn() -> Option<String> + Send + Sync>;

impl GroupHosts {
    pub(crate) fn new(
        directory: Arc<Directory>,
        cell: Arc<Cell>,
        sessions: Arc<GatewaySessions>,
        methods: Arc<MethodCalls>,
        observers: Arc<EventBroadcaster>,
    ) -> Self {
        cell.asks(directory.clone());
        Self {
            directory,
            cell,
            sessions,
            methods,
            observers,
            serves: watch::Sender::new(false),
            last_term: Mutex::default(),
            next: OnceLock::new(),
        }
    }
}

impl GroupHosts {
    /// Subscribes to whether this node is the active one.
    pub(crate) fn serves(&self) -> watch::Receiver<bool> {
        self.serves.subscribe()
    }

    /// Sets the function that tells where gateways should go when this node no longer leads.
    pub(crate) fn next_node(&self, next: impl Fn() -> Option<String> + Send + Sync + 'static) {
        // Set once, when the node starts.
        let _ = self.next.set(Box::new(next));
    }

    /// Ends what began under a lead that is over: gateways connect again, observers read anew, and calls have unknown outcomes.
    fn end_what_began(&self) {
        self.observers.begin_anew();
        self.sessions.hand_on(self.next.get().and_then(|next| next()).as_deref());
        self.methods.all_lost();
    }
}

impl LeadershipHooks for GroupHosts {
    /// **Invariant:** nothing that began here under an earlier term goes on under a later one: another leader may have committed in
    /// between. Sessions are opened anew, so that what they send carries the present term, and observers have to read anew.
    fn begin(&self, lead: LeaderHandle) {
        let before = std::mem::replace(&mut *self.last_term.lock(), lead.term);
        if before != 0 && before != lead.term {
            self.end_what_began();
        }
        if let Err(refusal) = self.directory.learn_sealed() {
            // A site that moves could be changed in two cells: the cell stays closed.
            tracing::error!(%refusal, "failed to load the data of a cell (Raft group) on this node");
            return;
        }
        // The cell first: who finds the directory ready finds the cell ready as well.
        self.cell.begin(lead.clone());
        self.directory.begin(lead);
        self.serves.send_replace(true);
    }

    fn end(&self, epoch: LeaderEpoch) {
        self.directory.end(epoch);
        self.cell.end(epoch);
    }

    fn lost(&self) {
        if *self.serves.borrow() {
            // First the sessions: the server ends those that are left once this node does not serve, and cannot say where to go.
            self.end_what_began();
            self.serves.send_replace(false);
        }
    }

    fn committed(&self, events: Vec<TwinEvent>) {
        self.cell.committed(events);
    }
}
