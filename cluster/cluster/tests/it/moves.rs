//! Site moves between cells, while the nodes involved stop or lose their leaderships.

use std::assert_matches;
use std::time::{Duration, Instant};

use twin_cluster::event_ring::ObserverEvent;
use twin_cluster::{EnrolmentPolicy, MoveBreakpoint, TwinQuery};
use twin_cluster_harness::cells::{add_cell, ask, leader, make, make_site};
use twin_cluster_harness::moves::{Cells, led, new_site};
use twin_cluster_harness::nodes::{PATIENCE, Three};
use twin_cluster_harness::world::{document, twin};
use twin_core::command::{Precondition, TwinCommand};
use twin_core::ids::{GatewayId, GatewayName, SiteId};
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_testkit::until;
use twin_transports::server::SessionBackend as _;

/// Enough twins for a site's copy to have several parts.
const TWINS: usize = 1000;

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn moved_site_keeps_its_twins_gateways_device_list_and_twin_history() {
    let three = Three::start().await;
    let leads = three.active(|_| true).await;
    add_cell(&three, "berlin", (leads + 1) % 3).await;
    let cells = Cells::of(&three).await;
    let site = SiteId::new("store-17").unwrap();
    new_site(&cells.first, &site).await;
    for first in (0..TWINS).step_by(100) {
        let make_one = |number: usize| {
            let (cells, site, id) = (&cells, &site, format!("label-{number}"));
            async move { make(&cells.first, &id, site).await.unwrap() }
        };
        futures_util::future::join_all((first..first + 100).map(make_one)).await;
    }
    cells.set(&site, "label-7", 7).await;
    make(&cells.first, "gone", &site).await.unwrap();
    let version_before = cells.version(&site, "gone").await;
    let deleted = ask(&cells.first, "gone", || TwinCommand::Delete { precondition: Precondition::None }).await;
    assert_matches!(deleted, Ok(_) | Err(Refusal::NotFound { .. }));
    let gateway = GatewayName::new("g1").unwrap();
    led(&cells.first, async |leads| match leads.sites().add_gateway(&site, &gateway, None).await {
        // The first attempt succeeded, but its response was lost.
        Ok(_) | Err(Refusal::GatewayExists { .. }) => Ok(()),
        Err(refusal) => Err(refusal),
    })
    .await;
    led(&cells.first, async |leads| leads.sites().change_devices(&site, &[twin("listed")], &[]).await).await;

    let mut observation = cells.first[leader(&cells.first, |_| true).await].observe(None).await;
    let mut epoch = 0;
    for to in ["berlin", "first", "berlin"] {
        cells.move_to(&site, to).await;
        let (here, other) = if to == "first" { (&cells.first, &cells.berlin) } else { (&cells.berlin, &cells.first) };
        let view = led(here, async |leads| leads.sites().site(&site).await).await;
        assert_eq!((view.enrolment, view.gateways.len(), view.cell), (EnrolmentPolicy::List, 1, cells.id(to)));
        assert!(view.epoch > epoch, "owners rise");
        epoch = view.epoch;
        assert_eq!(led(here, async |leads| leads.sites().devices(&site, None, 10).await).await.0, [twin("listed")]);
        let mut listed = 0;
        let mut query = TwinQuery { site: Some(site.clone()), after: None, limit: 1000 };
        loop {
            let page = led(here, async |leads| leads.list_twins(query.clone()).await).await;
            listed += page.twins.len();
            let Some(next) = page.next else { break };
            query.after = Some(next);
        }
        assert_eq!(listed, TWINS);
        let of_seven = document(cells.ask(&site, "label-7", || TwinCommand::Read).await);
        assert_eq!(of_seven.desired.as_object().unwrap().get("v"), Some(&Value::from(7)));
        let history = led(here, async |leads| leads.history(&twin("label-7"), None).await).await;
        assert_eq!(history.iter().map(|entry| entry.version).collect::<Vec<_>>(), [of_seven.version]);
        let answer = cells.ask(&site, "gone", || TwinCommand::Read).await;
        assert_matches!(answer, Err(Refusal::NotFound { .. }));
        // The other cell does not have the site, and answers with a retryable refusal instead of "not found".
        let other = &other[leader(other, |_| true).await];
        let answer = other.call(&twin("label-7"), TwinCommand::Read, 10).await;
        assert!(answer.as_ref().is_err_and(|refusal| refusal.retry_after().is_some()), "{answer:?}");
        let refusal = other.history(&twin("label-7"), None).await.unwrap_err();
        assert!(refusal.retry_after().is_some() && !refusal.to_string().contains(site.as_str()), "{refusal}");
        assert!(other.sites().site(&site).await.is_err_and(|refusal| refusal.retry_after().is_some()));
    }

    // The observer gets only the markers of the site's departure and return. Its stream ends early if the leadership
    // has moved.
    while let Ok(Ok(heard)) = tokio::time::timeout(Duration::from_millis(100), observation.events.recv()).await {
        assert_matches!(
            heard.event,
            ObserverEvent::Departure { is_deleted: false, .. } | ObserverEvent::Arrival(_),
            "the twins live on: {heard:?}"
        );
    }
    cells.set(&site, "gone", 1).await;
    let version = cells.version(&site, "gone").await;
    assert!(version > version_before, "{version} follows {version_before}");
    drop(cells);
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn site_move_survives_leader_changes_in_both_cells_between_its_steps() {
    let mut three = Three::start().await;
    let leads = three.active(|_| true).await;
    add_cell(&three, "berlin", (leads + 1) % 3).await;
    let points = [
        MoveBreakpoint::Begun,
        MoveBreakpoint::Sealed,
        MoveBreakpoint::Copied,
        MoveBreakpoint::Committed,
        MoveBreakpoint::Opened,
        MoveBreakpoint::Left,
    ];
    let mut left = points.as_slice();
    for number in 0.. {
        let Some((&point, later)) = left.split_first() else { break };
        assert!(number < 2 * points.len(), "no move is held at {point:?}");
        let cells = Cells::of(&three).await;
        let site = SiteId::new(&format!("store-{number}")).unwrap();
        let id = |twin: usize| format!("label-{number}-{twin}");
        new_site(&cells.first, &site).await;
        for twin in 0..20 {
            make(&cells.first, &id(twin), &site).await.unwrap();
            cells.set(&site, &id(twin), 1).await;
        }
        let version_before = cells.version(&site, &id(0)).await;
        cells.first.iter().for_each(|node| node.registry().hold_moves(Some(point)));
        cells.begin(&site, "berlin", "a test").await;
        let held = || cells.first.iter().position(|node| node.registry().holds_move());
        let at = tokio::select! {
            at = until("the move is held", held) => at,
            // On a heavily loaded machine, the move may be cancelled before the breakpoint, or the next leader may
            // continue it past the breakpoint.
            _ = cells.settled(&site, "berlin") => continue,
        };
        left = later;
        if point != MoveBreakpoint::Begun && point != MoveBreakpoint::Left {
            let old = &cells.first[at];
            let refused = old.call(&twin(&id(0)), TwinCommand::Read, 10).await;
            assert!(refused.as_ref().is_err_and(|refusal| refusal.retry_after().is_some()), "{point:?}: {refused:?}");
        }
        if point == MoveBreakpoint::Committed {
            // The new cell must not answer "not found" for an id without a claim: if its registry replica is outdated,
            // the arriving site's twins also appear to have no claims.
            let new = &cells.berlin[leader(&cells.berlin, |_| true).await];
            let refused = new.call(&twin("unclaimed"), TwinCommand::Read, 10).await;
            assert!(refused.as_ref().is_err_and(|refusal| refusal.retry_after().is_some()), "{refused:?}");
            // The refusal must not be `Busy`, which makes a gateway back off further each time.
            let gateway = GatewayId { site: site.clone(), name: GatewayName::new("g1").unwrap() };
            let hello = cells.first[at].gateway_backend().credential(&gateway).await.map(|_| ());
            // `Ok` is possible too, if a new leader of the registry has already continued the move.
            assert_matches!(hello, Ok(()) | Err(Refusal::Unavailable { .. }));
        }
        drop(cells);

        // Restart the node that drives the move, which leads both the registry and the old cell. Also change the new
        // cell's leader.
        three.restart(at).await;
        let cells = Cells::of(&three).await;
        cells.berlin[leader(&cells.berlin, |_| true).await].usurp().await;
        cells.first.iter().for_each(|node| node.registry().hold_moves(None));
        let place = cells.settled(&site, "berlin").await;
        if place.cell == "first" {
            // On a heavily loaded machine, the move may have been cancelled after ten seconds without progress.
            assert!(place.reason.is_some_and(|reason| reason.starts_with("stayed: ")), "{point:?}");
            cells.move_to(&site, "berlin").await;
        }
        for twin in 0..20 {
            let document = document(cells.ask(&site, &id(twin), || TwinCommand::Read).await);
            assert_eq!(document.desired.as_object().unwrap().get("v"), Some(&Value::from(1)), "{point:?} {twin}");
        }
        assert_eq!(cells.version(&site, &id(0)).await, version_before);
        cells.set(&site, &id(0), 2).await;
        assert_eq!(cells.version(&site, &id(0)).await, version_before + 1);
    }
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn move_cancelled_after_the_seal_leaves_the_site_writable_in_its_old_cell() {
    let three = Three::start().await;
    let leads = three.active(|_| true).await;
    add_cell(&three, "berlin", (leads + 1) % 3).await;
    let cells = Cells::of(&three).await;
    let site = SiteId::new("store-17").unwrap();
    new_site(&cells.first, &site).await;
    make(&cells.first, "label", &site).await.unwrap();

    // The operator cancels the move by moving the site back.
    cells.first.iter().for_each(|node| node.registry().hold_moves(Some(MoveBreakpoint::Sealed)));
    cells.begin(&site, "berlin", "").await;
    until("the move is held", || cells.first.iter().any(|node| node.registry().holds_move())).await;
    cells.begin(&site, "first", "").await;
    cells.first.iter().for_each(|node| node.registry().hold_moves(None));
    let place = cells.settled(&site, "first").await;
    assert_eq!((&*place.cell, place.since), ("first", None));
    assert!(place.reason.as_ref().is_some_and(|reason| reason.starts_with("stayed: ")), "{place:?}");
    cells.set(&site, "label", 1).await;
    cells.move_to(&site, "berlin").await;
    assert_eq!(document(cells.ask(&site, "label", || TwinCommand::Read).await).desired_version.get(), 2);

    let refused = cells.first[0].registry().move_site(&SiteId::default_site(), cells.id("berlin"), String::new()).await;
    assert_matches!(refused, Err(Refusal::Invalid { .. } | Refusal::Unavailable { .. }));
    let reason = "x".repeat(257);
    let refused =
        cells.first[leader(&cells.first, |_| true).await].registry().move_site(&site, cells.id("first"), reason).await;
    assert!(refused.is_err(), "a reason has a bound");
    drop(cells);
    three.stop().await;
}

/// A seeded xorshift random number generator.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) as usize % bound
    }
}

