//! Keeps a session open until the gateway stops.

use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use twin_backoff::{Backoff, jitter_up};
use twin_core::numbers::OutboxId;
use twin_transports::auth::Credentials;
use twin_transports::entropy::random_array;
use twin_transports::frames::session::Welcome;
use twin_transports::refuse::RefusalCode;

use crate::error::OpenError;
use crate::lan::{better, connect_via_any, connect_via_proxy, keep};
use crate::limits::{
    CONNECT_TIMEOUT, FAREWELL_TIMEOUT, OUTAGE_MIN, QUIC_AGAIN_MAX, QUIC_AGAIN_MIN, SESSION_GOOD_AFTER,
    WELCOME_CONNECTS, WELCOME_TIMEOUT_MIN,
};
use crate::nodes::NodeList;
use crate::options::Options;
use crate::session::answers::ConnectOutcomes;
use crate::session::attempt::{FreshLink, by_quic};
use crate::session::end::SessionEnd;
use crate::session::handshake::{ControlStream, GatewayBootIdentity, handshake};
use crate::session::known_nodes::KnownNodes;
use crate::session::names::NodeNameResolver;
use crate::session::open::{SessionOutcome, run_session};
use crate::session::renewal::RenewableCredentials;
use crate::session::retry::ReconnectState;
use crate::session::search::NodeSearch;
use crate::session::transport_choice::{QuicSettings, TransportChoice};
use crate::shared::GatewayShared;

/// The reconnect loop and its state.
pub(crate) struct Connector {
    options: Options,
    shared: Arc<GatewayShared>,
    names: tokio::sync::Mutex<NodeNameResolver>,
    known: Arc<Mutex<KnownNodes>>,
    boot_nonce: [u8; 16],
    started: Instant,
    retry: Mutex<ReconnectState>,
    transport_choice: Arc<Mutex<TransportChoice>>,
    renewal: RenewableCredentials,
}

impl Connector {
    pub(crate) fn new(
        options: Options,
        quic: QuicSettings,
        nodes: NodeList,
        shared: Arc<GatewayShared>,
    ) -> Result<Self, OpenError> {
        let boot_nonce = random_array(&*options.entropy)?;
        let renewal = RenewableCredentials::new(options.credentials.clone());
        let state_dir = options.disk.is_none().then_some(options.state_dir.as_path());
        let known = KnownNodes::load(state_dir, &options.credentials.ca);

        let mut names = NodeNameResolver::new(nodes, shared.http_proxy.clone());
        names.update_known_nodes(known.nodes());
        let names = tokio::sync::Mutex::new(names);
        let known = Arc::new(Mutex::new(known));

        Ok(Self {
            options,
            shared,
            names,
            known,
            boot_nonce,
            started: Instant::now(),
            retry: Mutex::new(ReconnectState::new()),
            transport_choice: Arc::new(Mutex::new(TransportChoice::new(quic))),
            renewal,
        })
    }

    /// Runs until the gateway stops.
    pub(crate) async fn run(self) {
        if let Some(lan) = &self.shared.lan {
            let state_dir = self.options.disk.is_none().then(|| self.options.state_dir.clone());
            let credentials = self.options.credentials.clone();
            tokio::spawn(keep(Arc::clone(&self.shared), Arc::clone(lan), state_dir, credentials));
        }

        // `carried` is the attempt to connect through a neighbour. It is kept across node searches and the delays
        // between them, because its handshake with the node may take longer than a search.
        let mut reached = None;
        let mut carried = self.carried();
        while !self.shared.stop.is_cancelled() {
            let begun = self.now();
            let end = match self.once(reached.take(), &mut carried).await {
                SessionOutcome::Replaced(next) => {
                    tracing::info!("node responded on a new connection; moving the session to it");
                    reached = Some(next);
                    continue;
                }
                SessionOutcome::Ended(SessionEnd::Stopped) => break,
                SessionOutcome::Ended(end) => end,
            };

            self.shared.readings.lock().away();
            let delay = self.pause(&end, self.now().saturating_sub(begun));
            self.note(&end, delay);

            // A node that refused the gateway would also refuse a session relayed by a neighbour.
            let is_refused = matches!(end.decisive(), SessionEnd::Refused { .. });
            if is_refused {
                // Restart the attempt to connect through neighbours: that future is not polled during the long delay
                // after a refusal, and would be stale afterwards.
                carried = self.carried();
            }

            tokio::select! {
                // The loop condition handles the shutdown.
                () = self.shared.stop.cancelled() => {}
                () = self.renewal.renewed_within(delay) => {}
                link = &mut carried, if !is_refused => {
                    reached = Some(link);
                    carried = self.carried();
                }
            }
        }
    }

