//! Tests with unreachable receivers, wrong configurations and bad items.

use super::world::{HANG, OK, SinkModel, failing_bad, items};

const HOUR_S: u64 = 3600;

#[test]
fn one_sites_failing_item_delays_no_other_site() {
    for batch_max in [1, 64] {
        for response in [HANG, (400, None), (404, None), (500, None), (503, None), (503, Some(120)), (429, None)] {
            for age_s in [0, 1, 20, HOUR_S] {
                let mut world = SinkModel::new(batch_max, failing_bad(response));
                world.add("c", 1, "");
                world.run(1);
                world.add("a", 30, "bad");
                world.run(age_s);
                for _ in 0..20 {
                    let delay_s = world.delay_of("b", "");
                    assert!(delay_s < 2.0, "{batch_max} {response:?} {age_s}: {delay_s}");
                }
                assert!(response.0 == 400 || world.dropped.is_empty());
                assert!(response.0 == 400 || world.schedule.failure() == Some(format!("site a: {}", response.0)));
            }
        }
    }
}

#[test]
fn an_item_is_given_up_after_a_day_of_others_succeeding() {
    for batch_max in [1, 64] {
        let mut world = SinkModel::new(batch_max, failing_bad((500, None)));
        for (count, text) in [(5, ""), (1, "bad"), (5, "")] {
            world.add("a", count, text);
        }
        world.run(48 * HOUR_S);
        for _ in 0..24 * 6 {
            assert!(world.dropped.is_empty());
            world.add("b", 1, "");
            world.run(600);
        }
        for _ in 0..12 {
            world.add("b", 1, "");
            world.run(600);
        }
        assert_eq!(world.dropped, ["a:6 bad"]);
        assert_eq!(world.accepted_of("a"), [items("a", 1..=5), vec!["a:gap".to_owned()], items("a", 7..=11)].concat());
        assert_eq!(world.schedule.failure(), None);
    }
}

#[test]
fn an_outage_does_not_count_towards_giving_up() {
    let mut world = SinkModel::new(1, failing_bad((500, None)));
    world.add("a", 1, "bad");
    world.run(1);
    world.delay_of("b", "");
    world.receiver = Box::new(|_, _| (500, None));
    for site in ["b", "c", "d"] {
        world.add(site, 1, "");
    }
    world.run(25 * HOUR_S);
    world.receiver = Box::new(failing_bad((500, None)));
    world.run(HOUR_S);
    assert_eq!((world.accepted.len(), world.dropped.len()), (4, 0));
}

#[test]
fn a_dead_or_misconfigured_receiver_gets_few_probes_and_nothing_is_lost() {
    for batch_max in [1, 64] {
        for response in [HANG, (400, None), (401, None), (429, None), (500, None), (503, None)] {
            for sites in [1, 200] {
                let mut world = SinkModel::new(batch_max, move |_, _| response);
                for site in 0..sites {
                    world.add(&format!("s{site}"), 20, "");
                }
                world.run(HOUR_S);
                let first_hour = world.requests;
                world.run(HOUR_S);
                // After a rejected probe, the sender bisects its batch, and then sends a witness.
                let each = if response.0 == 400 { 2 + batch_max.ilog2() as usize } else { 1 };
                let case = format!("{batch_max} {response:?} {sites}: {first_hour}, {}", world.requests);
                assert!(first_hour <= 40 * each && world.requests - first_hour <= 13 * each, "{case}");
                assert_eq!(world.schedule.failure(), Some(response.0.to_string()), "{case}");

                world.receiver = Box::new(|_, _| OK);
                world.run(330);
                assert_eq!(world.accepted.len(), 20 * sites, "{case}");
                assert_eq!(world.accepted_of("s0:"), items("s0", 1..=20), "{case}");
                assert_eq!(world.schedule.failure(), None);
            }
        }
    }
}

#[test]
fn an_item_that_needs_no_request_is_no_evidence() {
    let mut world = SinkModel::new(1, |_, _| (400, None));
    world.add("a", 3, "");
    for site in ["a", "b"] {
        world.add(site, 1, "notice");
        world.run(HOUR_S);
    }
    assert!(world.dropped.is_empty());
}

