//! Site moves during which the cells lose their majorities, or the leader fails while the move is being cancelled.

use std::assert_matches;
use std::time::{Duration, Instant};

use twin_cluster::MoveBreakpoint;
use twin_cluster::peers::PeersOptions;
use twin_cluster_harness::cells::{add_cell, leader, make};
use twin_cluster_harness::moves::{Cells, new_site};
use twin_cluster_harness::nodes::{Member, PATIENCE, Three, peers, value};
use twin_cluster_harness::world::twin;
use twin_core::command::{Precondition, TwinCommand};
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_testkit::{until, wait_for};

const LABELS: [&str; 3] = ["label-1", "label-2", "label-3"];

/// Starts three nodes with a further cell `berlin`, and creates a site in the first cell. Each of the site's `LABELS`
/// twins has the value 0.
async fn cluster_with_site() -> (Three, SiteId) {
    let three = Three::start().await;
    let leads = three.active(|_| true).await;
    add_cell(&three, "berlin", (leads + 1) % 3).await;
    let cells = Cells::of(&three).await;
    let site = SiteId::new("store-17").unwrap();
    new_site(&cells.first, &site).await;
    for id in LABELS {
        make(&cells.first, id, &site).await.unwrap();
        cells.set(&site, id, 0).await;
    }
    (three, site)
}

fn hold_moves(cells: &Cells, point: Option<MoveBreakpoint>) {
    for node in &cells.first {
        node.registry().hold_moves(point);
    }
}

/// Starts a move and pauses it at a breakpoint. Returns the node that drives it.
async fn held_move(cells: &Cells, site: &SiteId, (from, to): (&str, &str), point: MoveBreakpoint) -> usize {
    let begun = Instant::now();
    loop {
        hold_moves(cells, Some(point));
        cells.begin(site, to, "a test").await;
        let held = || cells.first.iter().position(|node| node.registry().holds_move());
        // On a heavily loaded machine, the move may be cancelled before the breakpoint, or the next leader may continue
        // it past the breakpoint.
        let place = tokio::select! {
            at = until("the move is held", held) => return at,
            place = cells.settled(site, to) => place,
        };
        assert!(begun.elapsed() < PATIENCE, "no move is held at {point:?}");
        hold_moves(cells, None);
        if place.cell == to {
            cells.move_to(site, from).await;
        }
    }
}