    fn now(&self) -> Duration {
        self.shared.clock.monotonic()
    }

    /// Searches for a node once and, if a node accepts the gateway, runs one session. `reached` is an existing link to
    /// try first. `carried` is the connection attempt through neighbours ([`Self::carried`]), which continues in the
    /// next search if this search ends without a session.
    async fn once<'a>(&'a self, reached: Option<FreshLink>, carried: &mut BoxFuture<'a, FreshLink>) -> SessionOutcome {
        let replaces = reached.is_some();
        let opened = tokio::select! {
            () = self.shared.stop.cancelled() => return SessionOutcome::Ended(SessionEnd::Stopped),
            opened = self.open(reached, carried) => opened,
        };
        let (reached, control) = match opened {
            Ok(opened) => opened,
            Err(end) => {
                // Opening a session on the replacement link failed, but the LAN state still describes the old link as
                // healthy. Mark that link as closed.
                if let Some(lan) = self.shared.lan.as_ref().filter(|_| replaces) {
                    lan.closed(end.is(RefusalCode::Revoked), self.now());
                }
                return SessionOutcome::Ended(end);
            }
        };

        // Replace `carried`, so that the next search starts a fresh attempt to connect through neighbours.
        *carried = self.carried();
        self.retry.lock().connected(reached.begun.elapsed());
        self.retry.lock().set_spread(Duration::from_millis(control.welcome.spread_ms.into()));
        self.transport_choice.lock().crowd_delay = self.retry.lock().crowd_delay();
        self.update_known_nodes(&control.welcome, &reached.credentials).await;

        let begun = self.now();
        if let Some(lan) = &self.shared.lan {
            lan.opened(&reached.link, reached.through.as_ref(), begun);
        }

        let spread = self.retry.lock().spread;
        let over =
            run_session(&self.shared, &reached.link, control, spread, || self.reach(), self.better(&reached)).await;
        if let (Some(lan), SessionOutcome::Ended(end)) = (&self.shared.lan, &over) {
            lan.closed(end.is(RefusalCode::Revoked), self.now());
        }

        let was_good = self.now().saturating_sub(begun) >= SESSION_GOOD_AFTER;
        match &over {
            _ if reached.through.is_some() => {}
            SessionOutcome::Ended(SessionEnd::Refused { .. }) => self.retry.lock().order.left(&reached.address),
            SessionOutcome::Ended(_) if !was_good => self.retry.lock().order.left(&reached.address),
            SessionOutcome::Ended(_) | SessionOutcome::Replaced(_) => self.retry.lock().order.served(&reached.address),
        }

        if let SessionOutcome::Ended(end) = &over
            && let Some(next) = end.next()
        {
            tracing::info!(from = %reached.address, to = next, "redirected to another node; if this repeats, check that the firewall \
                 allows the new address");
            self.names.lock().await.redirect_to(next);
        }