/// Creates or updates a twin in `site`. Returns the twin's desired version, or `Err` with the other site that already
/// has the id.
async fn claim(cells: &Cells, site: &SiteId, id: &str, value: i64) -> Result<u64, SiteId> {
    let desired = twin_core::json::parse(format!("{{\"v\":{value}}}").as_bytes(), "desired").unwrap();
    let put = || TwinCommand::put(Some(site.clone()), Value::empty_object(), desired.clone());
    match cells.ask(site, id, put).await {
        Ok(answer) => Ok(document(Ok(answer)).desired_version.get()),
        Err(Refusal::OtherSite { site }) => Err(site),
        Err(refusal) => panic!("{refusal}"),
    }
}

/// Repeatedly races two sites to create a twin with the same id, and sometimes deletes the twin. Runs at least 25
/// steps, and then continues until `may_end` returns `true`.
async fn race_for_id(cells: &Cells, id: &str, sites: &[SiteId], mut random: Random, may_end: impl Fn() -> bool) {
    let (mut owner, mut highest): (Option<SiteId>, u64) = (None, 0);
    for step in (0..i64::MAX).take_while(|step| *step < 25 || !may_end()) {
        if let Some(site) = owner.clone().filter(|_| random.below(3) == 0) {
            let deleted = cells.ask(&site, id, || TwinCommand::Delete { precondition: Precondition::None }).await;
            assert_matches!(deleted, Ok(_) | Err(Refusal::NotFound { .. }));
            owner = None;
            continue;
        }
        let (one, other) = (random.below(sites.len()), random.below(sites.len()));
        let (one, other) = (&sites[one], &sites[other]);
        let (by_one, by_other) = tokio::join!(claim(cells, one, id, 2 * step), claim(cells, other, id, 2 * step + 1));
        let won = match (&by_one, &by_other) {
            (Ok(_), Ok(_)) if one == other => one,
            (Ok(_), Err(winner)) => {
                assert_eq!(winner, one, "{id} {step}");
                one
            }
            (Err(winner), Ok(_)) => {
                assert_eq!(winner, other, "{id} {step}");
                other
            }
            (Err(of_one), Err(of_other)) => {
                assert_eq!(of_one, of_other, "{id} {step}");
                of_one
            }
            both => panic!("{id} {step}: twins in two sites: {both:?}"),
        };
        assert!(owner.as_ref().is_none_or(|owner| owner == won), "{id} {step}: {owner:?} had it, and {won} has it");
        owner = Some(won.clone());
        for version in [by_one, by_other].into_iter().flatten() {
            assert!(version > highest || one == other, "{id} {step}: {version} follows {highest}");
            highest = highest.max(version);
        }
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn twin_id_belongs_to_one_site_and_its_versions_rise_while_moving_sites_compete_for_it() {
    let three = Three::start().await;
    let leads = three.active(|_| true).await;
    add_cell(&three, "berlin", (leads + 1) % 3).await;
    let cells = Cells::of(&three).await;
    let sites = ["default", "store-1", "store-2"].map(|site| SiteId::new(site).unwrap());
    for site in &sites[1..] {
        new_site(&cells.first, site).await;
    }
    let ends = std::sync::atomic::AtomicBool::new(false);
    let (moved, begun) = (std::cell::Cell::new(0_usize), Instant::now());
    // Keep racing until enough moves have completed, however slow they are.
    let may_end = || moved.get() > 3 || begun.elapsed() > PATIENCE;
    let races = async {
        let races = (1..=6).map(|seed| {
            let random = Random(seed * 0x9e37_79b9);
            let (cells, sites) = (&cells, &sites);
            async move { race_for_id(cells, &format!("id-{seed}"), sites, random, may_end).await }
        });
        futures_util::future::join_all(races).await;
        ends.store(true, std::sync::atomic::Ordering::Relaxed);
    };
    let moves = async {
        let mut random = Random(7);
        while !ends.load(std::sync::atomic::Ordering::Relaxed) {
            let site = &sites[1 + random.below(2)];
            let to = ["first", "berlin"][random.below(2)];
            cells.begin(site, to, "").await;
            if random.below(6) == 0 {
                let cells = if random.below(2) == 0 { &cells.first } else { &cells.berlin };
                cells[leader(cells, |_| true).await].usurp().await;
            }
            if cells.settled(site, to).await.cell == to {
                moved.set(moved.get() + 1);
            }
        }
    };
    tokio::join!(moves, races);
    assert!(moved.get() > 3, "{} moves", moved.get());
    drop(cells);
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn twin_ids_of_a_deleted_site_are_free_for_other_sites_and_the_recreated_site() {
    let three = Three::start().await;
    let leads = three.active(|_| true).await;
    add_cell(&three, "berlin", (leads + 1) % 3).await;
    let cells = Cells::of(&three).await;
    let (site, default) = (SiteId::new("store-17").unwrap(), SiteId::default_site());
    make_site(&cells.berlin, &site).await;
    for id in ["one", "two"] {
        make(&cells.berlin, id, &site).await.unwrap();
        cells.set(&site, id, 1).await;
    }
    let before = cells.version(&site, "one").await;
    let refused = make(&cells.first, "one", &default).await;
    assert_eq!(refused, Err(Refusal::OtherSite { site: site.clone() }));
    cells.move_to(&site, "first").await;
    let begun = Instant::now();
    loop {
        let leads = &cells.first[leader(&cells.first, |_| true).await];
        let removed = match leads.sites().remove_site(&site, true).await {
            Ok(removal) => removal.done().await,
            Err(refusal) => Err(refusal),
        };
        match removed {
            Ok(()) | Err(Refusal::SiteNotFound { .. }) => break,
            Err(refusal) => assert!(begun.elapsed() < PATIENCE, "{refusal}"),
        }
    }

    let now = document(make(&cells.first, "one", &default).await).desired_version.get();
    assert!(now > before, "{now} follows {before}");
    make_site(&cells.berlin, &site).await;
    let now = document(make(&cells.berlin, "two", &site).await).desired_version.get();
    assert!(now > before, "{now} follows {before}");
    assert_eq!(make(&cells.berlin, "one", &site).await, Err(Refusal::OtherSite { site: default }));
    drop(cells);
    three.stop().await;
}
