//! Ages a new node's files to their long-term state, so that the soak measures a steady state.
//!
//! Seeded twins are packed as densely as possible in the state file. Changes fragment them, and each checkpoint needs
//! additional space for the pages that it replaces. The file, which grows by doubling, therefore reaches its final size
//! only after most twins have been changed. The page cache reaches its final size only after most twins have been read.
//! Each change also lengthens its twin's history, up to the history's limit.

use anyhow::{Context as _, ensure};
use http::Method;
use twin_core::limits::HISTORY_ENTRIES_MAX;

use crate::ndjson::batch;
use crate::rest::NodeRestClient;
use crate::seeded::seeded_id;

/// Number of times that each twin is changed: enough to fill its history, plus two.
const ROUNDS: usize = HISTORY_ENTRIES_MAX + 2;
/// Number of items per batch.
const ITEMS: u64 = 5_000;

/// Changes each seeded twin [`ROUNDS`] times, and then reads all twins.
pub(super) async fn age(rest: NodeRestClient, http: std::net::SocketAddr, registered: u64) -> anyhow::Result<()> {
    for round in 0..ROUNDS {
        for begin in (0..registered).step_by(ITEMS as usize) {
            let twins = begin..registered.min(begin + ITEMS);
            // Match the sizes of the soak's later updates: most set a three-digit `price`, and some also set `page`.
            let page = if round % 4 == 0 { format!(",\"page\":{}", round / 4 % 4) } else { String::new() };
            let desired = format!("{{\"price\":{}{page}}}", 500 + round);
            let line = |twin| format!("{{\"id\":\"{}\",\"desired\":{desired}}}", seeded_id(twin));
            let wanted = twins.end - twins.start;
            let done = batch(http, rest.token(), "/api/v1/twins:batchUpdate", twins.map(line)).await;
            let done = done.context("changing all twins")?;
            ensure!(done == wanted, "of {wanted} twins {done} were changed");
        }
    }
    let read = tokio::task::spawn_blocking(move || rest.patient().send(Method::GET, "/api/v1/exports", None, None));
    let status = read.await?.context("reading all twins")?;
    ensure!(status == 200, "reading all twins: {status}");
    Ok(())
}