        if matches!(over, SessionOutcome::Ended(SessionEnd::Stopped)) {
            // At shutdown, wait for the close to reach the node, so that the node need not wait for its idle timeout.
            // In other cases no wait is needed, since an endpoint lives until its last connection ends.
            drop(timeout(FAREWELL_TIMEOUT, reached.gone()).await);
        }
        over
    }

    /// Stores the node list and the owner order (see `OwnerOrder`) from the node's `Welcome` frame.
    async fn update_known_nodes(&self, welcome: &Welcome, credentials: &Credentials) {
        let known = Arc::clone(&self.known);
        let changed = known.lock().update_known_nodes(welcome.nodes.clone(), welcome.owner, credentials);
        let latest = known.lock().owner(credentials);
        self.shared.with(|core, _| core.owner = latest);
        if changed {
            self.names.lock().await.update_known_nodes(known.lock().nodes());
            // Save in the background, so that the disk does not delay the session.
            drop(tokio::task::spawn_blocking(move || known.lock().save()));
        }
    }

    async fn open<'a>(
        &'a self,
        reached: Option<FreshLink>,
        carried: &mut BoxFuture<'a, FreshLink>,
    ) -> Result<(FreshLink, ControlStream), SessionEnd> {
        // The node's last refusal of a session that was relayed by a neighbour.
        let mut refused = None;
        if let Some(reached) = reached {
            match self.greet(&reached).await {
                Ok(control) => return Ok((reached, control)),
                Err(end) if reached.through.is_none() || end.is(RefusalCode::StaleBoot) => return Err(end),
                // A failure through a neighbour says nothing about the direct route, so continue.
                Err(end) => refused = self.note_carried(&reached, &end),
            }
            if let Some(lan) = &self.shared.lan {
                lan.closed(false, self.now());
            }
        }

        self.retry.lock().lost(self.now());
        if let Some(lan) = &self.shared.lan
            && let Some(reached) = connect_via_proxy(&self.shared, lan, &self.renewal.for_next_connection()).await
        {
            match self.greet(&reached).await {
                Ok(control) => return Ok((reached, control)),
                Err(end) if end.is(RefusalCode::StaleBoot) => return Err(end),
                Err(end) => refused = self.note_carried(&reached, &end).or(refused),
            }
        }

        let mut search = None;
        let mut asks_neighbours = true;
        loop {
            let next = async {
                let search = match &mut search {
                    Some(search) => search,
                    None => search.insert(self.search().await),
                };
                search.next().await
            };

            let reached = tokio::select! {
                biased;
                next = next => next,
                link = &mut *carried, if asks_neighbours => {
                    *carried = self.carried();
                    Some(link)
                }
            };

            let Some(reached) = reached else {
                let Some(mut search) = search.take() else { continue };
                search.explain(refused);
                return Err(self.finish_failed_search(search));
            };

            let another = async {
                let crowd_delay = self.retry.lock().crowd_delay();
                sleep_until(Instant::now() + crowd_delay + WELCOME_TIMEOUT_MIN.max(reached.took * WELCOME_CONNECTS))
                    .await;
                match &mut search {
                    Some(search) => search.ready().await,
                    None => std::future::pending().await,
                }
            };
            let greeted = tokio::select! {
                biased;
                greeted = self.greet(&reached) => greeted,
                () = another => Err(SessionEnd::Failed(format!("{} was slow to open a session; switching to another node that responded", reached.address))),
            };

            match greeted {
                Ok(control) => return Ok((reached, control)),
                // The outbox needs a new identity before any node is tried again.
                Err(end) if end.is(RefusalCode::StaleBoot) => return Err(end),
                Err(end) if reached.through.is_some() => {
                    refused = self.note_carried(&reached, &end).or(refused);
                    // The refusal may be caused by the neighbour, for example if it belongs to another site. So after a
                    // refusal, continue with direct connections only.
                    asks_neighbours = !matches!(end, SessionEnd::Refused { .. });
                }
                Err(end) => {
                    if let Some(search) = &mut search {
                        search.note(reached.address, end);
                    }
                }
            }
        }
    }

    /// Handles a failure to open a session through a neighbour. If the node refused the session, returns the refusal as
    /// text, because it is the only explanation that a gateway without a direct route can report.
    fn note_carried(&self, reached: &FreshLink, end: &SessionEnd) -> Option<String> {
        tracing::info!(%end, through = ?reached.through, "failed to open a session through a neighbouring gateway");
        let (SessionEnd::Refused { code, message, .. }, Some(through)) = (end, &reached.through) else { return None };
        // `OtherSite` concerns the neighbour, not this gateway.
        if !end.is(RefusalCode::OtherSite) {
            self.shared.with(|core, _| core.session_refusal = Some((code.clone(), message.clone())));
        }
        Some(format!("through gateway {}: {end}", through.name))
    }

    /// Returns a future that waits until it is time to try neighbours as relays, and resolves with a link through one
    /// of them.
    fn carried(&self) -> BoxFuture<'_, FreshLink> {
        let Some(lan) = &self.shared.lan else { return Box::pin(std::future::pending()) };
        Box::pin(async move {
            let away = || {
                let retry = self.retry.lock();
                (retry.offline_for(self.now()), retry.usual())
            };
            lan.until_neighbours_are_due(away).await;
            connect_via_any(lan, || self.renewal.for_next_connection()).await
        })
    }

    /// Runs the session handshake, with a timeout.
    async fn greet(&self, reached: &FreshLink) -> Result<ControlStream, SessionEnd> {
        let run = {
            let core = self.shared.core.lock();
            let follows_outage = core.session_failure.is_some() && self.started + OUTAGE_MIN <= Instant::now();
            GatewayBootIdentity { outbox: core.outbox, boot: core.boot, boot_nonce: self.boot_nonce, follows_outage }
        };

        let attempt_timeout = self.retry.lock().attempt_timeout();
        let until = (reached.begun + attempt_timeout).max(Instant::now() + WELCOME_TIMEOUT_MIN);

        let lan = self.shared.lan.as_ref().and_then(|lan| lan.announce_address());
        let agent = &self.options.agent;
        let entropy = &*self.shared.entropy;
        let control = handshake(&reached.link, &reached.credentials, run, agent, lan.as_deref(), entropy);
        let Ok(control) = timeout_at(until, control).await else {
            return Err(SessionEnd::Failed(format!(
                "{} did not open a session within {attempt_timeout:?}",
                reached.address
            )));
        };

        // A frame error may be only the first sign of a close, whose reason is more informative. For example, TLS
        // rejects a client certificate after this side considers the connection established.
        control.map_err(|end| match (end, reached.link.close_reason()) {
            (SessionEnd::Failed(_), Some(reason)) => reason.into(),
            (end, _) => end,
        })
    }

    /// Resolves the nodes' names and starts a search.
    async fn search(&self) -> NodeSearch<impl Fn(&SessionEnd) -> Option<Duration>> {
        let attempt_timeout = self.retry.lock().attempt_timeout();
        let found = self.names.lock().await.look_up(attempt_timeout).await;
        let addresses = {
            let order = &mut self.retry.lock().order;
            if let Some(next) = &found.next {
                order.served(next);
            }
            order.of(&found.addresses)
        };
        // If the credential files were replaced, new connections use the new credentials.
        let credentials = self.renewal.for_next_connection();
        let repeat_after = |end: &SessionEnd| self.retry_state().repeat_after(end, self.now(), self.draw());
        let mut search = NodeSearch::new(
            addresses,
            ConnectOutcomes::new(found.failures),
            credentials,
            Arc::clone(&self.transport_choice),
            attempt_timeout,
            repeat_after,
        );
        search.next_after = self.retry_state().next_node_after(self.draw());
        search
    }

    /// Retries connecting until a new link is established. Called while the open session's node is silent.
    async fn reach(&self) -> FreshLink {
        // The outage ends with this future: by then a node has responded, on either a new connection or the old one.
        let _away = DropGuard::new((), |()| self.retry.lock().found());
        self.retry.lock().lost(self.now());
        let own = async {
            loop {
                let mut search = self.search().await;
                if let Some(reached) = search.next().await {
                    return reached;
                }
                let end = self.finish_failed_search(search);
                let delay = self.pause(&end, Duration::ZERO);
                tracing::debug!(%end, delay_ms = delay.as_millis() as u64, "failed to open a new connection to replace the \
                     unresponsive one");
                sleep_until(Instant::now() + delay).await;
            }
        };
        tokio::select! {
            biased;
            reached = own => reached,
            carried = self.carried() => carried,
        }
    }

    /// Waits until a better route than the current one is available, and returns a link on it.
    async fn better(&self, present: &FreshLink) -> FreshLink {
        // Boxed because the future is large, and most gateways have no LAN.
        let on_lan = Box::pin(async {
            match &self.shared.lan {
                Some(lan) => better(&self.shared, lan, present, || async { self.search().await.next().await }).await,
                None => std::future::pending().await,
            }
        });
        tokio::select! {
            reached = self.retry_quic(present) => reached,
            reached = on_lan => reached,
        }
    }

    /// While the session uses TCP, retries QUIC with a backoff, and returns the QUIC link once it connects.
    async fn retry_quic(&self, present: &FreshLink) -> FreshLink {
        let Some(address) = present.fallback_address() else { return std::future::pending().await };
        let mut pause = self.transport_choice.lock().pause();
        loop {
            sleep_until(Instant::now() + jitter_up(pause, self.draw())).await;
            if let Ok(Ok(reached)) =
                timeout(CONNECT_TIMEOUT, by_quic(address, &self.renewal.for_next_connection(), &self.transport_choice))
                    .await
            {
                tracing::info!(%address, "QUIC connectivity restored");
                self.transport_choice.lock().returned(address, Instant::now());
                return reached;
            }
            pause = Backoff::new(QUIC_AGAIN_MIN, QUIC_AGAIN_MAX).after(pause);
        }
    }

    /// Ends a search that produced no session. The next search tries failed addresses last, and prefers a busy node.
    fn finish_failed_search(&self, search: NodeSearch<impl Fn(&SessionEnd) -> Option<Duration>>) -> SessionEnd {
        let order = &mut self.retry.lock().order;
        for address in search.failed() {
            order.left(address);
        }
        order.searched(search.busy());
        search.into_end()
    }

    /// Returns the delay before the next search. `lived` is how long the last attempt or session lasted.
    fn pause(&self, end: &SessionEnd, lived: Duration) -> Duration {
        let pause = self.retry_state().pause(end, lived, self.now(), self.draw());
        let again_in = end.again_at().map(|at| at.saturating_duration_since(Instant::now()));
        again_in.map_or(pause, |again_in| again_in.min(pause))
    }

    /// Locks the reconnect state, and refreshes its record of whether an alarm is waiting to be sent.
    fn retry_state(&self) -> MutexGuard<'_, ReconnectState> {
        let mut retry = self.retry.lock();
        retry.holds_alarm = self.shared.core.lock().holds_alarm();
        retry
    }

    fn draw(&self) -> u64 {
        self.shared.with(|core, _| core.draw())
    }

    /// Logs and records why there is no session. After a `StaleBoot` refusal, gives the outbox a new identity.
    fn note(&self, end: &SessionEnd, delay: Duration) {
        let mut why = end.to_string();
        if end.is(RefusalCode::Replaced) {
            why = format!(
                "{why}. Gateways with the same credentials disconnect each other: this gateway reconnects in {} s, \
                 and waits longer each time. Give each gateway its own credentials (`twinctl gateway add`)",
                delay.as_secs()
            );
            tracing::warn!(why, "session replaced by another session with the same credentials");
        }
        tracing::info!(%end, delay_ms = delay.as_millis() as u64, "no session with the node; reconnecting");
        self.shared.with(|core, _| core.session_failure = Some(why));

        let SessionEnd::Refused { code, message, .. } = end.decisive() else { return };
        self.shared.with(|core, _| core.session_refusal = Some((code.clone(), message.clone())));

        if end.is(RefusalCode::StaleBoot) {
            match random_array(&*self.shared.entropy) {
                Ok(outbox) => {
                    tracing::error!(
                        "the node has seen a newer state of this outbox, or another outbox for this gateway: the \
                         outbox was rolled back or copied, or a second process is using this gateway's credentials. \
                         The outbox continues with a new identity, and messages from before the last restart become \
                         dead letters. Run one process with one state directory per gateway, and give any other \
                         process its own credentials (`twinctl gateway add`)"
                    );
                    self.shared.with(|core, now: Duration| core.renew_outbox(OutboxId(outbox), now));
                }
                Err(error) => tracing::error!(%error, "failed to generate a new random id for the outbox"),
            }
        }
    }
}
