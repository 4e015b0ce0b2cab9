//! Changes of many twins over several cells, while leaders change and sites move.

use std::assert_matches;

use futures_util::future::join_all;
use twin_changes::ChangeTargets;
use twin_changes::Changes;
use twin_changes::{ChangeError, ChangeState, PauseReason, RolloutWave};
use twin_cluster::feature::OpenChangeRange;
use twin_cluster::{CellHandle, EnrolmentPolicy};
use twin_cluster_harness::cells::{add_cell, leader, make_site};
use twin_cluster_harness::changes::{id, json, plan};
use twin_cluster_harness::moves::Cells;
use twin_cluster_harness::nodes::Three;
use twin_cluster_harness::world::document;
use twin_core::command::{Precondition, TwinCommand};
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_price_list::{ListOptions, PriceList};
use twin_testkit::until;
use twin_testkit::wait_for;

/// Labels per store: more than fit in a single step.
const LABELS: usize = 300;

/// Asks the current leader of the first cell, until the answer satisfies `holds`.
async fn ask_until<T: std::fmt::Debug>(
    cells: &Cells,
    ask: impl AsyncFn(&CellHandle) -> Result<T, ChangeError>,
    holds: impl Fn(&T) -> bool,
) -> T {
    let read = async || ask(&cells.first[leader(&cells.first, |_| true).await]).await;
    wait_for("the leader's answer", read, |answer| answer.as_ref().is_ok_and(&holds)).await.unwrap()
}

