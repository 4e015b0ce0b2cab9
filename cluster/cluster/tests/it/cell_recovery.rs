//! Tests the recovery of a further cell that has lost two of its three nodes, from the replica on the third node.

use std::assert_matches;
use std::time::{Duration, Instant};

use twin_changes::{ChangeError, Changes, PauseReason};
use twin_cluster::membership::JoinedCluster;
use twin_cluster::peers::PeersOptions;
use twin_cluster::recovery::RecoveryError;
use twin_cluster::stored_cells::StoredCells;
use twin_cluster::{CellChangeError, CellHandle, EnrolmentPolicy, MoveBreakpoint};
use twin_cluster_harness::cells::{ask, make, make_site, put};
use twin_cluster_harness::changes::{id, plan};
use twin_cluster_harness::moves::led;
use twin_cluster_harness::nodes::{Member, PATIENCE, Three, free, peers, value};
use twin_cluster_harness::world::{document, twin};
use twin_core::clock::{Clock as _, SystemClock};
use twin_core::command::{Precondition, TwinCommand};
use twin_core::ids::SiteId;
use twin_core::loss::{Consent, LossKind};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_storage::families::Family;
use twin_storage::{FORMAT_VERSION, Storage, StorageOptions};
use twin_testkit::{until, wait_for};
use twin_wires::PartitionKind;

fn handles(nodes: &[Member]) -> Vec<CellHandle> {
    nodes.iter().map(|node| node.cluster.clone()).collect()
}

fn again(why: impl std::fmt::Debug) -> Refusal {
    Refusal::Unavailable { message: format!("{why:?}"), retry_after_ms: 1 }
}

/// Starts a fourth node, which is a learner in the first cell.
async fn fourth(three: &Three) -> (Member, JoinedCluster) {
    let (directory, socket) = (tempfile::tempdir().unwrap(), free());
    let wire = three.wires.to(socket).unwrap();
    let ca = std::fs::read_to_string(three.nodes[0].directory.path().join("ca.pem")).unwrap();
    let (token, _) =
        led(&handles(&three.nodes), async |leads| leads.registry().invite_node(ca.clone(), None).await.map_err(again))
            .await;
    let (joined, files) = three.nodes[0].admit(&token, "n4", directory.path(), wire, FORMAT_VERSION).await.unwrap();
    for (name, content) in files {
        std::fs::write(directory.path().join(name), content).unwrap();
    }
    let options = PeersOptions { joined: Some(joined.clone()), ..peers(directory.path(), socket, wire) };
    (Member::start(directory, "n4", options).await, joined)
}

/// Waits until exactly `voters` of the `nodes` are voters of the cell `berlin`, and returns those voters' replicas of
/// the cell.
async fn berlin(nodes: &[CellHandle], voters: usize) -> Vec<CellHandle> {
    let part = |node: &CellHandle| node.node().further_cell(node.registry().cell_named("berlin").ok()??);
    let parts = || nodes.iter().filter_map(part).filter(CellHandle::votes).collect::<Vec<_>>();
    until("the cell has its voters", || Some(parts()).filter(|parts| parts.len() == voters)).await
}

/// Requests the recovery of the cell `berlin` from the node `from`, retrying until the result is success or an error
/// other than `Refused`.
async fn recover(first: &[CellHandle], from: &str, consent: Consent) -> Result<(), CellChangeError> {
    led(first, async |leads| match leads.registry().recover_cell("berlin", from, consent).await {
        Err(CellChangeError::Refused(refusal)) if !matches!(refusal, Refusal::Rule(_)) => Err(refusal),
        answer => Ok(answer.map(drop)),
    })
    .await
}

/// Waits until the replica `part` has the twin `id` with the value `number`.
async fn has(part: &CellHandle, id: &str, number: i64) {
    let read = async || part.read_stale(&twin(id), TwinCommand::Read).await.ok().and_then(|answer| value(Ok(answer)));
    wait_for(&format!("the replica has {id}"), read, |value| *value == Some(number.into())).await;
}

