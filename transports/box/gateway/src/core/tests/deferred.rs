//! Tests of which attaches a new session defers until the node grants a quota.

use twin_core::ids::TwinId;
use twin_core::numbers::{AttachmentNo, Version};
use twin_core::value::Value;
use twin_transports::frames::device::{Attach, AttachQuota, RoamedTwin};

use super::harness::{Bench, NaiveNode};

fn id(name: &str) -> TwinId {
    TwinId::new(name).unwrap()
}

fn names(frame: Option<Attach>) -> Vec<String> {
    frame.into_iter().flat_map(|frame| frame.items).map(|item| item.twin.to_string()).collect()
}

fn disconnected_with(devices: &[&str]) -> Bench {
    let mut bench = Bench::new(16 << 20, true);
    for name in devices {
        bench.core.resume_desired(&id(name), Version::new(1), Value::empty_object());
        bench.core.attach(&id(name), bench.now).unwrap();
    }
    bench.drain(&mut NaiveNode::default());
    bench.core.disconnected();
    bench
}

#[test]
fn only_idle_devices_defer_their_attach_until_the_node_grants_a_quota() {
    let mut bench = disconnected_with(&["idle", "queued", "polled", "speaks", "priced", "taken", "gone"]);
    let now = bench.now;
    bench.report("queued", "v", 1).unwrap();
    bench.core.mark_declared(&id("polled"), now);
    bench.core.attach(&id("new"), now).unwrap();
    bench.connect();
    assert_eq!(names(bench.core.take_attach(now)), ["queued", "polled", "new"]);
    let quota = AttachQuota { devices: 5 };
    assert_eq!(bench.core.take_control(now), [quota.into()]);
    assert_eq!(bench.core.take_control(now), []);

    bench.report("speaks", "v", 1).unwrap();
    bench.core.bring_forward(&id("priced"), now);
    bench.core.roamed(
        vec![RoamedTwin { twin: id("taken"), last: AttachmentNo::new(9), gateway: "other".parse().unwrap() }],
        now,
    );
    bench.core.detach(&id("gone"), now);
    assert_eq!(names(bench.core.take_attach(now)), ["speaks", "priced", "taken"]);
    bench.core.quota_granted(quota);
    assert_eq!(names(bench.core.take_background_attach(now)), ["idle"]);
    assert_eq!(bench.core.take_quota_request(), None);
}
