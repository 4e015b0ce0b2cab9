//! Sites and their gateways, as operators see and change them.

use twin_consensus::refusals::owner_changed;
use twin_core::ids::{GatewayId, GatewayName, MQTT_GATEWAY, SiteId};
use twin_core::numbers::{CellId, WallTime};
use twin_core::refusal::Refusal;
use twin_core::used_keys::KeyedChange;
use twin_transports::link::LinkRoute;

use crate::cell::CellHandle;
use crate::cell::gateways::{CredentialKind, GatewayRow, GatewaySession, GatewayStatus};
use crate::cell::session_backend::UplinkView;
use crate::limits::PAGE_GATEWAYS_MAX;
use crate::node::routing::NodeRole;
use crate::registry::directory::moves::MoveStep;
use crate::registry::directory::{ConflictPolicy, EnrolmentPolicy, SiteChange, SiteChangeOutcome, SiteRow};
use crate::run_blocking;

/// A site, as operators see it.
#[derive(Clone, Debug, PartialEq)]
pub struct SiteView {
    /// The site's id.
    pub id: SiteId,
    /// The display title; if empty, the id is shown.
    pub title: String,
    /// The rule for which devices may have a twin in the site.
    pub enrolment: EnrolmentPolicy,
    /// The cell that stores the site's twins.
    pub cell: CellId,
    /// The site's placement; `None` if the cluster has only one cell.
    pub place: Option<PlacementView>,
    /// The site's epoch, which increases with each move.
    pub epoch: u64,
    /// The site's incarnation, which is higher than that of every deleted site with the same id.
    pub incarnation: u64,
    /// What to do when two gateways connect with the same credentials.
    pub conflict: ConflictPolicy,
    /// Whether offline gateways, offline devices and box faults raise alarms even without a rule.
    pub has_system_alarms: bool,
    /// Whether a recovery has lost the site's twins and gateways, and no alarm has reported that yet.
    pub is_emptied: bool,
    /// Whether the site and its contents are being deleted.
    pub deleting: bool,
    /// How the site's gateways connect to the nodes.
    pub uplink: UplinkView,
    /// The site's gateways, ordered by name.
    pub gateways: Vec<GatewayView>,
}

/// A site's placement: its cell, the node that serves it, and any move under way.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementView {
    /// Name of the site's cell.
    pub cell: String,
    /// The node that leads the site's cell, if there is a leader.
    pub node: Option<String>,
    /// When the site moved to the cell; `None` if it was created there.
    pub since: Option<WallTime>,
    /// While a move is in progress, the name of the cell in which the site will end up: the target, or the source if
    /// the move is being cancelled.
    pub moving: Option<String>,
    /// The reason why the site is in its cell, or why its latest move was cancelled.
    pub reason: Option<String>,
    /// Who chose the site's cell.
    pub by: crate::PlacedBy,
}

/// A page of sites, ordered by id.
#[derive(Clone, Debug, PartialEq)]
pub struct SitePage {
    /// The sites. The page may hold fewer sites than requested if they have many gateways.
    pub sites: Vec<SiteView>,
    /// The cursor of the next page, which begins after this site; `None` on the last page.
    pub next: Option<SiteId>,
}

/// A gateway, as operators see it.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts about a gateway")]
pub struct GatewayView {
    /// The gateway's name.
    pub name: GatewayName,
    /// The display title; if empty, the name is shown.
    pub title: String,
    /// When the gateway was created.
    pub created_at: WallTime,
    /// Whether the gateway has a session now.
    pub connected: bool,
    /// Whether the gateway has ever had a session.
    pub has_connected: bool,
    /// The address that the gateway connects from; `None` if it has no session.
    pub peer: Option<String>,
    /// The route of the gateway's session.
    pub way: Option<LinkRoute>,
    /// Whether the gateway is connected without a proxy. Also `false` in two special cases: the built-in MQTT gateway,
    /// which is the node itself, and a former proxy that was replaced because it stopped answering.
    pub has_own_link: bool,
    /// Whether the gateway has announced a LAN address at which its neighbours can reach it.
    pub is_on_lan: bool,
    /// Whether the gateway has LAN settings, with or without an address.
    pub can_share_uplink: bool,
    /// The gateway's own description of why it cannot currently share an uplink.
    pub lan_problem: Option<String>,
    /// The software that the gateway runs.
    pub agent: Option<String>,
    /// Time at which the gateway's session was opened.
    pub connected_at: Option<WallTime>,
    /// The expiry time of the gateway's previous key; `None` if no previous key is valid.
    pub old_key_until: Option<WallTime>,
    /// When this node last heard from the gateway. Not persisted across restarts of the node.
    pub last_seen: Option<WallTime>,
    /// The status in the gateway's last heartbeat; `None` if this node has received none.
    pub status: Option<GatewayStatus>,
    /// Whether the gateway refuses to report because this cluster's lineage is older than a lineage that the gateway
    /// has already seen.
    pub left_as_stale: bool,
    /// The address of the cell's leader, if the gateway reaches other nodes but keeps failing to reach the leader.
    pub unreachable_address: Option<String>,
    /// The SHA-256 of the certificate's public key, in hexadecimal; `None` if the gateway authenticates with a secret.
    pub certificate_sha256: Option<String>,
    /// When the certificate that the gateway presented for its session expires; `None` if it presented no certificate
    /// with an expiry.
    pub certificate_ends_at: Option<WallTime>,
}

