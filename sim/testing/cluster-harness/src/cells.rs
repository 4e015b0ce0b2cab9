//! Adds further cells to a three-node cluster, and sends commands to a cell's leader.

use twin_cluster::{CellHandle, EnrolmentPolicy};
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_testkit::until;

use crate::nodes::{PATIENCE, Three};
use crate::world::twin;

/// Waits until a node whose index satisfies `may` leads the cell, and returns that index.
pub async fn leader(cells: &[CellHandle], may: impl Fn(usize) -> bool) -> usize {
    let leads = || cells.iter().enumerate().position(|(at, cell)| may(at) && cell.is_ready());
    until("a node leads the cell", leads).await
}

/// Puts a twin whose desired property `v` is `number`, through the cell's current leader. Retries until the write
/// succeeds. Only nodes whose index satisfies `may` are used.
pub async fn put(cells: &[CellHandle], may: impl Fn(usize) -> bool, (id, site): (&str, &SiteId), number: i64) {
    let desired = twin_core::json::parse(format!("{{\"v\":{number}}}").as_bytes(), "desired").unwrap();
    let begun = std::time::Instant::now();
    loop {
        let leads = leader(cells, &may).await;
        let tags = Value::empty_object();
        let desired = desired.clone();
        let command = TwinCommand::put(Some(site.clone()), tags, desired);
        match cells[leads].call(&twin(id), command, 10).await {
            Ok(_) => return,
            Err(refusal) => assert!(begun.elapsed() < PATIENCE, "{refusal}"),
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

/// Waits until every node has a replica of the named cell, and returns the replicas.
pub async fn parts(three: &Three, name: &str) -> Vec<CellHandle> {
    let parts = || -> Option<Vec<CellHandle>> {
        let of = |node: &CellHandle| node.node().further_cell(node.registry().cell_named(name).ok()??);
        three.nodes.iter().map(|node| of(&node.cluster)).collect()
    };
    until("each node takes part in the cell", parts).await
}

/// Adds a cell led by the node at index `near`, and returns the cell's replicas. Succeeds even if the response is lost
/// during a leader change.
pub async fn add_cell(three: &Three, name: &str, near: usize) -> Vec<CellHandle> {
    let begun = std::time::Instant::now();
    loop {
        let leads = &three.nodes[three.active(|_| true).await].cluster;
        match leads.registry().add_cell(name, Some(&format!("n{}", near + 1)), None).await {
            Ok(added) => assert_eq!((&*added.name, added.voters.len(), added.sites), (name, 3, 0)),
            Err(_) if matches!(leads.registry().cell_named(name), Ok(Some(_))) => {}
            Err(refusal) => {
                assert!(begun.elapsed() < PATIENCE, "{refusal}");
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                continue;
            }
        }
        return parts(three, name).await;
    }
}

/// Creates a site in a further cell.
pub async fn make_site(cells: &[CellHandle], site: &SiteId) {
    let begun = std::time::Instant::now();
    while let Err(refusal) = cells[0].registry().place_site(site, cells[0].id()).await {
        assert!(begun.elapsed() < PATIENCE, "{refusal}");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    while let Err(refusal) = cells[leader(cells, |_| true).await].sites().put_site(site, EnrolmentPolicy::Open).await {
        assert!(begun.elapsed() < PATIENCE, "{refusal}");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

/// Sends a command to the cell's current leader, retrying on transient errors.
pub async fn ask(cells: &[CellHandle], id: &str, command: impl Fn() -> TwinCommand) -> Result<CommandAnswer, Refusal> {
    let begun = std::time::Instant::now();
    loop {
        let leads = leader(cells, |_| true).await;
        match cells[leads].call(&twin(id), command(), 10).await {
            Err(Refusal::Unavailable { .. } | Refusal::Busy { .. } | Refusal::OutcomeUnknown)
                if begun.elapsed() < PATIENCE =>
            {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
            answer => return answer,
        }
    }
}

/// Puts an empty twin in `site`.
pub async fn make(cells: &[CellHandle], id: &str, site: &SiteId) -> Result<CommandAnswer, Refusal> {
    let tags = Value::empty_object();
    let desired = Value::empty_object();
    let put = || {
        let site = Some(site.clone());
        let tags = tags.clone();
        let desired = desired.clone();
        TwinCommand::put(site, tags, desired)
    };
    ask(cells, id, put).await
}
