//! Several cells on the same nodes. Their Raft groups share only the links between the nodes.

use std::assert_matches;

use twin_cluster::{CellHandle, EnrolmentPolicy};
use twin_cluster_harness::cells::{add_cell, ask, leader, make, make_site, parts, put};
use twin_cluster_harness::nodes::{Three, value};
use twin_cluster_harness::world::{document, twin};
use twin_core::command::{Precondition, TwinCommand};
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_testkit::wait_for;
use twin_wires::PartitionKind;

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn both_cells_accept_writes_while_the_first_cells_leader_is_partitioned() {
    let three = Three::start().await;
    let first: Vec<CellHandle> = three.nodes.iter().map(|node| node.cluster.clone()).collect();
    let leads = three.active(|_| true).await;
    let second = add_cell(&three, "second", (leads + 1) % 3).await;
    let (default, site) = (SiteId::default_site(), SiteId::new("store-17").unwrap());
    make_site(&second, &site).await;
    let (ours, theirs) = (("ours", &default), ("theirs", &site));
    put(&first, |_| true, ours, 1).await;
    put(&second, |_| true, theirs, 2).await;
    let read = async |cells: &[CellHandle], at: usize, id: &str| match cells[at]
        .read_stale(&twin(id), TwinCommand::Read)
        .await
    {
        Err(Refusal::NotFound { .. }) => None,
        answer => value(answer),
    };

    // Partition the first cell's leader. Both cells still have a majority without that node.
    let cut = leader(&first, |_| true).await;
    three.wires.cut(three.nodes[cut].socket, PartitionKind::BothWays);
    put(&second, |at| at != cut, theirs, 3).await;
    put(&first, |at| at != cut, ours, 4).await;
    three.wires.heal();
    let copies = async || {
        let mut copies = Vec::new();
        for at in 0..3 {
            copies.push((read(&first, at, "ours").await, read(&second, at, "theirs").await));
        }
        copies
    };
    let expected = vec![(Some(Value::from(4)), Some(Value::from(3))); 3];
    wait_for("all replicas have both values", copies, |copies| *copies == expected).await;
    drop((first, second));
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_second_cell_has_sites_of_its_own_and_no_id_has_twins_in_two_cells() {
    let mut three = Three::start().await;
    let leads = three.active(|_| true).await;
    let near = (leads + 1) % 3;
    let first: Vec<CellHandle> = three.nodes.iter().map(|node| node.cluster.clone()).collect();
    let berlin = add_cell(&three, "berlin", near).await;
    let (default, site) = (SiteId::default_site(), SiteId::new("store-17").unwrap());
    make_site(&berlin, &site).await;
    let refused = first[leader(&first, |_| true).await].sites().put_site(&site, EnrolmentPolicy::Open).await;
    assert_matches!(refused, Err(Refusal::Unavailable { .. }));

    // A twin id that exists in one cell cannot be used to create a twin in the other cell.
    make(&berlin, "theirs", &site).await.unwrap();
    assert_eq!(make(&first, "theirs", &default).await, Err(Refusal::OtherSite { site: site.clone() }));
    let read = first[leader(&first, |_| true).await].call(&twin("theirs"), TwinCommand::Read, 10).await;
    assert_matches!(read, Err(Refusal::Unavailable { .. }), "never `not found`: {read:?}");
    make(&first, "ours", &default).await.unwrap();
    assert_eq!(make(&berlin, "ours", &site).await, Err(Refusal::OtherSite { site: default.clone() }));

    // A twin that reuses a freed id starts above all of that id's earlier versions.
    make(&first, "passes", &default).await.unwrap();
    let before = document(ask(&first, "passes", || TwinCommand::Read).await).desired_version;
    let deleted = ask(&first, "passes", || TwinCommand::Delete { precondition: Precondition::None }).await;
    assert_matches!(deleted, Ok(_) | Err(Refusal::NotFound { .. }));
    let after = document(make(&berlin, "passes", &site).await).desired_version;
    assert!(after > before, "{after} follows {before}");

    // Race both cells for the same id, many times.
    let both = (0..100).map(|number| {
        let (first, berlin, site, default) = (first.clone(), berlin.clone(), site.clone(), default.clone());
        tokio::spawn(async move {
            let id = format!("both-{number}");
            tokio::join!(make(&first, &id, &default), make(&berlin, &id, &site))
        })
    });
    for made in both.collect::<Vec<_>>() {
        match made.await.unwrap() {
            (Ok(_), Err(Refusal::OtherSite { site: of })) => assert_eq!(of, default),
            (Err(Refusal::OtherSite { site: of }), Ok(_)) => assert_eq!(of, site),
            other => panic!("{other:?}"),
        }
    }

    // Ids also stay unique when one node leads both cells.
    three.prefer(near).await;
    make(&berlin, "late", &site).await.unwrap();
    assert_eq!(make(&berlin, "ours", &site).await, Err(Refusal::OtherSite { site: default.clone() }));

    // The claims survive restarts, whichever node leads afterwards.
    drop((first, berlin));
    three.restart(near).await;
    three.restart(leads).await;
    let berlin = parts(&three, "berlin").await;
    assert_eq!(make(&berlin, "ours", &site).await, Err(Refusal::OtherSite { site: default }));
    assert_eq!(document(make(&berlin, "passes", &site).await).site, site);
    drop(berlin);
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn cell_creates_a_twin_while_its_leader_has_no_direct_link_to_the_registry_leader() {
    let three = Three::start().await;
    let leads_registry = three.active(|_| true).await;
    let berlin = add_cell(&three, "berlin", (leads_registry + 1) % 3).await;
    let site = SiteId::new("store").unwrap();
    make_site(&berlin, &site).await;
    make(&berlin, "before", &site).await.unwrap();
    let ends = [three.active(|_| true).await, leader(&berlin, |_| true).await];
    three.wires.cut_link(three.nodes[ends[0]].socket, three.nodes[ends[1]].socket);
    make(&berlin, "during", &site).await.unwrap();
    three.wires.heal();
    three.stop().await;
}