/// A gateway's new credentials. The secret, if any, is shown once and never stored.
#[derive(Clone, PartialEq, Eq)]
pub struct NewGateway {
    /// The site.
    pub site: SiteId,
    /// The gateway's name.
    pub name: GatewayName,
    /// The product key.
    pub product_key: String,
    /// The seed of the gateway's Ed25519 key pair; `None` if the gateway uses a certificate.
    pub secret: Option<[u8; 32]>,
}

/// The sites of one cell. Cheap to clone.
#[derive(Clone)]
pub struct Sites {
    pub(crate) cell: CellHandle,
}

impl CellHandle {
    /// The cell's sites.
    pub fn sites(&self) -> Sites {
        Sites { cell: self.clone() }
    }
}

impl Sites {
    /// Creates or changes a site. Returns whether it was created.
    pub async fn put_site(&self, site: &SiteId, change: impl Into<SiteChange>) -> Result<bool, Refusal> {
        Ok(self.put_site_once(site, change, None).await?.created)
    }

    /// Creates or changes a site, with an optional idempotency key.
    pub async fn put_site_once(
        &self,
        site: &SiteId,
        change: impl Into<SiteChange>,
        once: Option<KeyedChange>,
    ) -> Result<SiteChangeOutcome, Refusal> {
        let change: SiteChange = change.into();
        if let Some(Some(name)) = &change.pinned {
            let gateway = GatewayId { site: site.clone(), name: name.clone() };
            let not_found = || Refusal::GatewayNotFound { site: site.clone(), name: name.clone() };
            let find = || self.cell.gateways.get(&gateway)?.ok_or_else(not_found);
            self.cell.directory.proven(find).await?;
        }

        let tells = change.one_uplink.is_some() || change.pinned.is_some();
        let pinned_before = self.cell.directory.site(site)?.and_then(|row| row.uplink.pinned);
        let is_new_pin = change.pinned.as_ref().is_some_and(|pinned| pinned.is_some() && *pinned != pinned_before);

        let made = self.cell.directory.put_site(site, change, once).await?;

        if is_new_pin && !made.replayed {
            self.cell.uplinks.pinned(site);
        }
        if tells {
            self.cell.gateway_backend().broadcast_uplink(site);
        }
        Ok(made)
    }

    /// Reads a site linearizably.
    pub async fn site(&self, site: &SiteId) -> Result<SiteView, Refusal> {
        self.cell.directory.confirm_committed().await?;
        self.cell.store.confirm_committed().await?;
        self.site_stale(site)
    }

    /// Returns at most `limit` sites after `after`.
    pub async fn sites(&self, after: Option<SiteId>, limit: usize) -> Result<SitePage, Refusal> {
        self.cell.directory.confirm_committed().await?;
        self.cell.store.confirm_committed().await?;
        self.sites_stale(after, limit).await
    }

    /// Reads a site from the local replica, which may be stale.
    pub fn site_stale(&self, site: &SiteId) -> Result<SiteView, Refusal> {
        let row = self.cell.directory.site(site)?.ok_or_else(|| Refusal::SiteNotFound { site: site.clone() })?;
        self.site_view(site, &row)
    }

    /// Returns a page of this cell's sites from the local replica. Each page is at least as up to date as the previous
    /// page.
    pub async fn sites_stale(&self, after: Option<SiteId>, limit: usize) -> Result<SitePage, Refusal> {
        let this = self.clone();
        let read = move || this.site_page(after.as_ref(), limit);
        run_blocking(read).await
    }