/// Moves a site to the cell of `to`, and pauses the move before the old cell deletes its rows.
async fn give(first: &[CellHandle], site: &SiteId, to: &CellHandle) {
    for node in first {
        node.registry().hold_moves(Some(MoveBreakpoint::Opened));
    }
    let begun = Instant::now();
    while !first.iter().any(|node| node.registry().holds_move()) {
        // Retry, since a heavily loaded machine may cancel the move.
        let asked = first[0].registry().move_site(site, to.id(), String::new()).await;
        assert!(begun.elapsed() < PATIENCE, "{asked:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Checks that opening the disk `lacking` alone fails with an error that names the missing cell, and that the disk
/// `having` can supply that cell.
async fn check_disks(lacking: &tempfile::TempDir, having: &tempfile::TempDir) {
    let open = |directory: &tempfile::TempDir| Storage::open(StorageOptions::in_directory(directory.path())).unwrap();
    let (own, empty) = (open(lacking), tempfile::tempdir().unwrap());
    let refused = StoredCells::open(&own, &[]).await.err().unwrap();
    assert_matches!(&refused, RecoveryError::CellsMissing { cells } if cells.starts_with("cell berlin (on n1"));
    assert!(matches!(StoredCells::open(&own, &[open(&empty)]).await, Err(RecoveryError::OtherCluster { number: 1 })));
    let (others, mut families) = ([open(having)], Vec::new());
    let cells = StoredCells::open(&own, &others).await.unwrap().unwrap();
    let written = cells.write(|row| {
        families.push(row.family);
        Ok::<_, RecoveryError>(())
    });
    written.unwrap();
    let count = |family| families.iter().filter(|of| **of == family).count();
    assert_eq!((count(Family::Home), count(Family::Site), count(Family::Cell)), (4, 4, 1));
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn cell_recovers_from_a_lagging_replica_and_its_old_group_never_runs_again() {
    let three = Three::start().await;
    let (n4, joined) = fourth(&three).await;
    let Three { mut nodes, joined: told, wires } = three;
    nodes.push(n4);
    let first = handles(&nodes);
    let voters = led(&first, async |leads| {
        let added = leads.registry().add_cell("berlin", Some("n4"), None).await;
        leads.registry().cells().await?.into_iter().nth(1).map(|cell| cell.voters).ok_or_else(|| again(added))
    });
    assert_eq!(voters.await, ["n4", "n1", "n2"]);
    let old = berlin(&first, 3).await;
    let (default, [site, coming]) = (SiteId::default_site(), ["store", "coming"].map(|id| SiteId::new(id).unwrap()));
    make_site(&old, &site).await;
    put(&old, |_| true, ("passes", &site), 1).await;
    put(&old, |_| true, ("label", &site), 1).await;
    led(&first, async |leads| leads.sites().put_site(&coming, EnrolmentPolicy::List).await).await;
    put(&first, |_| true, ("moved", &coming), 7).await;
    let epoch = led(&old, async |leads| leads.sites().site(&site).await).await.epoch;
    let (tomorrow, mut planned) = (id("tomorrow"), plan("IS_DEFINED(tags.sku)", r#"{"price": 2}"#));
    planned.start_at = Some(WallTime::new(SystemClock::new().wall().get() + 86_400_000));
    let refusal = |error| match error {
        ChangeError::Refusal(refusal) => refusal,
        other => panic!("{other}"),
    };
    led(&first, async |leads| leads.feature::<Changes>().start(&tomorrow, planned.clone(), "t").await.map_err(refusal))
        .await;
    // A CPU-starved node may not respond in time, in which case its replica is not found.
    let refused = recover(&first, "n3", Consent::default()).await;
    assert_matches!(refused, Err(CellChangeError::NotLost(_) | CellChangeError::NoCopy(_)));

    // While partitioned, n1 misses five changes: an update, a new twin, a new site, the deletion of a twin whose id
    // another site then reuses, and a site's move into the cell.
    has(&old[0], "label", 1).await;
    wires.cut(nodes[0].socket, PartitionKind::BothWays);
    let (ahead, present) = (&old[1..], &first[1..]);
    put(ahead, |_| true, ("label", &site), 2).await;
    put(ahead, |_| true, ("late", &site), 1).await;
    let missed = SiteId::new("missed").unwrap();
    make_site(ahead, &missed).await;
    let version = async |cells: &[CellHandle], id| document(ask(cells, id, || TwinCommand::Read).await).desired_version;
    let (of_label, of_late) = (version(ahead, "label").await, version(ahead, "late").await);
    let deleted = ask(ahead, "passes", || TwinCommand::Delete { precondition: Precondition::None }).await;
    assert_matches!(deleted, Ok(_) | Err(Refusal::NotFound { .. }));
    make(present, "passes", &default).await.unwrap();
    give(present, &coming, &old[0]).await;
    let (number, mut lost) = (old[0].id(), Vec::new());
    drop((first, old));
    for (at, name, joined) in [(3, "n4", Some(joined)), (1, "n2", told[1].clone())] {
        let node = nodes.remove(at);
        node.cluster.node().shutdown().await;
        lost.push((
            name,
            PeersOptions { joined, ..peers(node.directory.path(), node.socket, node.wire) },
            node.directory,
        ));
    }
    wires.heal();
    let first = handles(&nodes);
    first[1].registry().hold_moves(None);

    let refused = recover(&first, "n3", Consent::default()).await;
    assert_matches!(refused, Err(CellChangeError::NoCopy(_)));
    let refused = recover(&first, "n1", Consent::default()).await.unwrap_err().to_string();
    assert!(refused.contains("lacks 1 of the cell's sites") && refused.contains(": missed."), "{refused}");
    let (begun, is_old) = (Instant::now(), || first[0].registry().cell_named("berlin").unwrap() == Some(number));
    // Retry until n1 responds in time. If a successful response is lost, the retry is refused, so also stop once the
    // cell's group has been replaced.
    while let Err(refusal) = recover(&first, "n1", Consent::default().with(LossKind::Devices)).await
        && is_old()
    {
        assert!(begun.elapsed() < PATIENCE, "{refusal}");
    }
    until("the cell is a new group", || !is_old() && first[0].registry().cell_of_site(&site).unwrap() != Some(number))
        .await;
    let new = berlin(&first, 1).await;
    let held = led(&first, async |leads| leads.feature::<Changes>().get(&tomorrow).await.map_err(refusal)).await.hold;
    assert_eq!(held, Some(PauseReason::Restored), "the cell may have lost some of what a change did");
    assert_eq!(value(ask(&new, "label", || TwinCommand::Read).await), Some(Value::from(1)));
    assert!(version(&new, "label").await > of_label);
    assert!(document(make(&new, "late", &site).await).desired_version > of_late);
    assert_eq!(make(&new, "passes", &site).await, Err(Refusal::OtherSite { site: default }));
    assert!(led(&new, async |leads| leads.sites().site(&site).await).await.epoch > epoch);
    for (site, is_emptied) in [(&missed, true), (&site, false)] {
        assert_eq!(led(&new, async |leads| leads.sites().site(site).await).await.is_emptied, is_emptied);
    }
    assert_eq!(value(ask(&new, "moved", || TwinCommand::Read).await), Some(Value::from(7)));
    until("the move is over", || first.iter().all(|node| node.registry().placement().unwrap().is_some())).await;
    drop((first, new));

    // Restart the lost nodes, which would form a majority of the old group.
    for (name, options, directory) in lost {
        nodes.push(Member::start(directory, name, options).await);
    }
    let first = handles(&nodes);
    until("no node has the old group", || first.iter().all(|node| !node.node().stored_groups().contains(&number)))
        .await;
    let new = berlin(&first, 3).await;
    put(&new, |_| true, ("label", &site), 3).await;
    has(&new[0], "label", 3).await;
    has(&new[2], "label", 3).await;
    let lacking = first.iter().position(|node| !node.node().has_replica_of(new[0].id())).unwrap();
    until("it has caught up", || first[lacking].registry().cell_of_site(&site).unwrap() == Some(new[0].id())).await;
    drop((first, new));
    let mut disks = Vec::new();
    for node in nodes {
        node.cluster.node().shutdown().await;
        disks.push(node.directory);
    }
    check_disks(&disks[lacking], &disks[0]).await;
}