async fn put(cells: &Cells, site: &SiteId, label: &str) {
    let put = || TwinCommand::PutBriefly {
        site: Some(site.clone()),
        tags: Some(json(r#"{"kind": "label"}"#)),
        desired: Some(json(r#"{"price": 1}"#)),
        precondition: Precondition::None,
        credentials: None,
    };
    cells.ask(site, label, put).await.unwrap();
}

/// The prices of a store's labels, except the first label.
async fn prices(cells: &Cells, site: &SiteId) -> Vec<Value> {
    let price = async |label| {
        let twin = document(cells.ask(site, &format!("{site}-{label}"), || TwinCommand::Read).await);
        twin.desired.as_object().unwrap()["price"].clone()
    };
    let mut prices = join_all((1..LABELS).map(price)).await;
    prices.dedup();
    prices
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_change_takes_effect_once_in_all_cells_while_sites_move_and_leaders_change() {
    let three = Three::start().await;
    let leads = three.active(|_| true).await;
    add_cell(&three, "berlin", (leads + 1) % 3).await;
    let cells = Cells::of(&three).await;
    let [a, b, c] = ["a", "b", "c"].map(|name| SiteId::new(name).unwrap());
    ask_until(&cells, async |first| Ok(first.sites().put_site(&a, EnrolmentPolicy::Open).await.map(drop)?), |()| true)
        .await;
    for site in [&b, &c] {
        make_site(&cells.berlin, site).await;
    }
    for site in [&a, &b, &c] {
        join_all((0..LABELS).map(async |label| put(&cells, site, &format!("{site}-{label}")).await)).await;
    }

    // The first wave is a store in the second cell, and its devices do not answer.
    let change = id("prices");
    let mut plan = plan("tags.kind = 'label'", r#"{"price": 2}"#);
    plan.waves = vec![RolloutWave::Sites(vec![b.clone()]), RolloutWave::Percent(10_000)];
    plan.rule.next_applied = Some(9_000);
    ask_until(&cells, async |first| first.feature::<Changes>().start(&change, plan.clone(), "t").await, |_| true).await;
    let view =
        ask_until(&cells, async |first| first.feature::<Changes>().get(&change).await, |view| view.hold.is_some())
            .await;
    assert_matches!(&view.hold, Some(PauseReason::Rule(why)) if why.contains("0 of 300"), "{view:?}");
    assert_eq!((view.twins, prices(&cells, &b).await, prices(&cells, &c).await), (900, vec![2.into()], vec![1.into()]));

    // A store that was already changed swaps cells with a store that is still waiting. Then a twin is deleted, and
    // recreated in a store of another cell.
    cells.move_to(&b, "first").await;
    cells.move_to(&a, "berlin").await;
    let deleted = cells.ask(&c, "c-0", || TwinCommand::Delete { precondition: Precondition::None }).await;
    assert_matches!(deleted, Ok(_) | Err(Refusal::NotFound { .. }));
    put(&cells, &b, "c-0").await;

    ask_until(
        &cells,
        async |first| first.feature::<Changes>().resume(&change).await.map(drop).or_else(is_over),
        |()| true,
    )
    .await;
    let lose_leads = async {
        for parts in [&cells.berlin, &cells.first] {
            parts[leader(parts, |_| true).await].usurp().await;
        }
    };
    tokio::join!(cells.move_to(&c, "first"), lose_leads);
    ask_until(
        &cells,
        async |first| first.feature::<Changes>().get(&change).await,
        |view| view.state == ChangeState::Completed,
    )
    .await;
    let is_fresh = |counts: &std::sync::Arc<twin_changes::ChangeCounts>| counts.total.waiting == 0;
    let counts = ask_until(&cells, async |first| first.feature::<Changes>().counts(&change).await, is_fresh).await;
    assert_eq!((counts.total.pending, counts.total.gone, counts.sites.len()), (899, 1, 3), "{:?}", counts.total);
    for site in [&a, &b, &c] {
        assert_eq!(prices(&cells, site).await, [2.into()], "{site}");
    }

    // Revert to check that no twin was changed twice: a repeated step would have recorded the new price as the previous
    // value.
    let (revert, _) =
        ask_until(&cells, async |first| first.feature::<Changes>().revert(&change, "t").await, |_| true).await;
    cells.move_to(&b, "berlin").await;
    ask_until(
        &cells,
        async |first| first.feature::<Changes>().get(&revert.id).await,
        |view| view.state == ChangeState::Completed,
    )
    .await;
    for site in [&a, &b, &c] {
        assert_eq!(prices(&cells, site).await, [1.into()], "{site}");
    }
    drop(cells);
    three.stop().await;
}

/// Treats `ChangeError::Over` as success: an earlier resume took effect, but its response was lost.
fn is_over(error: ChangeError) -> Result<(), ChangeError> {
    if matches!(error, ChangeError::Over(_)) { Ok(()) } else { Err(error) }
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_list_file_reaches_twins_in_all_cells_and_yields_to_a_write_in_a_site_that_has_moved_since() {
    let three = Three::start().await;
    add_cell(&three, "berlin", (three.active(|_| true).await + 1) % 3).await;
    let cells = Cells::of(&three).await;
    let [a, b] = ["a", "b"].map(|name| SiteId::new(name).unwrap());
    for site in [&a, &b] {
        make_site(&cells.berlin, site).await;
        put(&cells, site, &format!("{site}-0")).await;
    }
    let (change, mut plan) = (id("list"), plan("", "{}"));
    (plan.targets, plan.desired, plan.rule.next_applied) = (ChangeTargets::List, None, Some(9_000));
    plan.waves = vec![RolloutWave::Sites(vec![a.clone()]), RolloutWave::Percent(10_000)];
    let send = async |first: &CellHandle| {
        let changes = first.feature::<Changes>();
        if changes.start(&change, plan.clone(), "t").await?.0.state == ChangeState::Listing {
            let mut list = changes.start_list(&change).await?;
            list.add_file(PriceList::read(b"tags.kind,price\nlabel,2", &ListOptions::default()).unwrap()).await?;
            list.end(true).await?;
        }
        changes.get(&change).await
    };
    assert_eq!(ask_until(&cells, send, |view| view.state == ChangeState::Paused).await.twins, 2);
    for part in &cells.berlin {
        until("the copy of the registry has the start", || {
            OpenChangeRange(&part.feature_context()).get().unwrap().oldest
        })
        .await;
    }
    put(&cells, &b, "b-0").await;
    cells.move_to(&b, "first").await;
    let resume = async |first: &CellHandle| first.feature::<Changes>().resume(&change).await.map(drop).or_else(is_over);
    ask_until(&cells, resume, |()| true).await;
    let counts = ask_until(
        &cells,
        async |first| first.feature::<Changes>().counts(&change).await,
        |counts| counts.total.waiting == 0,
    )
    .await;
    assert_eq!((counts.total.pending, counts.total.superseded), (1, 1), "{:?}", counts.total);
    drop(cells);
    three.stop().await;
}
