//! Work in flight when a node loses its leadership.

use std::assert_matches;
use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;
use twin_cluster::tokens::{TokenError, TokenRejection, TokenRequest, TokenScope};
use twin_cluster::{CredentialKind, EnrolmentPolicy, ThingAccess, TwinQuery};
use twin_cluster_harness::nodes::{PATIENCE, Three, surely};
use twin_cluster_harness::world::twin;
use twin_core::command::TwinCommand;
use twin_core::grain::ReplyHandle;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TokenName};
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_testkit::{until, wait_for};
use twin_transports::server::SessionBackend as _;
use twin_wires::{NetworkImpairment, PartitionKind};

fn site(id: &str) -> SiteId {
    SiteId::new(id).unwrap()
}

pub(crate) fn put_in(site: &SiteId) -> TwinCommand {
    let (tags, desired) = (Value::empty_object(), Value::empty_object());
    TwinCommand::put(Some(site.clone()), tags, desired)
}

/// Creates a site with `twins` twins, through the leader. `may` takes a node's index, and returns whether that node is
/// acceptable as the leader.
async fn make_site(three: &Three, may: impl Fn(usize) -> bool + Copy, site: &SiteId, twins: usize) {
    let active = &async || &three.nodes[three.active(may).await].cluster;
    surely(async || active().await.sites().put_site(site, EnrolmentPolicy::Open).await).await;
    let puts = (0..twins)
        .map(|number| surely(async move || active().await.call(&twin(&format!("l-{number}")), put_in(site), 10).await));
    futures_util::future::join_all(puts).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn site_deletion_interrupted_on_a_former_leader_spares_the_recreated_site() {
    let three = Three::start().await;
    let (store, begun) = (site("store-1"), Instant::now());
    let old = loop {
        make_site(&three, |_| true, &store, 300).await;
        // Slow the network, so that the partition usually interrupts the deletion.
        three.wires.set_weather(NetworkImpairment { delay: Duration::from_millis(30), lost_every: None });
        let deleting = surely(async || {
            let old = three.active(|_| true).await;
            match three.nodes[old].cluster.sites().remove_site(&store, true).await {
                // The first attempt's response was lost, and the deletion has finished.
                Err(Refusal::SiteNotFound { .. }) if begun.elapsed() < PATIENCE => Ok(None),
                removal => removal.map(|removal| Some((old, removal))),
            }
        })
        .await;
        let Some((old, removal)) = deleting else { continue };
        three.wires.cut(three.nodes[old].socket, PartitionKind::BothWays);
        three.wires.set_weather(NetworkImpairment::default());
        match tokio::time::timeout(PATIENCE, removal.done()).await.expect("the caller is told") {
            Err(Refusal::Unavailable { .. }) => break old,
            ended => assert!(ended.is_ok() && begun.elapsed() < PATIENCE, "{ended:?}"),
        }
        three.wires.heal();
        three.whole().await;
    };

    let others = |at| at != old;
    let read = async || three.nodes[three.active(others).await].cluster.sites().site(&store).await;
    wait_for("the next leader completes the deletion", read, |site| matches!(site, Err(Refusal::SiteNotFound { .. })))
        .await
        .unwrap_err();
    let begun = Instant::now();
    make_site(&three, others, &store, 3).await;
    three.wires.heal();
    three.whole().await;
    while !three.nodes[old].cluster.is_ready() {
        assert!(begun.elapsed() < PATIENCE, "it does not lead again");
        let now = three.active(|_| true).await;
        if now != old {
            let _ = three.nodes[now].cluster.registry().prefer_node(&format!("n{}", old + 1)).await;
        }
    }
    // A leftover deletion task would retry five times a second, so it would have run by the last of these writes.
    for number in 0..20 {
        let id = twin(&format!("later-{number}"));
        surely(async || three.nodes[three.active(|_| true).await].cluster.call(&id, put_in(&store), 10).await).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let query = TwinQuery { site: Some(store), after: None, limit: 100 };
    let page = surely(async || three.nodes[three.active(|_| true).await].cluster.list_twins(query.clone()).await).await;
    assert_eq!(page.twins.len(), 23);
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn site_deletion_request_is_answered_while_the_leader_is_partitioned() {
    let (three, begun) = (Three::start().await, Instant::now());
    while !partition_leader_during_deletion(&three).await {
        assert!(begun.elapsed() < PATIENCE, "it is never cut off in time");
    }
    three.stop().await;
}

/// Partitions the leader while it deletes a site, and checks that the caller is answered. Returns `false` if the
/// request succeeded before the partition took effect.
async fn partition_leader_during_deletion(three: &Three) -> bool {
    let old = three.active(|_| true).await;
    let cluster = three.nodes[old].cluster.clone();
    let store = site("store-1");
    surely(async || {
        three.nodes[three.active(|_| true).await].cluster.sites().put_site(&store, EnrolmentPolicy::Open).await
    })
    .await;
    // Slow the network, so that the partition usually falls between confirming the leadership and committing the
    // deletion mark.
    three.wires.set_weather(NetworkImpairment { delay: Duration::from_millis(100), lost_every: None });
    let removal = tokio::spawn({
        let (cluster, store) = (cluster.clone(), store.clone());
        async move { cluster.sites().remove_site(&store, true).await.map(drop) }
    });
    let begun = Instant::now();
    for number in 0.. {
        let (answer, answered) = std::sync::mpsc::channel();
        // Once the site's gate is closed, the command is refused immediately. Such a refusal shows that the deletion
        // has begun.
        let reply = ReplyHandle::once(move |put| drop(answer.send(put)));
        cluster.submit(&twin(&format!("late-{number}")), put_in(&store), 10, reply);
        if removal.is_finished() || matches!(answered.try_recv(), Ok(Err(Refusal::Busy { .. }))) {
            break;
        }
        assert!(begun.elapsed() < PATIENCE, "the gate stays open");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    three.wires.cut(three.nodes[old].socket, PartitionKind::BothWays);
    let answer = tokio::time::timeout(PATIENCE, removal).await.expect("it waits until this node leads again").unwrap();
    three.wires.set_weather(NetworkImpairment::default());
    three.wires.heal();
    three.whole().await;
    assert_matches!(answer, Ok(()) | Err(Refusal::Unavailable { .. }));
    answer.is_err()
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn partitioned_leader_answers_unavailable_instead_of_stale_refusals() {
    let three = Three::start().await;
    let begun = Instant::now();
    let (store, nowhere) = (site("store-1"), site("nowhere"));
    let (known, unknown) = (GatewayName::new("g").unwrap(), GatewayName::new("h").unwrap());
    let token = |name: &str| TokenRequest {
        group: None,
        name: TokenName::new(name).unwrap(),
        scope: TokenScope::Operate,
        lives_for: None,
        policy_site: None,
        site: None,
    };
    make_site(&three, |_| true, &store, 1).await;
    surely(async || {
        match three.nodes[three.active(|_| true).await].cluster.sites().add_gateway(&store, &known, None).await {
            // The first attempt succeeded, but its response was lost.
            Ok(_) | Err(Refusal::GatewayExists { .. }) => Ok(()),
            Err(refusal) => Err(refusal),
        }
    })
    .await;
    let (client, lamp, no_lamp) = ([7; 32], twin("l-0"), twin("l-1"));
    surely(async || {
        let cluster = &three.nodes[three.active(|_| true).await].cluster;
        cluster.mqtt_devices().grant_thing_access(&store, &client, ThingAccess::Thing(&lamp)).await
    })
    .await;

    let asked = async |node: usize| {
        let cluster = &three.nodes[node].cluster;
        let (sites, devices) = (cluster.sites(), cluster.mqtt_devices());
        let no_token = TokenName::new("gone").unwrap();
        let of_tokens = |error| match error {
            TokenError::Refused(refusal) => refusal,
            // The test only distinguishes `Unavailable` from all other refusals, so the exact variant does not matter.
            other => Refusal::Invalid { message: other.to_string() },
        };
        let from_rejection = |not| match not {
            TokenRejection::Unavailable(refusal) => refusal,
            // A client treats any other rejection as permanent.
            other => Refusal::Invalid { message: format!("{other:?}") },
        };
        let here = TwinQuery { site: Some(nowhere.clone()), after: None, limit: 1 };
        let gateway = GatewayId { site: store.clone(), name: unknown.clone() };
        let asked: Vec<LocalBoxFuture<'_, Result<(), Refusal>>> = vec![
            Box::pin(async { cluster.registry().revoke_token(&no_token).await.map_err(of_tokens) }),
            Box::pin(async { cluster.registry().add_token(token("ci"), None).await.map(drop).map_err(of_tokens) }),
            Box::pin(async { cluster.registry().admit_proven("twm.since.x").await.map(drop).map_err(from_rejection) }),
            Box::pin(async {
                cluster.registry().admit_policy(&no_token, |_| true).await.map(drop).map_err(from_rejection)
            }),
            Box::pin(async { cluster.sites().add_gateway(&store, &known, None).await.map(drop) }),
            Box::pin(async { cluster.sites().add_gateway(&nowhere, &known, None).await.map(drop) }),
            Box::pin(sites.remove_gateway(&store, &unknown)),
            Box::pin(sites.remove_gateway(&nowhere, &known)),
            Box::pin(async { cluster.sites().remove_gateway_with_twins(&store, &unknown).await.map(drop) }),
            Box::pin(async {
                cluster.sites().rotate_gateway(&store, &unknown, CredentialKind::Secret, PATIENCE, None).await.map(drop)
            }),
            Box::pin(sites.end_old_key(&nowhere, &known)),
            Box::pin(async { cluster.call(&twin("t"), put_in(&nowhere), 10).await.map(drop) }),
            Box::pin(async { cluster.list_twins(here).await.map(drop) }),
            Box::pin(async { cluster.sites().devices(&nowhere, None, 1).await.map(drop) }),
            Box::pin(async { cluster.sites().change_devices(&nowhere, &[twin("t")], &[]).await.map(drop) }),
            Box::pin(async { cluster.sites().remove_site(&nowhere, false).await.map(drop) }),
            Box::pin(devices.check_thing_access(&nowhere, &client, &lamp)),
            Box::pin(devices.grant_thing_access(&nowhere, &client, ThingAccess::AllThings)),
            Box::pin(devices.grant_thing_access(&store, &client, ThingAccess::Thing(&no_lamp))),
            Box::pin(async {
                let invited = cluster.registry().invite_node(String::new(), Some("n9".to_owned())).await;
                invited.map(drop).map_err(Refusal::from)
            }),
            Box::pin(async {
                // A gateway treats `None` as a permanent refusal.
                let credential = cluster.gateway_backend().credential(&gateway).await?;
                let not_found = || Refusal::GatewayNotFound { site: store.clone(), name: unknown.clone() };
                credential.map(drop).ok_or_else(not_found)
            }),
        ];
        futures_util::future::join_all(asked).await.into_iter().filter_map(Result::err).collect::<Vec<_>>()
    };
    let is_unavailable = |refusal: &Refusal| matches!(refusal, Refusal::Unavailable { .. });
    // The first call of `asked` creates the token, so that later calls are refused as duplicates.
    let old = loop {
        let leads = three.active(|_| true).await;
        if !asked(leads).await.iter().any(is_unavailable) {
            break leads;
        }
        assert!(begun.elapsed() < PATIENCE, "while it leads it says what is wrong");
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    three.wires.cut(three.nodes[old].socket, PartitionKind::BothWays);
    // The old leader believes that it leads until its lease expires. In that window it could answer from stale state.
    let refused = asked(old).await;
    assert_eq!(refused.len(), 21, "{refused:?}");
    for (at, refusal) in refused.iter().enumerate() {
        assert!(is_unavailable(refusal), "{at}: {refusal:?}");
    }
    three.wires.heal();
    until("one leads", || three.nodes.iter().any(|node| node.cluster.is_ready())).await;
    three.stop().await;
}