    fn site_page(&self, after: Option<&SiteId>, limit: usize) -> Result<SitePage, Refusal> {
        let page = self.cell.directory.site_page(after, limit.max(1))?;
        let mut sites = Vec::new();
        let mut gateways = 0;
        let mut scanned = 0;
        for (site, row) in &page.rows {
            scanned += 1;
            // Skip sites of other cells. They appear in this scan because the registry stores their placement rows.
            if row.cell != self.cell.id
                || self.cell.registry().has_further_cells() && self.cell.directory.site(site).is_err()
            {
                continue;
            }
            let site = self.site_view(site, row)?;
            gateways += site.gateways.len();
            sites.push(site);
            if gateways >= PAGE_GATEWAYS_MAX {
                break;
            }
        }
        let is_last = !page.more && scanned == page.rows.len();
        let next = page.rows.get(scanned.saturating_sub(1)).filter(|_| !is_last).map(|(site, _)| site.clone());
        Ok(SitePage { sites, next })
    }

    fn site_view(&self, site: &SiteId, row: &SiteRow) -> Result<SiteView, Refusal> {
        let gateways = self.cell.gateways.of_site(site)?.into_iter();
        let gateways: Vec<GatewayView> = gateways.map(|(name, row)| self.gateway_view(site, name, &row)).collect();
        Ok(SiteView {
            id: site.clone(),
            title: row.title.clone(),
            enrolment: row.enrolment,
            cell: row.cell,
            place: self.place(site)?,
            epoch: row.epoch,
            incarnation: row.incarnation,
            conflict: row.conflict,
            has_system_alarms: row.has_system_alarms,
            is_emptied: row.is_emptied,
            deleting: row.deleting,
            uplink: UplinkView::new(row, &gateways, |pinned| self.cell.uplinks.is_reached_by_fewer(site, pinned)),
            gateways,
        })
    }

    /// The placement of one of this cell's sites; `None` if the cluster has only one cell.
    fn place(&self, site: &SiteId) -> Result<Option<PlacementView>, Refusal> {
        if !self.cell.registry().has_further_cells() {
            return Ok(None);
        }

        let node = match self.cell.role() {
            NodeRole::Active => Some(self.cell.node().this_node().name),
            NodeRole::Standby { active } => active.map(|active| active.name),
            NodeRole::TakingOver => None,
        };
        let place =
            PlacementView { cell: self.cell.registry().name_of_cell(self.cell.id)?, node, ..PlacementView::default() };

        let Some(row) = self.cell.directory.latest_move(site)? else { return Ok(Some(place)) };
        let moving = match row.step {
            MoveStep::Copying | MoveStep::Opening => Some(self.cell.registry().name_of_cell(row.to)?),
            MoveStep::Cancelling => Some(self.cell.registry().name_of_cell(row.from)?),
            MoveStep::Over => None,
        };
        let since = Some(row.since).filter(|since| *since != WallTime::default());
        Ok(Some(PlacementView {
            by: row.by,
            since,
            moving,
            reason: Some(row.reason).filter(|reason| !reason.is_empty()),
            ..place
        }))
    }

    fn gateway_view(&self, site: &SiteId, name: GatewayName, row: &GatewayRow) -> GatewayView {
        let gateway = GatewayId { site: site.clone(), name };
        let unreachable_address = self.cell.auto_placement().unreachable_address(&gateway);
        self.cell.sessions.inspect(&gateway, |session, heard| {
            // A former leader may remember a deleted gateway with the same name. Ignore state from before this gateway
            // was created.
            let heard = heard.filter(|heard| session.is_some() || heard.at >= row.created_at);
            GatewayView {
                name: gateway.name.clone(),
                title: row.title.clone(),
                created_at: row.created_at,
                connected: session.is_some(),
                has_connected: row.outbox.is_some(),
                peer: session.map(|session| session.hello.peer.clone()),
                way: session.map(|session| session.hello.way.clone()),
                has_own_link: gateway.name.as_str() != MQTT_GATEWAY
                    && session
                        .is_some_and(|session| !session.is_silent && !matches!(session.hello.way, LinkRoute::Via(_))),
                is_on_lan: session.is_some_and(|session| session.hello.lan.is_some()),
                can_share_uplink: session.is_some_and(GatewaySession::can_share_uplink),
                lan_problem: session.and_then(|session| session.lan_status.as_ref()?.problem.clone()),
                agent: session.map(|session| session.hello.agent.clone()),
                connected_at: session.map(|session| session.opened_at),
                old_key_until: row.previous_key_at(self.cell.node.clock.wall()).map(|ending| ending.until),
                certificate_sha256: row.key().certificate_sha256(),
                certificate_ends_at: session.and_then(|session| session.hello.ends_at),
                last_seen: heard.map(|heard| heard.at),
                status: heard.and_then(|heard| heard.status),
                left_as_stale: heard.is_some_and(|heard| heard.left_as_stale),
                unreachable_address: unreachable_address.filter(|_| session.is_none()),
            }
        })
    }