/// Stops all nodes but `survivor`, lets that node try to continue the move alone for a while, and restarts the others.
async fn leave_alone(three: &mut Three, survivor: usize, site: &SiteId) {
    let mut stopped = Vec::new();
    for at in (0..3).rev().filter(|at| *at != survivor) {
        let Member { directory, cluster, socket, wire, .. } = three.nodes.remove(at);
        cluster.node().shutdown().await;
        stopped.push((at, directory, socket, wire));
    }
    let alone = three.nodes[0].cluster.clone();
    alone.registry().hold_moves(None);
    let has_site = alone.registry().cell_of_site(site).unwrap().and_then(|cell| alone.node().cell(cell)).unwrap();
    let all = || twin_cluster::TwinQuery { site: Some(site.clone()), after: None, limit: 10 };
    has_site.list_twins_stale(all(), None).await.expect("a site in mid-move can be read from a replica");
    let id = twin("unheard");
    for (name, part) in alone.node().replicas() {
        let (tags, desired) = (Value::empty_object(), Value::empty_object());
        let put = TwinCommand::put(Some(site.clone()), tags, desired);
        let answer = tokio::time::timeout(Duration::from_millis(500), part.call(&id, put, 10)).await;
        assert!(!matches!(answer, Ok(Ok(_))), "cell {name} writes without a majority");
    }
    // Give the driver time to fail at its next step.
    tokio::time::sleep(Duration::from_secs(1)).await;
    for (at, directory, socket, wire) in stopped.into_iter().rev() {
        let options = PeersOptions { joined: three.joined[at].clone(), ..peers(directory.path(), socket, wire) };
        three.nodes.insert(at, Member::start(directory, &format!("n{}", at + 1), options).await);
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_move_in_either_direction_loses_nothing_when_both_cells_lose_their_majorities() {
    let (mut three, site) = cluster_with_site().await;
    let ways = [("first", "berlin"), ("berlin", "first")];
    let cases =
        [MoveBreakpoint::Sealed, MoveBreakpoint::Committed].into_iter().flat_map(|point| ways.map(|way| (point, way)));
    for ((point, (from, to)), round) in cases.zip(0_i64..) {
        let cells = Cells::of(&three).await;
        let version = cells.version(&site, LABELS[0]).await;
        let driver = held_move(&cells, &site, (from, to), point).await;
        drop(cells);
        leave_alone(&mut three, driver, &site).await;

        let cells = Cells::of(&three).await;
        let place = cells.settled(&site, to).await;
        if place.cell != to {
            assert_eq!(point, MoveBreakpoint::Sealed, "a committed move is never cancelled: {place:?}");
            cells.move_to(&site, to).await;
        }
        assert_eq!(cells.version(&site, LABELS[0]).await, version, "{point:?} to {to}");
        for id in LABELS {
            let read = cells.ask(&site, id, || TwinCommand::Read).await;
            assert_eq!(value(read), Some(Value::from(round)), "{point:?} to {to}: {id}");
            cells.set(&site, id, round + 1).await;
        }
        for old in if from == "first" { &cells.first } else { &cells.berlin } {
            let answer = old.call(&twin(LABELS[0]), TwinCommand::Read, 10).await;
            assert!(answer.is_err(), "{point:?}: cell {from} still answers: {answer:?}");
        }
    }
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn next_leader_finishes_cancelling_a_move_and_a_later_move_ignores_the_abandoned_copy() {
    let (mut three, site) = cluster_with_site().await;
    let cells = Cells::of(&three).await;
    let driver = held_move(&cells, &site, ("first", "berlin"), MoveBreakpoint::Copied).await;
    // The registry commits the cancellation, and the driver stops before it has notified either cell.
    cells.begin(&site, "first", "").await;
    drop(cells);
    three.restart(driver).await;
    let cells = Cells::of(&three).await;
    hold_moves(&cells, None);
    assert_eq!(cells.settled(&site, "first").await.cell, "first");

    let [changed, deleted, untouched] = LABELS;
    cells.set(&site, changed, 1).await;
    let answer = cells.ask(&site, deleted, || TwinCommand::Delete { precondition: Precondition::None }).await;
    assert_matches!(answer, Ok(_) | Err(Refusal::NotFound { .. }));
    cells.move_to(&site, "berlin").await;
    assert_eq!(value(cells.ask(&site, changed, || TwinCommand::Read).await), Some(Value::from(1)));
    assert_eq!(value(cells.ask(&site, untouched, || TwinCommand::Read).await), Some(Value::from(0)));
    let answer = cells.ask(&site, deleted, || TwinCommand::Read).await;
    assert_matches!(answer, Err(Refusal::NotFound { .. }));
    drop(cells);
    three.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn moving_site_is_not_reported_missing_while_its_new_cell_opens_it() {
    let (three, site) = cluster_with_site().await;
    let cells = Cells::of(&three).await;
    for _ in 0..3 {
        held_move(&cells, &site, ("first", "berlin"), MoveBreakpoint::Committed).await;
        let berlin = cells.berlin[leader(&cells.berlin, |_| true).await].clone();
        let (cell, id) = (berlin.clone(), site.clone());
        // Poll without pausing, so that the entry that opens the site is applied in the middle of a lookup. That race
        // needs real threads.
        let lookup = tokio::task::spawn_blocking(move || {
            let started = Instant::now();
            loop {
                match cell.confine(TwinCommand::Read, Some(&id)) {
                    Err(refusal) if refusal.retry_after().is_some() && started.elapsed() < PATIENCE => {}
                    answer => return answer,
                }
            }
        });
        hold_moves(&cells, None);
        if let Err(refusal) = lookup.await.unwrap() {
            // A refusal is acceptable only from a replica that has lost the leadership. Such a replica may be stale,
            // and its answer is never sent to a client.
            assert!(berlin.committed_before().await.is_err(), "{refusal}");
        }
        cells.settled(&site, "berlin").await;
        cells.move_to(&site, "first").await;
    }
    drop(cells);
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn moving_site_is_not_reported_missing_by_a_new_cell_with_a_stale_registry() {
    let (three, _) = cluster_with_site().await;
    let cells = Cells::of(&three).await;
    let leaders = async || {
        let [first, berlin] = [leader(&cells.first, |_| true).await, leader(&cells.berlin, |_| true).await];
        if first == berlin {
            cells.first[(first + 1) % 3].usurp().await;
        }
        [first, berlin]
    };
    let [first, berlin] =
        wait_for("the cells have different leaders", leaders, |[first, berlin]| first != berlin).await;
    // With this link partitioned, the move's requests are relayed through the third node, but the registry's log is not
    // replicated.
    three.wires.cut_link(three.nodes[first].socket, three.nodes[berlin].socket);
    let site = SiteId::new("store-18").unwrap();
    new_site(&cells.first, &site).await;
    held_move(&cells, &site, ("first", "berlin"), MoveBreakpoint::Committed).await;

    // The site may already be open, if the node that drove the move has lost the leadership meanwhile.
    let answer = cells.berlin[berlin].sites().site(&site).await;
    assert!(answer.as_ref().err().is_none_or(|refusal| refusal.retry_after().is_some()), "{answer:?}");
    hold_moves(&cells, None);
    three.wires.heal();
    assert_eq!(cells.settled(&site, "berlin").await.cell, "berlin");
    drop(cells);
    three.stop().await;
}
