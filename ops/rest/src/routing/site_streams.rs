//! Limits the event streams and exports of site tokens. A site token gets a stream only while the open streams of all
//! callers use less than a fixed fraction of the node's limit, so that stores cannot lock out the back office. A
//! per-site limit also applies, so that one store cannot lock out other stores.

use std::collections::HashMap;
use std::sync::Arc;

use actix_web::http::StatusCode;
use parking_lot::Mutex;
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;

use crate::RestState;
use crate::declaration::{Route, RouteTrait};
use crate::limits::{EVENTS_GONE_AFTER, EXPORTS_MAX, SITE_EXPORTS_MAX, SITE_OBSERVERS_MAX, SITE_TOKENS_SHARE};
use crate::request::problem::HttpProblem;

/// The caller or callers whose open streams count against the same limit.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum StreamHolder {
    /// All callers that are limited to this one site.
    Site(SiteId),
    /// A caller that is limited to a group of sites. Its streams are counted separately per cell, because a stream of
    /// all cells opens one stream in each cell.
    Caller(Box<str>, Option<CellId>),
}

/// A holder, and the name of a kind of stream (event streams or exports).
type StreamKey = (StreamHolder, &'static str);

/// Counts the open streams of each `StreamHolder` on this node. Only holders with an open stream have an entry.
#[derive(Clone, Default)]
pub(crate) struct SiteStreams(Arc<Mutex<HashMap<StreamKey, usize>>>);

/// A permit that counts as one open stream until it is dropped.
pub(super) struct SiteStreamPermit {
    streams: SiteStreams,
    key: StreamKey,
}

impl SiteStreams {
    /// Takes a permit, or returns `None` if `limit` streams are already open. `limit` must be at least 1.
    fn try_acquire(&self, key: StreamKey, limit: usize) -> Option<SiteStreamPermit> {
        let mut counts = self.0.lock();
        let open = counts.entry(key.clone()).or_default();
        if *open >= limit {
            return None;
        }
        *open += 1;
        Some(SiteStreamPermit { streams: self.clone(), key })
    }
}

impl Drop for SiteStreamPermit {
    fn drop(&mut self) {
        let mut counts = self.streams.0.lock();
        match counts.get_mut(&self.key) {
            Some(open) if *open > 1 => *open -= 1,
            _ => _ = counts.remove(&self.key),
        }
    }
}

/// Takes a stream permit for a site token's request. Returns `None` if the route is not a stream.
///
/// # Errors
/// 429: the open streams of all callers together fill the site tokens' share, or this holder has reached its limit.
pub(super) fn admit_stream(
    rest: &RestState,
    route: &Route,
    holder: StreamHolder,
) -> Result<Option<SiteStreamPermit>, HttpProblem> {
    let (places, all, site_max, what) = if route.has(RouteTrait::EventStream) {
        (&rest.observers, rest.observers_max, SITE_OBSERVERS_MAX, "event streams")
    } else if route.has(RouteTrait::Export) {
        (&rest.exports, EXPORTS_MAX, SITE_EXPORTS_MAX, "exports")
    } else {
        return Ok(None);
    };

    let share = all / SITE_TOKENS_SHARE;
    if all.saturating_sub(places.available_permits()) >= share {
        let detail =
            format!("{share} {what} are open, which is the limit for tokens restricted to a site; try again later");
        return Err(busy(detail, share));
    }

    // Cap one site at half of the site tokens' share, so that it cannot fill the share if `observers_max` is configured
    // low.
    let limit = site_max.min(share.div_ceil(2));
    let permit = rest.site_streams.try_acquire((holder.clone(), what), limit);
    let detail = || match holder {
        StreamHolder::Site(site) => format!("site {site} has {limit} open {what}, which is the limit for one site"),
        StreamHolder::Caller(name, _) => {
            format!("{name} has {limit} open {what}, which is the limit for a group of sites")
        }
    };
    permit.map(Some).ok_or_else(|| busy(format!("{}; close one, or retry later", detail()), limit))
}

fn busy(detail: String, limit: usize) -> HttpProblem {
    HttpProblem::new(StatusCode::TOO_MANY_REQUESTS, "busy", detail)
        .with_limit(limit as u64)
        .retry_after(EVENTS_GONE_AFTER)
}
