//! Cold reads: twins as they are committed, read from their rows, many at a time.

use bytes::Bytes;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_core::rows::TwinRows;
use twin_core::twin::Twin;
use twin_storage::GroupReader;
use twin_storage::families::RowType;
use twin_storage::families::{Family, home, twin_alarms, twin_desired, twin_head, twin_hot, twin_marks};

use crate::refusals::unreadable;
use crate::run_blocking;

type RowKeyFn = fn(&TwinId) -> Bytes;

/// A row of each is what a twin consists of.
const KEYS: [(Family, RowKeyFn); 7] = [
    (Family::Home, home::key),
    (Family::TwinHot, twin_hot::key),
    (Family::TwinHead, twin_head::key),
    (Family::TwinDesired, twin_desired::key),
    (Family::TwinMarks, twin_marks::key),
    (Family::TwinAlarms, twin_alarms::key),
    (RowType::AGENDA.family, |twin| RowType::AGENDA.twin_key(twin)),
];

/// Reads twins' committed rows, all of one snapshot. Blocks.
pub(crate) fn load_many(reader: &GroupReader, twins: &[TwinId]) -> Result<Vec<Result<Twin, Refusal>>, Refusal> {
    let mut order: Vec<usize> = (0..twins.len()).collect();
    order.sort_unstable_by_key(|at| &twins[*at]);
    let keys: Vec<_> =
        KEYS.iter().flat_map(|(family, key)| order.iter().map(|at| (*family, key(&twins[*at])))).collect();
    let mut rows = reader.get_many(&keys).map_err(|error| unreadable("twins", error))?;
    let mut places = vec![0; twins.len()];
    for (place, at) in order.into_iter().enumerate() {
        places[at] = place;
    }
    let load = |(twin, place): (&TwinId, usize)| {
        let [home, hot, head, desired, marks, alarms, hook_row] =
            std::array::from_fn(|family| rows[family * twins.len() + place].take());
        Twin::load(twin.clone(), TwinRows { home, hot, head, desired, marks, alarms })
            .map(|twin| twin.with_hook_row(hook_row))
            .map_err(|error| unreadable(twin, error))
    };
    Ok(twins.iter().zip(places).map(load).collect())
}

/// Loads a single twin.
pub(crate) async fn load(reader: &GroupReader, twin: &TwinId) -> Result<Twin, Refusal> {
    let (reader, twins) = (reader.clone(), [twin.clone()]);
    // A cold read may wait for the disk: not on a thread that runs tasks.
    let mut read = run_blocking(move || load_many(&reader, &twins)).await?;
    read.pop().unwrap_or_else(|| Err(owner_changed()))
}
