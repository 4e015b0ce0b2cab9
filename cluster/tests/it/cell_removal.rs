//! Sites of further cells are deleted, and such cells removed.

use twin_cluster::Cluster;
use twin_core::command::Command;
use twin_core::credentials::Credentials;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;

use super::cells::{add_cell, ask, make, make_site, put};
use super::moves::led;
use super::nodes::{Three, until};
use super::world::{document, twin};

fn first_of(three: &Three) -> Vec<Cluster> {
    three.nodes.iter().map(|node| node.cluster.clone()).collect()
}

/// Deletes a site with all that it has, and waits until no node knows of it.
async fn delete_site(cells: &[Cluster], site: &SiteId) {
    led(cells, async |leads| match leads.remove_site(site, true).await {
        Ok(removal) => removal.done().await,
        // The leader before this one finished it.
        Err(Refusal::SiteNotFound { .. }) => Ok(()),
        Err(refusal) => Err(refusal),
    })
    .await;
    until("no node has the site", || cells.iter().all(|node| node.cell_of_site(site).unwrap().is_none())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_site_of_a_further_cell_is_deleted_and_its_ids_go_on_above_their_versions_and_stay_locked_out() {
    let three = Three::start().await;
    let first = first_of(&three);
    let berlin = add_cell(&three, "berlin", (three.active(|_| true).await + 1) % 3).await;
    let (default, site) = (SiteId::default_site(), SiteId::new("store-17").unwrap());
    make_site(&berlin, &site).await;
    for number in 0..5 {
        put(&berlin, |_| true, ("label", &site), number).await;
    }
    make(&berlin, "stolen", &site).await.unwrap();
    let locked_out = Credentials { is_disabled: true, ..Credentials::default() };
    led(&berlin, async |leads| leads.set_device_credentials(&twin("stolen"), locked_out.clone()).await).await;
    let version = document(ask(&berlin, "label", || Command::Read).await).desired_version;
    let epoch = led(&berlin, async |leads| leads.site(&site).await).await.epoch;

    delete_site(&berlin, &site).await;
    assert!(matches!(ask(&first, "label", || Command::Read).await, Err(Refusal::NotFound { .. })));
    let again = document(make(&first, "label", &default).await).desired_version;
    assert!(again > version, "{again} follows {version}");
    assert_eq!(first[0].device_credentials(&twin("stolen")), Ok(locked_out));

    // A later site of that id is another one.
    make_site(&berlin, &site).await;
    assert!(led(&berlin, async |leads| leads.site(&site).await).await.epoch > epoch);
    assert_eq!(make(&berlin, "label", &site).await, Err(Refusal::OtherSite { site: default }));
    let refused = make(&berlin, "stolen", &site).await;
    assert!(matches!(&refused, Err(Refusal::Invalid { message }) if message.contains("locked out")), "{refused:?}");

    // One that was placed in the cell and never made there.
    let begun = SiteId::new("begun").unwrap();
    led(&first, async |leads| leads.place_site(&begun, berlin[0].id()).await).await;
    until("all know of it", || first.iter().all(|node| node.cell_of_site(&begun).unwrap().is_some())).await;
    delete_site(&berlin, &begun).await;
    drop((first, berlin));
    three.stop().await;
}
