//! Tests of rate limits, and of fairness between sites.

use super::world::{OK, SinkModel, items, limited};

#[test]
fn a_limited_receiver_gets_four_fifths_of_its_rate_in_each_sites_order() {
    let mut slow = Vec::new();
    for per_second in [0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0] {
        for burst in [1.0, 3.0, 20.0] {
            for refusal in [(429, Some(1)), (429, None), (503, Some(1)), (503, None)] {
                for sites in [1, 20] {
                    let mut world = SinkModel::new(1, limited(per_second, burst, refusal));
                    let possible = per_second * 300.0 + burst;
                    for site in 0..sites {
                        world.add(&format!("s{site}"), possible as usize / sites + 1, "");
                    }
                    world.run(300);
                    let first = world.accepted_of("s0:");
                    assert_eq!(first, items("s0", 1..=first.len()));
                    let share = world.accepted.len() as f64 / possible;
                    let requests_each = world.requests as f64 / world.accepted.len() as f64;
                    if share < 0.8 || requests_each > 3.0 {
                        slow.push(format!("{per_second}/s {burst} {refusal:?} {sites}: {share:.2} {requests_each:.1}"));
                    }
                }
            }
        }
    }
    assert!(slow.is_empty(), "{slow:#?}");
}

#[test]
fn a_fixed_window_is_used_up_and_its_retry_after_is_obeyed() {
    let mut counts = [0; 11];
    let mut world = SinkModel::new(1, move |now_s, _| {
        let count = &mut counts[now_s as usize / 60];
        *count += 1;
        assert!(*count <= 31, "a request within the pause");
        if *count <= 30 { OK } else { (429, Some(60 - now_s as u64 % 60)) }
    });
    world.add("a", 1000, "");
    world.run(600);
    assert_eq!(world.accepted.len(), 300);
}

#[test]
fn sites_take_turns_and_a_critical_alarm_goes_first() {
    let mut world = SinkModel::new(1, limited(1.0, 3.0, (429, Some(1))));
    for site in 0..20 {
        world.add(&format!("s{site:02}"), 10, "");
    }
    world.add("moving", 1, "critical");
    world.run(10);
    assert!(world.delay_of("z", "critical") < 2.0);
    world.run(30);
    let counts = (0..20).map(|site| world.accepted_of(&format!("s{site:02}:")).len());
    assert!(counts.clone().all(|count| (3..=4).contains(&count)), "{:?}", counts.collect::<Vec<_>>());
    assert_eq!(world.schedule.failure(), None);
    assert!(world.accepted_of("moving").is_empty());
}

#[test]
fn a_rate_that_others_use_up_is_retried_as_the_receiver_asks() {
    for sites in [1, 50] {
        let mut world = SinkModel::new(1, |now_s, _| if now_s < 600.0 { (429, Some(1)) } else { OK });
        for site in 0..sites {
            world.add(&format!("s{site}"), 1, "");
        }
        world.run(600);
        assert!(world.requests < 700, "{}", world.requests);
        world.run(2);
        assert_eq!(world.accepted.len(), sites);
    }
}

#[test]
fn the_pace_recovers_when_a_limit_is_lifted() {
    let mut world = SinkModel::new(1, limited(2.0, 1.0, (429, Some(1))));
    world.add("a", 5000, "");
    world.run(60);
    world.receiver = Box::new(|_, _| OK);
    world.run(180);
    assert_eq!(world.accepted.len(), 5000);
}

#[test]
fn sporadic_503s_do_not_slow_a_sink_down_ever_further() {
    let mut requests = 0_u64;
    let mut world = SinkModel::new(1, move |_, _| {
        requests += 1;
        if requests.is_multiple_of(4) { (503, None) } else { OK }
    });
    world.add("a", 6000, "");
    world.run(300);
    assert_eq!(world.accepted.len(), 6000);
}

#[test]
fn sites_with_few_items_share_a_request() {
    let mut world = SinkModel::new(64, |_, _| OK);
    for site in 0..40 {
        world.add(&format!("s{site}"), 2, "");
    }
    world.run(1);
    assert_eq!((world.accepted.len(), world.requests), (80, 2));
}