    /// Creates a gateway with a new secret. The secret is returned, and not stored.
    ///
    /// Reusing an idempotency key that already created credentials for this gateway fails with [`Refusal::KeySpent`].
    pub async fn add_gateway(
        &self,
        site: &SiteId,
        name: &GatewayName,
        once: Option<KeyedChange>,
    ) -> Result<NewGateway, Refusal> {
        self.add_gateway_with(site, name, CredentialKind::Secret, String::new(), once).await
    }

    /// Creates a gateway with a secret or a certificate, and a display title, which may be empty.
    pub async fn add_gateway_with(
        &self,
        site: &SiteId,
        name: &GatewayName,
        key: CredentialKind,
        title: String,
        once: Option<KeyedChange>,
    ) -> Result<NewGateway, Refusal> {
        // Hold the site's gate, so that a deletion of the site waits for this commit. If the caller is cancelled during
        // the commit, the deletion's own barrier still waits for the log entry.
        let inside = self.cell.gates.enter(site)?;
        self.open_site(site).await?;
        let product_key = self.cell.node.registry.cluster()?.product_key;
        let gateway = GatewayId { site: site.clone(), name: name.clone() };
        let now = self.cell.node.clock.wall();
        let random = &*self.cell.node.options.random;
        let secret = self.cell.gateways.add(&gateway, product_key.clone(), (key, title), now, random, once).await?;
        drop(inside);
        Ok(NewGateway { site: site.clone(), name: name.clone(), product_key, secret })
    }

    /// Sets a gateway's display title. An empty title removes it.
    ///
    /// # Errors
    /// [`Refusal::SiteNotFound`] or [`Refusal::GatewayNotFound`] if the site or the gateway does not exist, or a
    /// retryable refusal if the change cannot be committed now.
    pub async fn set_gateway_title(
        &self,
        site: &SiteId,
        name: &GatewayName,
        title: String,
    ) -> Result<GatewayView, Refusal> {
        let row = self.cell.gateways.set_title(&self.gateway_of(site, name).await?, title).await?;
        Ok(self.gateway_view(site, name.clone(), &row))
    }

    /// Removes a gateway's credentials and ends its session.
    pub async fn remove_gateway(&self, site: &SiteId, name: &GatewayName) -> Result<(), Refusal> {
        let this = self.clone();
        let gateway = self.gateway_of(site, name).await?;
        self.run_to_completion(async move {
            let removed = this.cell.gateways.remove(&gateway).await;
            if matches!(removed, Ok(()) | Err(Refusal::GatewayNotFound { .. })) {
                this.end_session(&gateway);
            }
            removed?;
            this.cell.gateway_backend().free_uplink(&gateway).await
        })
        .await
    }

    /// Runs a change in its own task, so that the steps after its commit happen even if the caller is cancelled.
    pub(crate) async fn run_to_completion<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, Refusal>> + Send + 'static,
    ) -> Result<T, Refusal> {
        self.cell.node.tasks.spawn(change).await.unwrap_or_else(|_| Err(owner_changed()))
    }

    /// Returns the row of a site that accepts new twins and gateways, or a refusal if the site is missing, moving or
    /// being deleted.
    pub(crate) async fn open_site(&self, site: &SiteId) -> Result<SiteRow, Refusal> {
        self.cell.directory.proven(|| self.cell.directory.open_site(site)).await
    }

    /// The id of the site's gateway with this name. Refused if the site does not exist.
    pub(crate) async fn gateway_of(&self, site: &SiteId, name: &GatewayName) -> Result<GatewayId, Refusal> {
        let not_found = || Refusal::SiteNotFound { site: site.clone() };
        self.cell.directory.proven(|| self.cell.directory.site(site)?.ok_or_else(not_found)).await?;
        Ok(GatewayId { site: site.clone(), name: name.clone() })
    }

    /// Ends the session of a gateway whose credentials were removed.
    pub(crate) fn end_session(&self, gateway: &GatewayId) {
        self.cell.sessions.revoke(gateway);
        self.cell.methods.link_lost(gateway);
    }
}
