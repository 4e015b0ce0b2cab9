//! Confirms idle devices' repeated attaches from the twins' stored rows, so that a new leader need not load all twins.

use twin_core::refusal::Refusal;
use twin_core::twin::{ConfirmedAttach, RepeatedAttach};
use twin_storage::families::{Family, twin_desired, twin_head, twin_hot};

use crate::cell::CellHandle;
use crate::refusals::unreadable;
use crate::run_blocking;

/// Confirms repeated attaches from the twins' stored rows. Returns a result for each attach, in order; `None` if the
/// attach cannot be confirmed from the rows. All attaches must belong to the same site.
///
/// **Invariant:** a twin without a grain has no change in flight, so its rows are current. Later changes reach the
/// session as events.
pub(super) async fn confirm(
    cell: &CellHandle,
    attaches: Vec<RepeatedAttach>,
) -> Result<Vec<Option<ConfirmedAttach>>, Refusal> {
    let lead = cell.store.lead()?;

    let mut confirmed = vec![None; attaches.len()];
    let mut cold: Vec<_> = attaches.into_iter().enumerate().collect();
    cold.retain(|(_, attach)| !cell.store.grains().has(&attach.twin) && matches!(cell.box_of(&attach.twin), Ok(None)));
    let Some(site) = cold.first().map(|(_, attach)| attach.sender.gateway.site.clone()) else { return Ok(confirmed) };

    let reader = cell.store.reader().clone();
    let read = move || {
        cold.sort_unstable_by(|(_, one), (_, other)| one.twin.cmp(&other.twin));
        let twins = || cold.iter().map(|(_, attach)| &attach.twin);
        let mut keys: Vec<_> = twins().map(|twin| (Family::TwinHot, twin_hot::key(twin))).collect();
        keys.extend(twins().map(|twin| (Family::TwinHead, twin_head::key(twin))));
        keys.extend(twins().map(|twin| (Family::TwinDesired, twin_desired::key(twin))));

        let rows = reader.get_many(&keys).map_err(|error| unreadable("twins", error))?;
        for (at, (index, attach)) in cold.iter().enumerate() {
            if let [Some(hot), Some(head), Some(desired)] = [0, 1, 2].map(|family| &rows[family * cold.len() + at]) {
                confirmed[*index] = attach.confirm(hot, head, desired);
            }
        }
        Ok(confirmed)
    };

    let turn = cell.confirming_attaches.lock().await;
    let confirmed = run_blocking(read).await?;
    drop(turn);

    cell.store.serves(&site)?;
    cell.directory.open_site(&site)?;
    lead.proven().await?;
    Ok(confirmed)
}
