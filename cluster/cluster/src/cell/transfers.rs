//! Lets a backup pause transfers between sites, so that the backup finds each device and message in exactly one place.
//!
//! A **transfer** is the move or replacement of a device, or the delivery of a message to another site. It takes
//! several commits, often in two cells. The leader that drives a transfer holds a permit from the transfer's first read
//! to its last commit.
//!
//! Transfers pause only while the backup takes its snapshots: a pause for the whole download would stop messages for
//! minutes.

use std::sync::Arc;

use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use super::handle::CellHandle;

/// The locks by which a backup pauses a cell's transfers and claims.
#[derive(Default)]
pub(crate) struct TransferLocks {
    transfers: Arc<RwLock<()>>,
    /// Read-locked while the first cell grants claims. A separate lock, because the transfers that a backup waits for
    /// may need claims.
    pub(super) claims: Arc<RwLock<()>>,
}

/// A permit for a transfer in progress. A backup waits until the permit is dropped.
#[derive(Debug)]
pub struct TransferPermit {
    _guard: OwnedRwLockReadGuard<()>,
}

/// Guard that blocks new transfers or claims until it is dropped.
#[derive(Debug)]
pub struct TransferHold {
    _guard: OwnedRwLockWriteGuard<()>,
}

impl CellHandle {
    /// Waits until a transfer may begin. A transfer must not take a second permit.
    pub async fn begin_transfer(&self) -> TransferPermit {
        TransferPermit { _guard: self.transfer_locks.transfers.clone().read_owned().await }
    }

    /// Waits for the transfers that this replica drives to finish, and blocks new transfers until the guard is dropped.
    pub async fn hold_transfers(&self) -> TransferHold {
        TransferHold { _guard: self.transfer_locks.transfers.clone().write_owned().await }
    }

    /// Blocks new claims on twin ids until the guard is dropped, so that no id passes between cells. Call this on the
    /// first cell's leader, after pausing the transfers of all cells.
    pub async fn hold_claims(&self) -> TransferHold {
        TransferHold { _guard: self.transfer_locks.claims.clone().write_owned().await }
    }
}
