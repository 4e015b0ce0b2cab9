//! An open session: its loops run until the first of them ends.

use std::future::Future;
use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use twin_core::numbers::OwnerOrder;
use twin_transports::link::Link;

use crate::core::SessionState;
use crate::limits::{GOODBYE_PAUSE, REASON_PAUSE};
use crate::outbox::format::Class;
use crate::session::attempt::FreshLink;
use crate::session::control::control;
use crate::session::downlink::downlink;
use crate::session::end::SessionEnd;
use crate::session::handshake::ControlStream;
use crate::session::heartbeat::{beat, heartbeats};
use crate::session::parting::part;
use crate::session::pending_responses::OutstandingRequests;
use crate::session::readings::readings;
use crate::session::replacement::replacement;
use crate::session::survey::SurveyState;
use crate::session::uplink::uplink;
use crate::shared::GatewayShared;

/// How a session ended.
pub(crate) enum SessionOutcome {
    /// The session or attempt ended.
    Ended(SessionEnd),
    /// The session moves to this new link, because the node went silent on the old one or a better route is available.
    Replaced(FreshLink),
}

/// Runs the session until it ends. `reach` connects a new link if the node goes silent on `link`. `better` resolves
/// with a link on a preferred route.
pub(crate) async fn run_session<F: Future<Output = FreshLink>>(
    shared: &Arc<GatewayShared>,
    link: &Link,
    opened: ControlStream,
    spread: Duration,
    reach: impl FnMut() -> F,
    better: impl Future<Output = FreshLink>,
) -> SessionOutcome {
    let ControlStream { welcome, writer, reader } = opened;
    let Some(credit) = welcome.credit else {
        return SessionOutcome::Ended(SessionEnd::Failed("protocol error: the node's welcome grants no credit".into()));
    };
    let session = SessionState {
        number: welcome.session,
        owner: welcome.owner,
        credit,
        is_carried: shared.lan.as_ref().is_some_and(|lan| lan.through().is_some()),
    };

    let is_current = shared.with(|core, now| {
        let is_current = core.connected(session, now);
        core.ages.read_clock(&*shared.clock, now);
        if let Some(time) = welcome.time.filter(|_| is_current) {
            core.ages.set_cluster_time(time, now);
            core.wakes.writer = true;
        }
        is_current
    });

    if !is_current {
        link.close_as_stale();
        let latest = shared.core.lock().owner;
        let text = stale_owner_message(welcome.owner, latest);
        // If only the node's Raft term is stale, the new leader will be found soon. If its lineage is older, an
        // operator has abandoned that node, so back off for longer.
        let is_given_up = welcome.owner.lineage < latest.lineage;
        return SessionOutcome::Ended(if is_given_up { SessionEnd::GivenUp(text) } else { SessionEnd::Failed(text) });
    }

    tracing::info!(session = welcome.session, "session open with the node");
    let _disconnect = DropGuard::new((), |()| {
        shared.with(|core, now| {
            core.left_at = Some(now);
            core.disconnected();
        });
        shared.readings.lock().disconnected();
        shared.feature_requests.lock().session_changed(false);
    });
    shared.readings.lock().connected();
    shared.feature_requests.lock().session_changed(true);
    shared.readings_wake.notify_one();

    let due = OutstandingRequests::default();
    let surveys = SurveyState::default();
    let other = async {
        tokio::select! {
            reached = replacement(shared, link, &due, spread, reach) => reached,
            reached = better => reached,
        }
    };

    let end = tokio::select! {
        biased;
        end = goodbye(shared, link) => end,
        end = downlink(shared, reader, &due, &surveys) => end,
        end = uplink(shared, link, Class::Alarm, &due) => end,
        end = uplink(shared, link, Class::State, &due) => end,
        end = uplink(shared, link, Class::Event, &due) => end,
        end = readings(shared, link, &due) => end,
        end = control(shared, writer, &due, &surveys) => end,
        end = surveys.run(shared, link) => end,
        end = heartbeats(shared, link, welcome.heartbeat_ms, &due) => end,
        reached = other => {
            part(shared, link, None);
            shared.readings.lock().replacing();
            return SessionOutcome::Replaced(reached);
        }
    };

    // A stream error may be only the first sign of a close, whose reason is more informative.
    let end = match end {
        SessionEnd::Failed(_) => timeout(REASON_PAUSE, link.closed()).await.map_or(end, Into::into),
        end => end,
    };

    part(shared, link, Some(&end));
    SessionOutcome::Ended(end)
}

/// Builds the error message, for operators, that explains why a node is rejected: this gateway has already seen a
/// higher owner order.
fn stale_owner_message(found: OwnerOrder, latest: OwnerOrder) -> String {
    format!(
        "another node has taken over from this node: this node has lineage (restore count) {}, Raft term {}, but \
         the gateway has already reported to lineage {}, term {}. If the newer cluster was abandoned, bring this \
         node back with `twind recover` or `twind restore` and `--lineage {}`",
        found.lineage,
        found.term,
        latest.lineage,
        latest.term,
        latest.lineage + 1
    )
}

/// Waits for the gateway to stop, then sends a last heartbeat. The streams must still be open, because the node ends
/// the session as soon as any stream closes.
async fn goodbye(shared: &GatewayShared, link: &Link) -> SessionEnd {
    shared.stop.cancelled().await;
    if beat(shared, link).is_ok() {
        // Closing the link discards unsent data, so give the heartbeat a moment to be sent. This is best effort.
        let moment = tokio::time::Instant::now() + GOODBYE_PAUSE;
        tokio::time::sleep_until(moment).await;
    }
    SessionEnd::Stopped
}
