//! Reads that span all cells, and the holds that keep site moves from invalidating such reads.
//!
//! A site that changes its cell during such a read could be missed, or counted twice. A hold pauses site moves: while
//! any hold exists, no new move may close its site to requests.
//!
//! **Invariant:** a read is validated by the registry's count of moves, never by its hold. Holds live only in the
//! memory of the registry's leader. A failover can therefore cause a retry, but
//! never a wrong result.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};
use twin_consensus::boxed_future;
use twin_core::refusal::Refusal;

use crate::FIRST_CELL;
use crate::limits::{MOVE_STALL_TIMEOUT, REGISTRY_POLL_INTERVAL, RETRY_SLOW_MOVE_MS, SITE_HOLD_LIFE};
use crate::node::{leading_bytes, member_request, random_bytes};
use crate::registry::RegistryHandle;

/// The holds that pause site moves. Used only on the registry's leader.
#[derive(Debug, Default)]
pub(crate) struct SiteHolds {
    /// The expiry of each hold, by id. Each hold belongs to a running request, so their number is bounded.
    expiries: Mutex<BTreeMap<u64, Instant>>,
    permit: MovePermit,
}

/// A permit that a move keeps for as long as its site may be closed to requests. The reference count shows whether any
/// move has a permit.
pub(super) type MovePermit = Arc<()>;

impl SiteHolds {
    /// Acquires or renews the hold `id` if `is_held`, and otherwise releases it. Returns whether all moves with a
    /// permit have ended.
    pub(crate) fn set(&self, id: u64, is_held: bool) -> bool {
        let now = Instant::now();
        let mut expiries = self.expiries.lock();
        expiries.retain(|other, expiry| *other != id && now < *expiry);
        expiries.extend(is_held.then_some((id, now + SITE_HOLD_LIFE)));
        Arc::strong_count(&self.permit) == 1
    }

    pub(crate) fn is_held(&self) -> bool {
        self.expiries.lock().values().any(|expiry| Instant::now() < *expiry)
    }

    /// Returns a permit to close a site, unless a hold exists. A move inherited from an earlier leader ignores holds,
    /// because its site may be closed already.
    pub(super) fn permit(&self, is_inherited: bool) -> Option<MovePermit> {
        // Clone the permit before the check, so that a hold that is acquired during the check waits for this move.
        let permit = self.permit.clone();
        (is_inherited || !self.is_held()).then_some(permit)
    }
}

/// A hold that pauses site moves until it is dropped. A failover can lose the hold, so validate reads with `check`.
pub struct SiteHold {
    registry: RegistryHandle,
    placement: u64,
    _renewal: DropGuard,
}

impl SiteHold {
    /// The number of completed moves when the hold began.
    pub const fn placement(&self) -> u64 {
        self.placement
    }

    /// Checks that no site has moved since the hold began, so that the reads made under it are valid.
    ///
    /// # Errors
    /// [`Refusal::Busy`]: a site has moved, or is moving, despite the hold.
    pub async fn check(&self) -> Result<(), Refusal> {
        if self.registry.proven_placement().await? == Some(self.placement) { Ok(()) } else { Err(site_is_moving()) }
    }
}

fn site_is_moving() -> Refusal {
    let what = "a site is moving to another cell (Raft group), and could be missing from the result".to_owned();
    Refusal::Busy { what, retry_after_ms: RETRY_SLOW_MOVE_MS }
}

impl RegistryHandle {
    /// Runs a short read of all cells, and repeats it under a hold if a site move has invalidated it. A result for
    /// which `is_partial` is true is returned without validation: some cell is missing from it, and a move that waits
    /// for that cell would keep the hold from being acquired.
    pub async fn read_all_cells<T, E: From<Refusal>, F: Future<Output = Result<T, E>>>(
        &self,
        read: impl Fn() -> F,
        is_partial: impl Fn(&T) -> bool,
    ) -> Result<T, E> {
        let before = self.placement()?;
        let hold = match read().await {
            Ok(result) if is_partial(&result) => return Ok(result),
            Ok(result) => {
                if before.is_some() && self.proven_placement().await? == before {
                    return Ok(result);
                }
                drop(result);
                self.hold_sites().await?
            }
            Err(error) if before.is_some() && self.placement()? == before => return Err(error),
            Err(error) => self.hold_sites().await.map_err(|_| error)?,
        };
        let result = read().await?;
        hold.check().await?;
        Ok(result)
    }

    /// Pauses new site moves, and waits for the moves in progress to end. On return, the local registry has every
    /// site's current cell.
    ///
    /// # Errors
    /// [`Refusal::Busy`]: a site is still moving after [`MOVE_STALL_TIMEOUT`].
    #[boxed_future]
    pub async fn hold_sites(&self) -> Result<SiteHold, Refusal> {
        let id = u64::from_be_bytes(leading_bytes(&random_bytes(&*self.node.options.random)));
        let released = self.node.stop.child_token();
        self.node.tasks.spawn(self.clone().renew_hold(id, released.clone()));
        let renewal = released.drop_guard();
        let deadline = Instant::now() + MOVE_STALL_TIMEOUT;
        loop {
            let is_late = Instant::now() >= deadline;
            let has_no_moves = self.set_hold(id, true).await?;
            if (has_no_moves || is_late)
                && let Some(placement) = self.proven_placement().await?
                && self.placement()? == Some(placement)
            {
                return Ok(SiteHold { registry: self.clone(), placement, _renewal: renewal });
            }
            if is_late || !self.node.first_cell().pause(REGISTRY_POLL_INTERVAL).await {
                return Err(site_is_moving());
            }
        }
    }

    async fn set_hold(&self, id: u64, is_held: bool) -> Result<bool, Refusal> {
        if self.node.role_in(FIRST_CELL).is_active() {
            return Ok(self.node.moves.holds.set(id, is_held));
        }
        self.node.ask_leader(FIRST_CELL, member_request::HoldSites { id, is_held }).await
    }

    /// Renews a hold until `released` is cancelled, and then releases it. If a renewal or the release fails, the hold
    /// expires.
    async fn renew_hold(self, id: u64, released: CancellationToken) {
        let renew = async {
            loop {
                sleep_until(Instant::now() + SITE_HOLD_LIFE / 3).await;
                drop(self.set_hold(id, true).await);
            }
        };
        released.run_until_cancelled(renew).await;
        self.node.moves.holds.set(id, false);
        self.node.stop.run_until_cancelled(self.set_hold(id, false)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn holds_and_moves_wait_for_each_other_and_an_abandoned_hold_expires() {
        let holds = SiteHolds::default();
        let running = holds.permit(false).unwrap();
        assert!(!holds.set(1, true));
        assert!(holds.permit(false).is_none() && holds.permit(true).is_some());
        drop(running);
        assert!(holds.set(2, true));
        holds.set(1, false);
        assert!(holds.permit(false).is_none());
        tokio::time::advance(SITE_HOLD_LIFE).await;
        assert!(holds.permit(false).is_some());
    }
}
