//! Deletion of sites in further cells, and removal of those cells.

use std::assert_matches;

use twin_cluster::{CellChangeError, CellHandle, FIRST_CELL};
use twin_cluster_harness::cells::{add_cell, ask, make, make_site, put};
use twin_cluster_harness::moves::led;
use twin_cluster_harness::nodes::Three;
use twin_cluster_harness::world::{document, twin};
use twin_core::command::TwinCommand;
use twin_core::credentials::DeviceCredentials;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_testkit::until;
use twin_wires::PartitionKind;

fn first_of(three: &Three) -> Vec<CellHandle> {
    three.nodes.iter().map(|node| node.cluster.clone()).collect()
}

/// Deletes a site with all its contents, and waits until it is gone from every node's registry.
async fn delete_site(cells: &[CellHandle], site: &SiteId) {
    led(cells, async |leads| match leads.sites().remove_site(site, true).await {
        Ok(removal) => removal.done().await,
        // The previous leader finished the deletion.
        Err(Refusal::SiteNotFound { .. }) => Ok(()),
        Err(refusal) => Err(refusal),
    })
    .await;
    until("no node has the site", || cells.iter().all(|node| node.registry().cell_of_site(site).unwrap().is_none()))
        .await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn deleting_a_site_of_a_further_cell_preserves_version_floors_and_disabled_devices() {
    let three = Three::start().await;
    let first = first_of(&three);
    let berlin = add_cell(&three, "berlin", (three.active(|_| true).await + 1) % 3).await;
    let (default, site) = (SiteId::default_site(), SiteId::new("store-17").unwrap());
    make_site(&berlin, &site).await;
    for number in 0..5 {
        put(&berlin, |_| true, ("label", &site), number).await;
    }
    make(&berlin, "stolen", &site).await.unwrap();
    let locked_out = DeviceCredentials { is_disabled: true, ..DeviceCredentials::default() };
    led(&berlin, async |leads| leads.mqtt_devices().set_device_credentials(&twin("stolen"), locked_out.clone()).await)
        .await;
    let version = document(ask(&berlin, "label", || TwinCommand::Read).await).desired_version;
    let epoch = led(&berlin, async |leads| leads.sites().site(&site).await).await.epoch;

    delete_site(&berlin, &site).await;
    assert_matches!(ask(&first, "label", || TwinCommand::Read).await, Err(Refusal::NotFound { .. }));
    let again = document(make(&first, "label", &default).await).desired_version;
    assert!(again > version, "{again} follows {version}");
    assert_eq!(first[0].mqtt_devices().device_credentials(&twin("stolen")), Ok(locked_out));

    // A site that is recreated with the same id is a different site.
    make_site(&berlin, &site).await;
    assert!(led(&berlin, async |leads| leads.sites().site(&site).await).await.epoch > epoch);
    assert_eq!(make(&berlin, "label", &site).await, Err(Refusal::OtherSite { site: default }));
    let refused = make(&berlin, "stolen", &site).await;
    assert_matches!(&refused, Err(Refusal::Invalid { message }) if message.contains("is disabled"));

    // A site that the registry placed in the cell, but that was never created there, can be deleted too.
    let begun = SiteId::new("begun").unwrap();
    led(&first, async |leads| leads.registry().place_site(&begun, berlin[0].id()).await).await;
    until("all know of it", || first.iter().all(|node| node.registry().cell_of_site(&begun).unwrap().is_some())).await;
    delete_site(&berlin, &begun).await;
    drop((first, berlin));
    three.stop().await;
}

/// Asks the first cell's leader to remove the cell `name`.
async fn remove(first: &[CellHandle], name: &str) -> Result<(), CellChangeError> {
    led(first, async |leads| match leads.registry().remove_cell(name).await {
        Err(CellChangeError::Refused(refusal)) => Err(refusal),
        answer => Ok(answer),
    })
    .await
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn empty_cell_is_removed_even_from_an_offline_node_and_its_number_is_not_reused() {
    let mut three = Three::start().await;
    let first = first_of(&three);
    let berlin = add_cell(&three, "berlin", (three.active(|_| true).await + 1) % 3).await;
    let (number, site) = (berlin[0].id(), SiteId::new("store-17").unwrap());
    make_site(&berlin, &site).await;
    put(&berlin, |_| true, ("label", &site), 1).await;
    let version = document(ask(&berlin, "label", || TwinCommand::Read).await).desired_version;
    let refused = remove(&first, "berlin").await;
    let says_how = |why: &str| why.contains("store-17") && why.contains("site move --all-from berlin");
    assert_matches!(&refused, Err(CellChangeError::NotEmpty(why)) if says_how(why));
    delete_site(&berlin, &site).await;
    drop(berlin);

    let away = (three.active(|_| true).await + 2) % 3;
    three.wires.cut(three.nodes[away].socket, PartitionKind::BothWays);
    let present: Vec<CellHandle> = (1..3).map(|after| first[(away + after) % 3].clone()).collect();
    // `NotFound` means that the first attempt succeeded, but its response was lost.
    assert_matches!(remove(&present, "berlin").await, Ok(()) | Err(CellChangeError::NotFound { .. }));
    let has_none =
        |node: &CellHandle| node.node().stored_groups() == [FIRST_CELL] && !node.node().has_replica_of(number);
    until("its files are gone", || present.iter().all(has_none)).await;
    assert!(first[away].node().stored_groups().contains(&number));
    let placed = led(&present, async |leads| match leads.registry().place_site(&site, number).await {
        Err(refusal) if refusal.retry_after().is_some() => Err(refusal),
        placed => Ok(placed),
    });
    assert_matches!(placed.await, Err(Refusal::Invalid { .. }));
    drop((first, present));
    three.restart(away).await;
    three.wires.heal();
    until("also on the node that was away", || has_none(&three.nodes[away].cluster)).await;
    assert!(three.nodes[away].cluster.registry().has_further_cells(), "claims outlive the cell");

    three.whole().await;
    let again = add_cell(&three, "berlin", away).await;
    assert!(again[0].id() > number);
    make_site(&again, &site).await;
    let after = document(make(&again, "label", &site).await).desired_version;
    assert!(after > version, "{after} follows {version}");
    drop(again);
    three.stop().await;
}
