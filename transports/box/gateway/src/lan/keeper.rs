//! The LAN background task: runs the listener and the polling, claims the uplink when it is this gateway's turn,
//! reports problems to the node, and saves the neighbours.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use twin_backoff::Backoff;
use twin_transports::auth::Credentials;
use twin_transports::frames::uplink::{Claim, HolderAnswer, HolderAsked, LanStatus};
use twin_transports::uplink::claiming::HolderStatus;

use super::asking::reached_by;
use super::binding::keep_listening;
use super::known_peers::{NeighboursFile, StoredSite};
use super::neighbourhood::Neighbourhood;
use super::watching::{watch_carrier, watch_holder};
use crate::limits::{NEIGHBOURS_KEPT_AGAIN_MAX, NEIGHBOURS_KEPT_AGAIN_MIN};
use crate::shared::GatewayShared;

/// Runs the LAN background task until the gateway stops. Known neighbours are saved in `state_dir`, together with the
/// site from `credentials`.
pub(crate) async fn keep(
    shared: Arc<GatewayShared>,
    lan: Arc<Neighbourhood>,
    state_dir: Option<PathBuf>,
    credentials: Credentials,
) {
    let file = NeighboursFile::load(state_dir.as_deref(), StoredSite::of(&credentials));
    lan.begin(file.kept(), shared.clock.monotonic());
    tokio::select! {
        () = shared.stop.cancelled() => {}
        () = keep_listening(&shared, &lan) => {}
        () = report_status(&shared, &lan) => {}
        () = watch_holder(&shared, &lan) => {}
        () = watch_carrier(&shared, &lan) => {}
        () = claim_in_turn(&shared, &lan) => {}
        () = remember(&lan, file) => {}
    }
}

/// Sends the gateway's LAN status to the node, at the start of each session and on each change. The node responds to a
/// session's first status with the uplink state.
async fn report_status(shared: &GatewayShared, lan: &Neighbourhood) {
    let mut changes = lan.watch();
    let mut reported = None;
    loop {
        let status = lan.inspect(|state| state.session.as_ref().map(|_| (state.links, state.problem(&lan.me))));
        if let Some((_, problem)) = status.as_ref().filter(|_| status != reported) {
            lan.say(LanStatus { problem: problem.clone() });
            shared.control_wake.notify_one();
        }
        reported = status;

        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Claims the uplink whenever the uplink rules say that it is this gateway's turn: the uplink is free, or this gateway
/// is the preferred proxy.
async fn claim_in_turn(shared: &GatewayShared, lan: &Neighbourhood) {
    let mut changes = lan.watch();
    loop {
        let due = {
            let state = changes.borrow_and_update();
            state
                .known(&lan.me, shared.clock.monotonic())
                .claims_in()
                .filter(|_| !state.is_leaving && state.announced_address.is_some())
        };

        match due {
            Some(Duration::ZERO) => {
                let situation = || {
                    lan.inspect(|state| {
                        (state.uplink.epoch, matches!(state.holder, HolderStatus::Silent(_) | HolderStatus::Away(_)))
                    })
                };
                let (epoch, silent) = situation();
                let reached_by = reached_by(shared, lan).await;
                if situation() != (epoch, silent) {
                    continue;
                }

                lan.claimed(shared.clock.monotonic());
                lan.say(Claim { epoch, reached_by, silent });
                shared.control_wake.notify_one();
            }
            Some(due) => {
                tokio::select! {
                    () = pause(due) => {}
                    changed = changes.changed() => if changed.is_err() { return },
                }
            }
            None => {
                if changes.changed().await.is_err() {
                    return;
                }
            }
        }
    }
}

/// Responds, in a background task, when the node checks whether this gateway still holds the uplink.
pub(crate) fn answer_node(shared: &Arc<GatewayShared>, lan: &Arc<Neighbourhood>, asked: HolderAsked) {
    let shared = Arc::clone(shared);
    let lan = Arc::clone(lan);
    tokio::spawn(async move {
        let reached_by = reached_by(&shared, &lan).await;
        lan.say(HolderAnswer { epoch: asked.epoch, reached_by });
        shared.control_wake.notify_one();
    });
}

/// Saves the known neighbours when they change, with an exponential backoff between writes to limit flash wear.
async fn remember(lan: &Neighbourhood, mut file: NeighboursFile) {
    let mut changes = lan.watch();
    let mut again = NEIGHBOURS_KEPT_AGAIN_MIN;
    loop {
        let kept = changes.borrow_and_update().kept.clone();
        if file.needs_save(&kept) {
            // Write on a blocking thread, so that the disk stalls no other task.
            let written = tokio::task::spawn_blocking(move || file.save(kept)).await;
            let Ok(written) = written else { return std::future::pending().await };
            file = written;
            pause(again).await;
            again = Backoff::new(NEIGHBOURS_KEPT_AGAIN_MIN, NEIGHBOURS_KEPT_AGAIN_MAX).after(again);
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

async fn pause(time: Duration) {
    sleep_until(Instant::now() + time).await;
}