#[test]
fn a_deleted_sites_failing_item_is_given_up_soon() {
    let mut world = SinkModel::new(1, failing_bad((500, None)));
    world.add("default", 1, "adopted bad");
    for _ in 0..5 {
        world.delay_of("b", "");
    }
    assert_eq!(world.dropped.len(), 1);
}

#[test]
fn an_operator_ends_the_pause() {
    for response in [(500, None), (429, Some(300))] {
        let mut world = SinkModel::new(1, move |_, _| response);
        world.add("a", 3, "");
        world.run(HOUR_S + 10);
        world.receiver = Box::new(|_, _| OK);
        world.run(1);
        assert!(world.accepted.is_empty());
        world.schedule.retry_now();
        world.run(1);
        assert_eq!(world.accepted.len(), 3);
    }
}

#[test]
fn a_configuration_that_breaks_in_the_middle_of_a_backlog_drops_nothing() {
    for good in 0..30 {
        let mut requests = 0;
        let mut world = SinkModel::new(1, move |now_s, _| {
            requests += 1;
            if requests <= good || now_s > 100.0 { OK } else { (400, None) }
        });
        for site in ["a", "b", "c"] {
            world.add(site, 20, "");
        }
        world.run(400);
        for site in ["a", "b", "c"] {
            assert_eq!(world.accepted_of(site), items(site, 1..=20), "{good}");
        }
    }
}

#[test]
fn only_rejected_items_are_dropped_and_the_others_keep_their_order() {
    for batch_max in [1, 64] {
        for bad in [1, 2, 5] {
            let mut world = SinkModel::new(batch_max, failing_bad((400, None)));
            for (count, text) in [(7, ""), (bad, "bad"), (7, "")] {
                world.add("a", count, text);
            }
            world.run(10);
            assert_eq!(world.dropped.len(), bad);
            let mut accepted = world.accepted_of("a");
            assert_eq!(accepted.extract_if(.., |item| *item == "a:gap").count(), 1);
            assert_eq!(accepted, items("a", (1..=7).chain(8 + bad..15 + bad)));
        }
    }
}

#[test]
fn a_sites_last_item_is_dropped_once_anything_else_is_accepted() {
    for site in ["a", "b"] {
        let mut world = SinkModel::new(1, failing_bad((400, None)));
        world.add("a", 1, "bad");
        world.run(HOUR_S);
        assert!(world.dropped.is_empty());
        assert!(world.delay_of(site, "") < 0.1);
        assert_eq!(world.dropped, ["a:1 bad"]);
    }
}

#[test]
fn a_long_run_of_bad_items_does_not_block_its_site() {
    let mut world = SinkModel::new(1, failing_bad((400, None)));
    world.add("a", 500, "bad");
    world.add("a", 1, "");
    world.run(120);
    assert_eq!((world.dropped.len(), world.accepted_of("a")), (500, vec!["a:501", "a:gap"]));
}

#[test]
fn a_receiver_that_rejects_gap_messages_gets_everything_else() {
    let mut world =
        SinkModel::new(1, |_, item| if item.contains("bad") || item.contains("gap") { (400, None) } else { OK });
    world.add("a", 1, "bad");
    world.add("a", 5, "");
    world.run(10);
    assert_eq!(world.accepted_of("a"), items("a", 2..=6));
    assert_eq!(world.schedule.failure(), None);
}

#[test]
fn a_witness_that_overtook_a_good_item_is_repeated_after_it() {
    let mut requests = 0;
    // The receiver rejects the first request, and the first retry of the same item.
    let mut world = SinkModel::new(1, move |_, _| {
        requests += 1;
        if requests == 1 || requests == 3 { (400, None) } else { OK }
    });
    world.add("a", 3, "");
    world.run(10);
    assert_eq!(world.accepted_of("a"), items("a", [2, 1, 2, 3]));
}
