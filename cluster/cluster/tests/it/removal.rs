//! Deletion of sites and gateways, and the state that is retained about them afterwards.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use twin_cluster::limits::{ACTIVATORS, GRAIN_SHARDS};
use twin_cluster::{CellHandle, EnrolmentPolicy};
use twin_cluster_harness::world::{World, document, twin};
use twin_core::command::{CommandAnswer, LatestAttachment, Precondition, TwinCommand};
use twin_core::grain::ReplyHandle;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::numbers::{AttachmentNo, Boot, OutboxId};
use twin_core::refusal::Refusal;
use twin_query_engine::ExportQuery;
use twin_query_engine::QueryEngine;
use twin_testkit::wait_for;
use twin_transports::auth::GatewayKey;
use twin_transports::frames::device::Call;
use twin_transports::link::LinkRoute;
use twin_transports::server::{Downlink, SessionBackend as _, VerifiedHello};

use crate::lead_lost::put_in;

/// A downlink that records the code with which its session was closed.
#[derive(Default)]
struct Link(Mutex<Option<&'static str>>);

impl Downlink for Link {
    fn desired_changed(&self, _: &TwinId) {}
    fn roamed(&self, _: &TwinId, _: LatestAttachment) {}
    fn call(&self, _: Call) -> bool {
        false
    }
    fn close(&self, code: &'static str, _: &str) {
        *self.0.lock() = Some(code);
    }
}

fn site(id: &str) -> SiteId {
    SiteId::new(id).unwrap()
}

fn hello(gateway: &GatewayId, outbox: u8, boot: u64, nonce: u8) -> VerifiedHello {
    VerifiedHello {
        gateway: gateway.clone(),
        outbox: OutboxId([outbox; 16]),
        boot: Boot::new(boot),
        boot_nonce: [nonce; 16],
        agent: String::new(),
        peer: String::new(),
        way: LinkRoute::Direct,
        lan: None,
        follows_outage: false,
        key: GatewayKey::Secret([0; 32]),
        ends_at: None,
    }
}

async fn twins_of(cluster: &CellHandle, site: &SiteId) -> usize {
    let query = ExportQuery { site: Some(site.clone()), limit: 1000, ..ExportQuery::default() };
    QueryEngine::new(cluster.feature_context()).export(query).await.unwrap().twins.len()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn recreated_gateway_cannot_connect_with_a_stale_outbox() {
    let world = World::new().await;
    let gateway = GatewayId { site: SiteId::default_site(), name: GatewayName::new("g").unwrap() };
    let open = async |world: &World, hello: VerifiedHello| {
        // Pretend that the hello was verified with the current key.
        let credential = world.cluster.gateway_backend().credential(&hello.gateway).await.unwrap();
        let hello = VerifiedHello { key: credential.map_or(hello.key, |credential| credential.key), ..hello };
        let link = Arc::new(Link::default());
        world.cluster.gateway_backend().open_session(hello, link.clone()).await.map(|_| link)
    };
    let made = world.cluster.sites().add_gateway(&gateway.site, &gateway.name, None).await.unwrap();
    open(&world, hello(&gateway, 1, 5, 5)).await.unwrap();
    let link = open(&world, hello(&gateway, 2, 1, 1)).await.unwrap();
    world.cluster.sites().remove_gateway(&gateway.site, &gateway.name).await.unwrap();
    assert_eq!(*link.0.lock(), Some("revoked"));
    assert!(world.cluster.sites().site(&gateway.site).await.unwrap().gateways.is_empty());
    assert!(world.cluster.gateway_backend().credential(&gateway).await.unwrap().is_none());
    let gone = Refusal::GatewayNotFound { site: gateway.site.clone(), name: gateway.name.clone() };
    assert_eq!(open(&world, hello(&gateway, 2, 2, 2)).await.err(), Some(gone.clone()));
    assert_eq!(world.cluster.sites().remove_gateway(&gateway.site, &gateway.name).await, Err(gone));

    let world = world.restart().await;
    let again = world.cluster.sites().add_gateway(&gateway.site, &gateway.name, None).await.unwrap();
    assert_ne!(again.secret, made.secret);
    for (outbox, boot, nonce) in [(1, 9, 9), (2, 1, 7)] {
        let refused = open(&world, hello(&gateway, outbox, boot, nonce)).await.err();
        assert_matches!(refused, Some(Refusal::StaleBoot { .. }), "outbox {outbox} boot {boot}: {refused:?}");
    }
    open(&world, hello(&gateway, 2, 2, 2)).await.unwrap();
    open(&world, hello(&gateway, 3, 1, 1)).await.unwrap();
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_deletion_resumes_after_a_restart() {
    let world = World::new().await;
    let store = site("store-1");
    world.cluster.sites().put_site(&store, EnrolmentPolicy::Open).await.unwrap();
    world.cluster.sites().add_gateway(&store, &GatewayName::new("g").unwrap(), None).await.unwrap();
    let mut before = None;
    for number in 0..300 {
        before = Some(document(world.cluster.call(&twin(&format!("l-{number}")), put_in(&store), 10).await));
    }
    // Start the deletion without waiting for it.
    world.cluster.sites().remove_site(&store, true).await.unwrap();
    let refused = world.cluster.call(&twin("new"), put_in(&store), 10).await;
    assert_matches!(refused, Err(Refusal::SiteDeleting { .. } | Refusal::SiteNotFound { .. }));

    let world = world.restart().await;
    wait_for("the site is deleted", async || world.cluster.sites().site(&store).await, Result::is_err)
        .await
        .unwrap_err();
    assert_eq!(twins_of(&world.cluster, &store).await, 0);
    assert!(world.cluster.sites().put_site(&store, EnrolmentPolicy::Open).await.unwrap());
    let view = world.cluster.sites().site(&store).await.unwrap();
    assert_eq!((view.gateways.len(), view.epoch, view.deleting), (0, 2, false));
    let after = document(world.cluster.call(&twin("l-299"), put_in(&store), 10).await);
    assert!(after.incarnation > before.unwrap().incarnation);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn deletion_of_a_removed_gateways_twins_resumes_after_a_restart() {
    let world = World::new().await;
    let store = site("store-1");
    world.cluster.sites().put_site(&store, EnrolmentPolicy::Open).await.unwrap();
    let [gone, other] = ["gone", "other"].map(|name| {
        let mut sender = twin_cluster_harness::world::sender(name);
        sender.gateway.site = store.clone();
        sender
    });
    for sender in [&gone, &other] {
        world.cluster.sites().add_gateway(&store, &sender.gateway.name, None).await.unwrap();
    }
    for number in 0..300 {
        let sender = if number % 10 == 0 { &other } else { &gone };
        let command = TwinCommand::Attach {
            sender: sender.clone(),
            saw: AttachmentNo::new(0),
            may_create: true,
            is_new: true,
            knows: <_>::default(),
        };
        let (answer, answered) = tokio::sync::oneshot::channel();
        let reply = ReplyHandle::once(move |attached| answer.send(attached).unwrap());
        world.cluster.gateway_backend().submit_urgent(&twin(&format!("l-{number}")), command, 100, reply);
        assert_matches!(answered.await.unwrap(), Ok(CommandAnswer::Attached { .. }));
    }
    // Start the deletion without waiting for it. The node stops long before it finishes.
    world.cluster.sites().remove_gateway_with_twins(&store, &gone.gateway.name).await.unwrap();

    let world = world.restart().await;
    wait_for("the gateway's twins are deleted", async || twins_of(&world.cluster, &store).await, |left| *left <= 30)
        .await;
    // A repeated request completes, and leaves the other gateway's twins alone.
    let again = world.cluster.sites().remove_gateway_with_twins(&store, &gone.gateway.name).await.unwrap();
    again.done().await.unwrap();
    assert_eq!(twins_of(&world.cluster, &store).await, 30, "those of the other gateway");
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn twin_creation_racing_with_site_deletion_has_one_winner() {
    let world = World::new().await;
    let store = site("store-1");
    let (mut came, mut went) = (0, 0);
    for round in 0..200 {
        world.cluster.sites().put_site(&store, EnrolmentPolicy::Open).await.unwrap();
        let id = twin(&format!("l-{round}"));
        let put = world.cluster.call(&id, put_in(&store), 10);
        let remove = async {
            // Vary the timing of the race.
            for _ in 0..round % 7 {
                tokio::task::yield_now().await;
            }
            world.cluster.sites().remove_site(&store, false).await
        };
        match tokio::join!(put, remove) {
            (Ok(_), Err(Refusal::SiteNotEmpty { .. })) => {
                came += 1;
                assert_eq!(twins_of(&world.cluster, &store).await, 1);
                world.cluster.call(&id, TwinCommand::Delete { precondition: Precondition::None }, 0).await.unwrap();
            }
            (Err(Refusal::Busy { .. } | Refusal::SiteNotFound { .. }), Ok(_)) => went += 1,
            other => panic!("round {round}: {other:?}"),
        }
    }
    println!("{came} came, {went} went");
    assert!(came > 0);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn attach_creates_no_twin_in_a_site_that_is_being_deleted() {
    let world = World::new().await;
    let store = site("store-1");
    world.cluster.sites().put_site(&store, EnrolmentPolicy::Open).await.unwrap();
    let mut sender = twin_cluster_harness::world::sender("g");
    sender.gateway.site = store.clone();
    let attach = |id: &str| {
        let (told, answer) = tokio::sync::oneshot::channel();
        let command = TwinCommand::Attach {
            sender: sender.clone(),
            saw: AttachmentNo::new(0),
            may_create: true,
            is_new: true,
            knows: <_>::default(),
        };
        let reply = twin_core::grain::ReplyHandle::once(move |answer| told.send(answer).unwrap());
        twin_transports::server::SessionBackend::submit(
            &world.cluster.gateway_backend(),
            &twin(id),
            command,
            100,
            reply,
        );
        async { answer.await.unwrap() }
    };
    assert_matches!(attach("a").await, Ok(CommandAnswer::Attached { .. }));
    let removal = world.cluster.sites().remove_site(&store, true).await.unwrap();
    let late: Vec<_> = (0..200).map(|n| attach(&format!("late-{n}"))).collect();
    for answer in late {
        let answer = answer.await;
        assert_matches!(answer, Err(Refusal::NotFound { .. }));
    }
    removal.done().await.unwrap();
    assert_eq!(twins_of(&world.cluster, &store).await, 0);
    assert_matches!(world.read("a").await, Err(Refusal::NotFound { .. }));
}

/// A site's deletion can begin while a PUT into the site has checked the site's row but has not committed. The test
/// stalls the PUT at that point, with a reply callback that blocks its grain, and checks that the deletion waits.
/// Otherwise the twin would be committed into a site that no longer exists.
#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn site_deletion_waits_for_a_twin_creation_in_flight() {
    let world = World::new().await;
    let store = site("store-1");
    world.cluster.sites().put_site(&store, EnrolmentPolicy::Open).await.unwrap();
    let late = twin("late");
    let (is_held, held) = std::sync::mpsc::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let hold = ReplyHandle::once(move |_| {
        is_held.send(()).unwrap();
        let _ = released.recv_timeout(Duration::from_secs(60));
    });
    world.cluster.submit(&late, TwinCommand::Read, 0, hold);
    tokio::task::spawn_blocking(move || held.recv_timeout(Duration::from_secs(60))).await.unwrap().unwrap();
    // Queue another command first, so that the PUT has to wait.
    world.cluster.submit(&late, TwinCommand::Read, 0, ReplyHandle::once(|_| ()));
    let (answer, answered) = tokio::sync::oneshot::channel();
    world.cluster.submit(&late, put_in(&store), 10, ReplyHandle::once(move |put| drop(answer.send(put))));

    let (cluster, going) = (world.cluster.clone(), store.clone());
    let mut removal = tokio::spawn(async move { cluster.sites().remove_site(&going, true).await?.done().await });
    // Once the deletion is requested, the gate admits no further twins.
    let begun = tokio::time::Instant::now();
    // Probe with twins of other activators, since the stalled twin's activator is blocked.
    let activator = |twin: &TwinId| twin_cluster::twin_hash(twin) as usize / GRAIN_SHARDS % ACTIVATORS;
    let others =
        (0..).map(|number| twin(&format!("other-{number}"))).filter(|other| activator(other) != activator(&late));
    for other in others {
        let refused = world.cluster.call(&other, put_in(&store), 10).await;
        match refused {
            Err(Refusal::Busy { what, .. }) if what.contains("about to be deleted") => break,
            Err(Refusal::SiteDeleting { .. } | Refusal::SiteNotFound { .. }) => break,
            _ => assert!(begun.elapsed() < Duration::from_secs(60), "the gate stays open: {refused:?}"),
        }
    }
    let early = tokio::time::timeout(Duration::from_millis(500), &mut removal).await;
    release.send(()).unwrap();
    if early.is_err() {
        removal.await.unwrap().unwrap();
    }
    document(answered.await.unwrap());
    let read = world.read("late").await;
    assert_matches!(read, Err(Refusal::NotFound { .. }), "it is in a site that is gone: {read:?}");
    assert!(early.is_err(), "the site was gone before what came into it was answered");
    assert_matches!(world.cluster.sites().site(&store).await, Err(Refusal::SiteNotFound { .. }));
    assert_eq!(twins_of(&world.cluster, &store).await, 0);
}
