//! Tests of each typed call against a real node.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use twin_client::limits::BATCH_READS_MAX;
use twin_client::{
    Ca, Cause, ChangeMethod, ChangePlan, ChangeState, Client, ConvergenceState, Enrolment, Error, SiteSettings, Twin,
    TwinFilter, Update, WaitFor, Wave,
};
use twin_core::clock::{Clock as _, SystemClock};
use twin_core::time_text::rfc3339;
use twin_gateway::{Credentials, Gateway, MethodAnswer, TwinId};
use twin_testkit::blocking::until;

use crate::proxy::{Fault, Proxy};
use crate::world::{TIMEOUT, TestNode, price};

#[test]
fn a_twin_is_made_changed_under_a_condition_looked_back_on_and_deleted() {
    let (world, id) = (TestNode::start(), "50%#?");
    let client = world.client();
    assert_eq!(client.twin(id).unwrap(), None);
    let made = client.put_twin(id, None, &Update { tags: Some(json!({"aisle": 7})), ..price(1) }).unwrap().twin;
    assert_eq!((made.device_id.as_str(), &made.tags["aisle"]), (id, &json!(7)));
    assert_eq!(made.convergence["/price"].state, ConvergenceState::Pending);

    let conditional = |amount| Update { if_match: Some(made.etag.clone()), ..price(amount) };
    client.patch_twin(id, &conditional(2)).unwrap();
    let stale = client.patch_twin(id, &conditional(3)).unwrap_err();
    assert!(stale.is("precondition-failed") && !stale.may_have_taken_effect(), "{stale}");
    assert!(client.delete_twin(id, Some(&made.etag)).unwrap_err().is("precondition-failed"));

    let last = client.history(id).unwrap().pop().unwrap();
    assert_eq!((last.by.token.as_deref(), last.desired.unwrap().before), (Some("admin"), json!({"price": 1})));
    for _ in 0..2 {
        client.delete_twin(id, None).unwrap();
    }
    assert_eq!(client.twin(id).unwrap(), None);
}

#[test]
fn lists_queries_and_batches_go_through_all_their_parts() {
    let world = TestNode::start();
    let (client, ids) = (world.client(), ["a", "b", "c", "d", "e"]);
    world.register(&ids);
    let mut filter = TwinFilter::default();
    filter.condition = Some("deviceId != 'b'".to_owned());
    filter.page_size = Some(2);
    let listed: Vec<String> = client.twins(&filter).map(|twin| twin.unwrap().device_id).collect();
    assert_eq!(listed, ["a", "c", "d", "e"]);
    assert_eq!(client.query::<Twin>("SELECT * FROM devices").map(Result::unwrap).count(), 5);
    let mut wrong = client.query::<Value>("SELECT FROM");
    assert!(wrong.next().unwrap().unwrap_err().is("bad-question") && wrong.next().is_none());

    let wanted = (0..BATCH_READS_MAX).map(|number| format!("none-{number}")).chain(["e".to_owned()]);
    let mut results: Vec<_> = client.batch_get(wanted).collect();
    assert_eq!(results.pop().unwrap().1.unwrap().device_id, "e");
    assert_eq!(results.iter().filter(|(_, result)| result.as_ref().unwrap_err().is("twin-not-found")).count(), 100);
}

#[test]
fn a_change_of_many_twins_is_begun_followed_and_steered() {
    let world = TestNode::start();
    world.register(&["a", "b"]);
    let client = world.client();
    let mut plan = ChangePlan::default();
    plan.id = "prices".into();
    plan.condition = Some("site = 'default'".to_owned());
    plan.desired = Some(json!({"price": 2}));
    plan.start_at = Some(rfc3339(SystemClock::new().wall().minus_ms(3_600_000)));
    plan.waves = vec![Wave::Sites(vec!["default".to_owned()]), Wave::Percent(100.0)];
    plan.next_applied_percent = Some(98.0);
    plan.halt_rejected_percent = Some(2.0);
    plan.at_least = Some(1);
    plan.settle = Some(Duration::from_secs(3600));
    client.start_change(&plan).unwrap();
    let change = until("two twins are pending", || {
        client.change("prices").unwrap().filter(|change| change.counts.unwrap().pending == 2)
    });
    assert_eq!((change.sites[0].counts.away, change.late.len()), (2, 2));
    assert_eq!(client.pause_change("prices").unwrap().state, ChangeState::Paused);
    assert_eq!(client.resume_change("prices").unwrap().state, ChangeState::Running);
    assert_eq!(client.revert_change("prices").unwrap().id, "prices-revert");

    let mut from_list = ChangePlan::default();
    from_list.id = "list".into();
    from_list.list = true;
    client.start_change(&from_list).unwrap();
    let listed = client.put_change_list("list", ["a", "none"].map(|id| (id.to_owned(), price(3)))).unwrap();
    assert_eq!((listed.refused, listed.faults[0].line), (1, 2));
    assert_eq!(client.cancel_change("list").unwrap().state, ChangeState::Cancelled);

    plan.id = "calls".into();
    plan.method = Some(ChangeMethod { name: "blink".to_owned(), payload: json!(3), timeout: Duration::from_secs(5) });
    plan.desired = None;
    plan.settle = None;
    client.start_change(&plan).unwrap();
    assert_eq!((client.changes().unwrap().len(), client.change("none").unwrap()), (4, None));
}

