//! Tells each gateway of a site where to get its contents. Does no I/O, and takes the time as an argument.
//!
//! **Invariant:** at most one gateway of a site is told to fetch from the node, and only if no usable neighbour has
//! more bytes of that content. So each content crosses the site's line (its WAN link) once, and the fetcher's
//! congestion window limits the whole site's download rate.
//!
//! Sharing one congestion window between several fetchers would need receipts and timeouts on the node. The cost of a
//! single fetcher is that a handover idles the line for up to two seconds. The node does not track what the caches
//! hold, so its memory does not grow with them: gateways first ask their neighbours with `HEAD`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use twin_core::content::ContentId;
use twin_core::ids::GatewayName;
use twin_transports::frames::content::{ContentSource, GatewayWants, Want, WantState};
use twin_transports::limits::CONTENT_GATEWAYS_MAX;

use crate::limits::{GONE_AFTER, SILENT_AFTER, TURN};

/// The gateways of a site, and which of them may currently fetch over the site's line.
#[derive(Debug, Default)]
pub(crate) struct Arbiter {
    gateways: BTreeMap<GatewayName, KnownGateway>,
    turn: Option<Turn>,
}

#[derive(Debug)]
struct KnownGateway {
    report: GatewayWants,
    heard_at: Duration,
    /// When the gateway began to wait for its turn to fetch over the site's line.
    waiting_since: Option<Duration>,
}

#[derive(Debug)]
struct Turn {
    gateway: GatewayName,
    content: ContentId,
    since: Duration,
}

impl KnownGateway {
    fn is_live(&self, now: Duration) -> bool {
        now.saturating_sub(self.heard_at) < SILENT_AFTER
    }
}

impl Arbiter {
    /// Handles a gateway's report, and returns a source for each wanted content that is ready to be fetched.
    pub(crate) fn decide(
        &mut self,
        name: &GatewayName,
        report: GatewayWants,
        is_paused: bool,
        now: Duration,
    ) -> Vec<(ContentId, ContentSource)> {
        self.forget_silent(now);
        if self.gateways.len() >= CONTENT_GATEWAYS_MAX && !self.gateways.contains_key(name) {
            // Evict an idle gateway. The only effect is that the evicted gateway cannot be a source for its neighbours
            // until its next poll.
            let idle = self.gateways.iter().find(|(_, known)| known.report.wants.is_empty());
            let Some(idle) = idle.map(|(idle, _)| idle.clone()) else {
                return ready(&report).map(|want| (want.content, ContentSource::Wait)).collect();
            };
            self.gateways.remove(&idle);
        }
        let waited = self.gateways.remove(name).and_then(|known| known.waiting_since);
        let held_since = self.turn.take_if(|turn| turn.gateway == *name).map(|turn| turn.since);

        let needed = self.needs_line_for(name, &report, now).map(|want| (want.content, want.is_prefetch));
        let granted = needed.filter(|(_, is_prefetch)| {
            let may_stay = held_since.is_some_and(|since| now.saturating_sub(since) < TURN);
            // Until its turn expires, the fetching gateway ranks ahead of all waiting gateways of the same urgency.
            let rank = (*is_prefetch, if may_stay { None } else { Some(waited.unwrap_or(now)) });
            !is_paused && self.turn.is_none() && self.best_waiting(now).is_none_or(|other| rank <= other)
        });
        let source = |want: &Want| match granted {
            Some((content, _)) if content == want.content => ContentSource::Node,
            _ => self.neighbour_for(name, &report, want, now).unwrap_or(ContentSource::Wait),
        };
        let sources = ready(&report).map(|want| (want.content, source(want))).collect();

        if let Some((content, _)) = granted {
            self.turn = Some(Turn { gateway: name.clone(), content, since: held_since.unwrap_or(now) });
        }
        let waiting_since = (needed.is_some() && granted.is_none()).then(|| waited.unwrap_or(now));
        self.gateways.insert(name.clone(), KnownGateway { report, heard_at: now, waiting_since });
        sources
    }

    /// Forgets the gateways that have been silent for `GONE_AFTER`, and ends the current turn if its gateway has been
    /// silent for `SILENT_AFTER`.
    pub(crate) fn forget_silent(&mut self, now: Duration) {
        self.gateways.retain(|_, known| now.saturating_sub(known.heard_at) < GONE_AFTER);
        let gateways = &self.gateways;
        self.turn.take_if(|turn| !gateways.get(&turn.gateway).is_some_and(|known| known.is_live(now)));
    }

    /// The latest report of each gateway.
    pub(crate) fn reports(&self) -> impl Iterator<Item = (&GatewayName, &GatewayWants)> {
        self.gateways.iter().map(|(name, known)| (name, &known.report))
    }

    /// The names and addresses of the site's other gateways that serve contents to their neighbours.
    pub(crate) fn neighbours_of(&self, name: &GatewayName) -> Vec<(GatewayName, SocketAddr)> {
        let others = self.reports().filter(|(other, _)| *other != name);
        others.filter_map(|(other, report)| Some((other.clone(), report.address?))).collect()
    }

    /// Whether this gateway is fetching this content over the site's line.
    pub(crate) fn is_fetching(&self, name: &GatewayName, content: ContentId) -> bool {
        self.turn.as_ref().is_some_and(|turn| turn.gateway == *name && turn.content == content)
    }

    /// The rank of the waiting gateway that is next in line. Contents that twins name rank ahead of prefetches; within
    /// each kind, the gateway that has waited longest ranks first.
    fn best_waiting(&self, now: Duration) -> Option<(bool, Option<Duration>)> {
        let waiting = self.gateways.iter().filter(|(_, known)| known.waiting_since.is_some() && known.is_live(now));
        let rank = |(name, known): (&GatewayName, &KnownGateway)| {
            Some((self.needs_line_for(name, &known.report, now)?.is_prefetch, known.waiting_since))
        };
        waiting.filter_map(rank).min()
    }

    /// A gateway's most urgent wanted content that no neighbour can serve.
    fn needs_line_for<'a>(&self, name: &GatewayName, report: &'a GatewayWants, now: Duration) -> Option<&'a Want> {
        ready(report).find(|want| self.neighbour_for(name, report, want, now).is_none())
    }

    /// Picks a usable neighbour as the source of a content. Prefers the neighbour that is fetching the content.
    /// Otherwise picks the neighbour with the most bytes of it, provided that it has more than this gateway.
    fn neighbour_for(
        &self,
        name: &GatewayName,
        report: &GatewayWants,
        want: &Want,
        now: Duration,
    ) -> Option<ContentSource> {
        let usable = self.gateways.iter().filter(|(other, known)| {
            *other != name && known.is_live(now) && known.report.address.is_some() && !report.avoid.contains(other)
        });
        let offers = usable.filter_map(|(other, known)| {
            let theirs = known.report.wants.iter().find(|theirs| theirs.content == want.content)?;
            Some((self.is_fetching(other, want.content), theirs.have_bytes, other))
        });
        let (_, have_bytes, other) =
            offers.filter(|(is_fetching, have_bytes, _)| *is_fetching || *have_bytes > want.have_bytes).max()?;
        let source = if have_bytes > want.have_bytes { ContentSource::Copy } else { ContentSource::Follow };
        Some(source(other.clone()))
    }
}

fn ready(report: &GatewayWants) -> impl Iterator<Item = &Want> {
    report.wants.iter().filter(|want| want.state == WantState::Ready)
}
