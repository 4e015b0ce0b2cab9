//! Starts and stops a cell's leader-only components as this node gains and loses the leadership.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::watch;
use twin_consensus::{LeaderEpoch, LeaderHandle, LeadershipHooks};
use twin_core::event::TwinEvent;

use crate::cell::events::EventBroadcaster;
use crate::cell::gateways::{GatewaySessions, MethodCalls};
use crate::cell::store::CellStore;
use crate::registry::directory::CellDirectory;

/// The components that run on a cell's leader. The directory and the twin store share one Raft group, so a site's gate,
/// its row and its twins always have the same leader.
pub(crate) struct GroupHosts {
    pub(crate) directory: Arc<CellDirectory>,
    pub(crate) cell: Arc<CellStore>,
    pub(crate) sessions: Arc<GatewaySessions>,
    pub(crate) methods: Arc<MethodCalls>,
    pub(crate) observers: Arc<EventBroadcaster>,
    /// Whether this node leads and has not lost its quorum. Stays `true` when the commit chain breaks and restarts.
    serves: watch::Sender<bool>,
    /// The term of the most recent leadership epoch on this node; 0 if there was none.
    last_term: Mutex<u64>,
    /// Looks up the new leader's gateway address when this node loses the leadership.
    next: OnceLock<NextLeaderAddress>,
}

/// Returns the `host:port` at which gateways reach the new leader; `None` if it is unknown.
type NextLeaderAddress = Box<dyn Fn() -> Option<String> + Send + Sync>;

impl GroupHosts {
    pub(crate) fn new(
        directory: Arc<CellDirectory>,
        cell: Arc<CellStore>,
        sessions: Arc<GatewaySessions>,
        methods: Arc<MethodCalls>,
        observers: Arc<EventBroadcaster>,
    ) -> Self {
        cell.set_directory(directory.clone());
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
    /// Subscribes to changes of whether this node is the cell's active leader.
    pub(crate) fn serves(&self) -> watch::Receiver<bool> {
        self.serves.subscribe()
    }

    /// Sets the function that looks up the address to which gateways are redirected when this node loses the
    /// leadership.
    pub(crate) fn set_next_leader_lookup(&self, next: impl Fn() -> Option<String> + Send + Sync + 'static) {
        // Set once, when the node starts.
        let _ = self.next.set(Box::new(next));
    }

    /// Cleans up after this node's previous leadership: gateways must reconnect, observers are reset, and open method
    /// calls get an unknown outcome.
    fn end_previous_leadership(&self) {
        self.observers.reset_streams();
        self.sessions.hand_on(self.next.get().and_then(|next| next()).as_deref());
        self.methods.all_lost();
    }
}

impl LeadershipHooks for GroupHosts {
    /// **Invariant:** no session, subscription or method call from an earlier term continues in a later term, since
    /// another leader may have committed in between. Sessions are reopened, so that their messages carry the current
    /// term, and observers must reread the state.
    fn begin(&self, lead: LeaderHandle) {
        let before = std::mem::replace(&mut *self.last_term.lock(), lead.term);
        if before != 0 && before != lead.term {
            self.end_previous_leadership();
        }
        let loaded = self.directory.load_sealed_sites().and_then(|()| self.directory.submit_missing_features(&lead));
        if let Err(refusal) = loaded {
            // Do not start serving without the list of sealed sites, since a moving site could then be modified in two
            // cells.
            tracing::error!(%refusal, "failed to load the data of a cell (Raft group) on this node");
            return;
        }
        // Start the twin store first, so that it is ready whenever the directory is.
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
            // End the sessions first. Once `serves` is false, the server closes any remaining sessions without sending
            // the new leader's address.
            self.end_previous_leadership();
            self.serves.send_replace(false);
        }
    }

    fn committed(&self, events: Vec<TwinEvent>) {
        self.cell.committed(events);
    }
}