#[test]
fn a_device_of_a_new_site_is_waited_for_and_called_once_though_the_answer_is_lost() {
    let world = TestNode::start();
    let client = world.client();
    let mut settings = SiteSettings::default();
    settings.title = Some("Main Street".to_owned());
    settings.enrolment = Some(Enrolment::Open);
    assert_eq!(client.put_site("store", &settings).unwrap().enrolment, Enrolment::Open);
    assert!(client.sites().any(|site| site.unwrap().title == settings.title));
    let credentials = Credentials::from_json(&client.add_gateway("store", "gw").unwrap()).unwrap();

    let runtime = world.node.runtime.enter();
    let (quic, state) = (world.node.quic_addr().to_string(), world.dir.path().join("gateway"));
    let gateway = Gateway::open(twin_gateway::Options::new(quic.as_str(), credentials, state)).unwrap();
    let calls = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&calls);
    gateway.on_method("blink", move |_| {
        counted.fetch_add(1, Ordering::SeqCst);
        async { MethodAnswer::new(200, "blinked") }
    });
    gateway.attach(&TwinId::new("t").unwrap()).unwrap();
    // A change counts as delivered once the gateway's program has received it from the `desired()` stream.
    let desired = gateway.desired();
    tokio::spawn(async move { while desired.recv().await.is_some() {} });
    drop(runtime);
    until("the device is connected", || client.twin("t").unwrap().filter(|twin| twin.connection_state == "Connected"));

    let written = client.patch_twin_and_wait("t", &price(2), WaitFor::Delivered, TIMEOUT).unwrap();
    assert_eq!(written.reached, Some(ConvergenceState::Delivered));
    let proxy = Proxy::start(world.address(), [Fault::LoseAnswer]);
    let answer = world.client_at(&proxy.url).call_method("t", "blink", &Value::Null, TIMEOUT).unwrap();
    assert_eq!((answer.status, answer.payload, calls.load(Ordering::SeqCst)), (200, json!("blinked"), 1));

    assert_eq!(client.site("store").unwrap().unwrap().gateways[0].name, "gw");
    client.remove_gateway("store", "gw").unwrap();
    assert!(client.delete_site("store", false).unwrap_err().is("site-not-empty"));
    until("the site is deleted", || client.delete_site("store", true).unwrap().then_some(()));
    assert_eq!(client.site("store").unwrap(), None);
}

#[test]
fn over_tls_only_the_given_ca_is_trusted() {
    let (world, other) = (TestNode::listening("0.0.0.0:0"), TestNode::start());
    let options = world.options(&format!("https://127.0.0.1:{}", world.address().port()));
    assert_matches!(Client::new(options.clone()), Err(Error::Invalid(_)));
    let trusting = |world: &TestNode| {
        let mut options = options.clone();
        options.ca = Some(Ca::from_pem(world.node.ca_pem().as_bytes()).unwrap());
        Client::new(options).unwrap()
    };
    trusting(&world).put_twin("t", None, &price(1)).unwrap();
    let error = trusting(&other).twin("t").unwrap_err();
    assert_matches!(error, Error::Unreachable { cause: Cause::Untrusted, .. });
}

#[test]
fn an_answer_past_its_bound_is_an_error_and_a_token_is_never_shown() {
    let world = TestNode::start();
    world.register(&["t"]);
    let mut options = world.options(world.node.http_url());
    options.answer_bytes_max = 50;
    let client = Client::new(options).unwrap();
    assert_matches!(client.twin("t"), Err(Error::Unreachable { cause: Cause::TooLarge, .. }));
    assert!(!format!("{client:?}").contains(world.node.admin_token()));
}
