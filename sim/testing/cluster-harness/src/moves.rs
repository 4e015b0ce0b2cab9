//! Two cells between which sites move.

use std::time::{Duration, Instant};

use twin_cluster::{CellHandle, EnrolmentPolicy, PlacementView};
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_testkit::until;

use crate::cells::{leader, parts};
use crate::nodes::{PATIENCE, Three};
use crate::world::{document, twin};

/// Each node's replicas of both cells.
pub struct Cells {
    /// The replicas of the first cell.
    pub first: Vec<CellHandle>,
    /// The replicas of the second cell, which is named `berlin`.
    pub berlin: Vec<CellHandle>,
}

impl Cells {
    /// Waits until every node has a replica of the cell `berlin`.
    pub async fn of(three: &Three) -> Self {
        let first = three.nodes.iter().map(|node| node.cluster.clone()).collect();
        Self { first, berlin: parts(three, "berlin").await }
    }

    /// The replicas of the cell that holds the site, according to the first node's copy of the registry.
    async fn of_site(&self, site: &SiteId) -> &[CellHandle] {
        let cell = || self.first[0].registry().cell_of_site(site).unwrap();
        until("the node has heard of the site", || cell().is_some()).await;
        let cell = cell().unwrap();
        if cell == self.first[0].id() { &self.first } else { &self.berlin }
    }

    /// The id of the cell with this name.
    pub fn id(&self, name: &str) -> CellId {
        self.first[0].registry().cell_named(name).unwrap().unwrap()
    }

    /// Requests a site move, retrying until the request is accepted.
    pub async fn begin(&self, site: &SiteId, to: &str, reason: &str) {
        let begun = Instant::now();
        while let Err(refusal) = self.first[0].registry().move_site(site, self.id(to), reason.to_owned()).await {
            assert!(begun.elapsed() < PATIENCE && refusal.retry_after().is_some(), "{refusal}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until the site's move to the cell `to` has completed or been aborted, and returns the site's placement.
    pub async fn settled(&self, site: &SiteId, to: &str) -> PlacementView {
        let begun = Instant::now();
        loop {
            let cells = self.of_site(site).await;
            let leads = leader(cells, |_| true).await;
            // A further cell's leader learns of moves from its copy of the registry, which may not have the latest move
            // yet.
            let since = begun.elapsed();
            let is_current =
                cells[0].id() == self.first[0].id() || self.first[leads].staleness().is_some_and(|age| age < since);
            let is_over = |place: &PlacementView| place.moving.is_none() && (place.cell == to || is_current);
            match cells[leads].sites().site(site).await {
                Ok(view) if view.place.as_ref().is_some_and(is_over) => {
                    return view.place.unwrap();
                }
                answer => assert!(begun.elapsed() < PATIENCE, "{answer:?}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Moves a site to the cell `to`, and waits until the move has completed.
    pub async fn move_to(&self, site: &SiteId, to: &str) {
        let begun = Instant::now();
        loop {
            self.begin(site, to, "a test").await;
            let place = self.settled(site, to).await;
            let reason = place.reason.unwrap_or_default();
            if place.cell == to {
                assert!(reason == "a test" && place.since.is_some(), "{reason}");
                return;
            }
            // On a loaded machine, the move may be aborted after ten seconds without progress.
            assert!(reason.starts_with("stayed: ") && begun.elapsed() < PATIENCE, "{reason}");
        }
    }

    /// Sends a command to the cell that currently holds the site.
    pub async fn ask(
        &self,
        site: &SiteId,
        id: &str,
        command: impl Fn() -> TwinCommand,
    ) -> Result<CommandAnswer, Refusal> {
        let begun = Instant::now();
        loop {
            let cells = self.of_site(site).await;
            let leads = leader(cells, |_| true).await;
            match cells[leads].call(&twin(id), command(), 10).await {
                Err(refusal) if refusal.retry_after().is_some() || refusal == Refusal::OutcomeUnknown => {
                    assert!(begun.elapsed() < PATIENCE, "{refusal}");
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                answer => return answer,
            }
        }
    }

    /// Puts a twin in `site`, with `value` as its only desired property, `v`.
    pub async fn set(&self, site: &SiteId, id: &str, value: i64) {
        let desired = twin_core::json::parse(format!("{{\"v\":{value}}}").as_bytes(), "desired").unwrap();
        let put = || TwinCommand::put(Some(site.clone()), Value::empty_object(), desired.clone());
        self.ask(site, id, put).await.unwrap();
    }

    /// The version of a twin's desired properties.
    pub async fn version(&self, site: &SiteId, id: &str) -> u64 {
        document(self.ask(site, id, || TwinCommand::Read).await).desired_version.get()
    }
}

/// Calls `ask` on the cell's current leader, retrying on transient errors.
pub async fn led<T>(cells: &[CellHandle], ask: impl AsyncFn(&CellHandle) -> Result<T, Refusal>) -> T {
    let begun = Instant::now();
    loop {
        match ask(&cells[leader(cells, |_| true).await]).await {
            Ok(answer) => return answer,
            Err(Refusal::OutcomeUnknown) if begun.elapsed() < PATIENCE => {}
            Err(refusal) => assert!(begun.elapsed() < PATIENCE && refusal.retry_after().is_some(), "{refusal}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Creates a site in the first cell.
pub async fn new_site(cells: &[CellHandle], site: &SiteId) {
    let begun = Instant::now();
    while let Err(refusal) = cells[leader(cells, |_| true).await].sites().put_site(site, EnrolmentPolicy::List).await {
        assert!(begun.elapsed() < PATIENCE, "{refusal}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
