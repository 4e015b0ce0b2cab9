//! Admits contents into the cache: first the contents found on disk at startup, and then the wanted contents, one at a
//! time.
//!
//! Contents are evicted only to admit a new content, never at startup: until the application has passed its twins'
//! `desired` to the cache, the cache does not know which contents they reference.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use tokio::time::{Instant, sleep_until, timeout};
use twin_core::content::{CONTENT_BYTES_MAX, ContentId, ContentIndex, chunk_count};
use twin_transports::frames::content::{DeliveryRequest, IndexPage};

use crate::error::ContentError;
use crate::limits::{ADMISSION_PAUSE, TICK};
use crate::shared::CacheShared;
use crate::state::{CacheState, Urgency, Wanted};
use crate::stored::{StoredContent, charge, remove};

/// Name of the file that lists the contents, least recently used first, as of a recent admission. Unlisted contents
/// count as more recently used. File timestamps cannot give this order, because a box may have no clock.
const ORDER_FILE: &str = "order";

const HASH_BYTES: usize = size_of::<ContentId>();

/// Loads the cache's state from its directory. Does blocking I/O.
pub(crate) fn load(dir: &Path) -> io::Result<CacheState> {
    std::fs::create_dir_all(dir)?;

    let mut ids = BTreeSet::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let Some(id) = path.file_stem().and_then(|stem| stem.to_str()?.parse::<ContentId>().ok()) else { continue };
        if path.extension().is_some_and(|extension| extension == "new") {
            drop(std::fs::remove_file(path));
        }
        ids.insert(id);
    }

    let order = std::fs::read_to_string(dir.join(ORDER_FILE)).unwrap_or_default();
    let mut ordered: Vec<ContentId> =
        order.lines().filter_map(|line| line.parse::<ContentId>().ok()).filter(|id| ids.remove(id)).collect();
    ordered.extend(ids);

    let mut state = CacheState::default();
    for id in ordered {
        match StoredContent::load(dir, id) {
            Ok(stored) => state.insert(stored),
            Err(error) => {
                tracing::warn!(content = %id, %error, "removing an unreadable file from the content cache");
                remove(dir, id);
            }
        }
    }

    Ok(state)
}

/// Admits wanted contents one at a time while the gateway is connected. Never returns.
pub(crate) async fn run(shared: Arc<CacheShared>) {
    loop {
        let next = shared.state.lock().next_admission(Instant::now());
        let Some(wanted) = next.filter(|_| shared.gateway.session().is_some()) else {
            drop(timeout(TICK, shared.admission_wake.notified()).await);
            continue;
        };
        match admit(&shared, &wanted).await {
            Ok(()) => {
                shared.admission_ended.notify_waiters();
                shared.transfers_wake.notify_one();
            }
            Err(error) => {
                tracing::debug!(content = %wanted.claim.content, %error, "failed to add a file to the content cache");
                shared.state.lock().fail(wanted.claim.content, error, Instant::now());
                shared.admission_ended.notify_waiters();
                sleep_until(Instant::now() + ADMISSION_PAUSE).await;
            }
        }
    }
}

async fn admit(shared: &Arc<CacheShared>, wanted: &Wanted) -> Result<(), ContentError> {
    if let Some((ContentError::NoRoom { needed_bytes, .. }, _)) = &wanted.failure {
        // The size is known from the previous attempt, so make room first: a retry that fails again then causes no
        // uplink traffic.
        make_room(shared, *needed_bytes, wanted.urgency).await?;
    }

    let ask = |chunk: usize| shared.ask_for::<IndexPage>(DeliveryRequest::Index(wanted.claim.clone(), chunk as u32));
    let IndexPage { size_bytes, hashes, signature } = ask(0).await?;
    if size_bytes > CONTENT_BYTES_MAX {
        return Err(ContentError::Damaged);
    }
    make_room(shared, charge(size_bytes), wanted.urgency).await?;

    let mut hashes = hashes.to_vec();
    while hashes.len() < chunk_count(size_bytes) as usize * HASH_BYTES {
        let page = ask(hashes.len() / HASH_BYTES).await?;
        if page.hashes.is_empty() {
            break;
        }
        hashes.extend_from_slice(&page.hashes);
    }
    let index = ContentIndex::new(size_bytes, hashes.into()).map_err(|_| ContentError::Damaged)?;

    let id = wanted.claim.content;
    blocking(shared, move |shared| {
        let stored = StoredContent::create(&shared.options.dir, id, index, signature)?;
        shared.state.lock().insert(stored);

        let order = shared.state.lock().order_to_save();
        if let Some(order) = order {
            let lines: Vec<String> = order.iter().map(ToString::to_string).collect();
            // Errors are ignored: losing the order file only changes which contents are evicted first.
            drop(std::fs::write(shared.options.dir.join(ORDER_FILE), lines.join("\n")));
        }
        Ok(())
    })
    .await
}

async fn make_room(shared: &Arc<CacheShared>, needed_bytes: u64, urgency: Urgency) -> Result<(), ContentError> {
    blocking(shared, move |shared| {
        let options = &shared.options;
        let disk = rustix::fs::statvfs(&options.dir).map_err(io::Error::from)?;
        let disk_bytes = i128::from(disk.f_bavail) * i128::from(disk.f_frsize) - i128::from(options.reserve_bytes);
        let evicted = shared.state.lock().make_room(needed_bytes, urgency, options.cache_bytes_max, disk_bytes)?;
        for id in evicted {
            remove(&options.dir, id);
        }
        Ok(())
    })
    .await
}

async fn blocking(
    shared: &Arc<CacheShared>,
    work: impl FnOnce(&CacheShared) -> Result<(), ContentError> + Send + 'static,
) -> Result<(), ContentError> {
    let shared = Arc::clone(shared);
    tokio::task::spawn_blocking(move || work(&shared)).await.map_err(|error| ContentError::Disk(error.to_string()))?
}
