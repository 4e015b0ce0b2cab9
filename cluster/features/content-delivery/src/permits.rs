//! Decides which contents a site may read.
//!
//! **Invariant:** a gateway learns nothing of a content, not even whether it exists, unless the `desired` of one of its
//! site's twins named it within the last two minutes, or a change prefetches it there.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use twin_cluster::feature::FeatureContext;
use twin_cluster::rows::unreadable;
use twin_consensus::refusals::owner_changed;
use twin_content::ContentInfo;
use twin_core::content::{ContentId, names_in_bytes, names_in_value};
use twin_core::ids::SiteId;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::view::StoredTwin;
use twin_storage::families::{Family, site_twin};
use twin_transports::frames::content::ContentClaim;

use crate::feature::{ContentDelivery, SiteDelivery};
use crate::limits::{PERMIT_FOR, PERMITS_MAX, SCAN_CONTENTS_MAX, SCAN_PAGE_TWINS, SCAN_PAUSE};

/// The contents that a site was recently permitted to read, each with the time of the check.
#[derive(Default)]
pub(crate) struct Permits(HashMap<ContentId, Duration>);

impl Permits {
    fn holds(&self, content: ContentId, now: Duration) -> bool {
        self.0.get(&content).is_some_and(|checked_at| now.saturating_sub(*checked_at) < PERMIT_FOR)
    }

    fn grant(&mut self, content: ContentId, now: Duration) {
        let oldest = self.0.iter().min_by_key(|(_, checked_at)| **checked_at).map(|(oldest, _)| *oldest);
        if let Some(oldest) = oldest.filter(|_| self.0.len() >= PERMITS_MAX) {
            self.0.remove(&oldest);
        }
        self.0.insert(content, now);
    }

    /// Returns `info` only if the site has a permit for the content, so that merely requesting a content reveals
    /// nothing about it.
    pub(crate) fn visible(&self, info: Option<ContentInfo>) -> Option<ContentInfo> {
        info.filter(|info| self.0.contains_key(&info.id))
    }
}

/// The result of the latest scan of a site's twins.
#[derive(Default)]
pub(crate) struct SiteScan {
    named: HashSet<ContentId>,
    next_at: Duration,
}

impl SiteScan {
    pub(crate) fn expire(&mut self, now: Duration) {
        if now >= self.next_at {
            self.named = HashSet::new();
        }
    }
}

impl ContentDelivery {
    /// Returns true if the site may read the content.
    pub(crate) async fn is_permitted(
        &self,
        id: &SiteId,
        site: &SiteDelivery,
        claim: &ContentClaim,
    ) -> Result<bool, Refusal> {
        let content = claim.content;
        if site.table.lock().permits.holds(content, self.now()) {
            return Ok(true);
        }
        self.cell.confirm_committed().await?;
        self.cell.check_site(id)?;
        let is_prefetched = site.table.lock().prefetches.permits(content);
        let is_permitted = is_prefetched || self.is_named(id, site, claim).await?;
        if is_permitted {
            site.table.lock().permits.grant(content, self.now());
        }
        Ok(is_permitted)
    }

    async fn is_named(&self, id: &SiteId, site: &SiteDelivery, claim: &ContentClaim) -> Result<bool, Refusal> {
        let cell = self.cell.clone();
        let id = id.clone();
        let content = claim.content;

        let check = if let Some(twin) = &claim.twin {
            let key = Bytes::copy_from_slice(twin.as_str().as_bytes());
            tokio::task::spawn_blocking(move || named_by(&cell, &id, &[key]).map(|named| named.contains(&content)))
        } else {
            let mut scan = Arc::clone(&site.scan).lock_owned().await;
            tokio::task::spawn_blocking(move || {
                let began = cell.clock().monotonic();
                if began >= scan.next_at {
                    scan.named = named_by_site(&cell, &id)?;
                    let ended = cell.clock().monotonic();
                    scan.next_at = ended + (ended.saturating_sub(began) * 10).clamp(SCAN_PAUSE, PERMIT_FOR);
                } else if !scan.named.contains(&content) {
                    // Ask for a retry instead of denying: a twin may have named the content since the cached scan, and
                    // a device treats a denial as final.
                    let retry_after_ms = scan.next_at.saturating_sub(began).as_millis() as u64;
                    return Err(Refusal::Busy {
                        what: "the site has requested too many content files that its twins are not known to reference"
                            .to_owned(),
                        retry_after_ms,
                    });
                }
                Ok(scan.named.contains(&content))
            })
        };

        check.await.unwrap_or_else(|_| Err(owner_changed()))
    }
}

/// Scans a site's twins for the contents that their `desired` names. Does blocking I/O.
fn named_by_site(cell: &FeatureContext, site: &SiteId) -> Result<HashSet<ContentId>, Refusal> {
    let prefix = site_twin::prefix(site);
    let mut named = HashSet::new();
    let mut after = None::<Bytes>;
    loop {
        let page = cell.reader().scan(Family::SiteTwin, &prefix, after.as_deref(), SCAN_PAGE_TWINS);
        let page = page.map_err(|error| unreadable("twins", error))?;
        let keys: Vec<Bytes> = page.rows.iter().map(|(key, _)| key.slice(prefix.len()..)).collect();
        named.extend(named_by(cell, site, &keys)?);
        after = page.rows.last().map(|(key, _)| key.clone());
        if !page.more || after.is_none() || named.len() >= SCAN_CONTENTS_MAX {
            return Ok(named);
        }
    }
}

/// Returns the contents named in the `desired` of the twins in `keys`. Twins of other sites are ignored. Does blocking
/// I/O.
fn named_by(cell: &FeatureContext, site: &SiteId, keys: &[Bytes]) -> Result<HashSet<ContentId>, Refusal> {
    let twins = cell.reader().join_keys(&[Family::TwinHead, Family::TwinDesired], keys);
    let mut named = HashSet::new();
    for rows in &twins.map_err(|error| unreadable("twins", error))? {
        let twin = StoredTwin { head: rows.value(0), hot: None, desired: rows.value(1) };
        // Most twins name no content, and need not be decoded.
        let may_name = twin.desired.is_some_and(|row| names_in_bytes(row).next().is_some());
        if may_name && twin.head.is_some() && twin.site().is_ok_and(|own| own == site.as_str()) {
            // Skip a corrupt twin, so that the site's other devices still get their contents.
            let desired = twin.value(SectionKind::Desired, &Path::root()).ok().flatten();
            named.extend(desired.iter().flat_map(names_in_value));
        }
    }
    Ok(named)
}
