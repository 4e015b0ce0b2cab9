//! Tests of which requests are retried, and which must not be.

use std::time::Duration;

use serde_json::json;
use twin_client::{ApiPath, Key, Method, Request, Update};

use crate::proxy::{Fault, Proxy};
use crate::world::{TestNode, price};

#[test]
fn a_change_whose_answers_are_lost_takes_effect_once() {
    let world = TestNode::start();
    world.register(&["t"]);
    let proxy = Proxy::start(world.address(), [Fault::LoseAnswer, Fault::Refuse(504, "outcome-unknown", 0)]);
    let client = world.client_at(&proxy.url);
    // Without its idempotency key, the retry would fail this precondition, because the first attempt changes the etag.
    let if_match = Some(world.client().twin("t").unwrap().unwrap().etag);
    let written = client.patch_twin("t", &Update { if_match, ..price(2) }).unwrap();
    assert!(written.replayed);
    assert_eq!(written.twin.properties.desired["$version"], 2);
    let repeats = proxy.asked().len();
    assert!(!client.patch_twin("t", &price(3)).unwrap().replayed);
    let keys: Vec<String> = proxy.asked().iter().map(|asked| asked.header("idempotency-key").unwrap().into()).collect();
    assert!(repeats >= 3 && keys[..repeats].iter().all(|key| *key == keys[0]) && keys[repeats] != keys[0], "{keys:?}");
}

#[test]
fn a_change_without_a_key_is_not_sent_again_after_a_lost_answer_and_its_error_says_so() {
    let world = TestNode::start();
    world.register(&["t"]);
    for fault in [Fault::LoseAnswer, Fault::Refuse(503, "unavailable", 0)] {
        let (first, second) = (Proxy::start(world.address(), [fault]), Proxy::start(world.address(), []));
        let client = world.client_at(&format!("{},{}", first.url, second.url));
        let error = client.patch_twin("t", &Update { key: Key::None, ..price(2) }).unwrap_err();
        assert!(error.may_have_taken_effect(), "{error}");
        assert_eq!((first.asked().len(), second.asked().len()), (1, 0));
        // The next call avoids the node that failed.
        assert_eq!(client.twin("t").unwrap().unwrap().properties.desired["price"], 2);
        assert_eq!(first.asked().len(), 1);
    }
}

#[test]
fn a_refusal_that_changed_nothing_is_waited_out_for_as_long_as_it_asks() {
    let world = TestNode::start();
    world.register(&["t"]);
    let proxy = Proxy::start(world.address(), [Fault::Refuse(429, "busy", 1), Fault::Refuse(503, "no-active-node", 0)]);
    world.client_at(&proxy.url).patch_twin("t", &Update { key: Key::None, ..price(2) }).unwrap();
    let asked = proxy.asked();
    assert!(asked.len() >= 3 && asked[1].at - asked[0].at >= Duration::from_secs(1));
}

#[test]
fn a_refusal_is_the_outcome_where_it_asks_for_too_long_or_retries_are_not_wanted() {
    let world = TestNode::start();
    let busy = || Fault::Refuse(503, "not-ready", 0);
    let proxy = Proxy::start(world.address(), [Fault::Refuse(429, "busy", 3600), busy(), busy()]);
    let client = world.client_at(&proxy.url);
    let error = client.put_twin("t", None, &price(1)).unwrap_err();
    assert!(error.is("busy") && !error.may_have_taken_effect(), "{error}");
    assert!(client.retrying_for(Duration::ZERO).twin("t").unwrap_err().is("not-ready"));
    assert_eq!(client.exchange(&Request::get(ApiPath::new("sites"))).unwrap().status, 503);
    assert_eq!(proxy.asked().len(), 3);
}

#[test]
fn a_refusal_behind_a_lost_answer_does_not_hide_that_the_change_may_be_made() {
    let world = TestNode::start();
    let proxy = Proxy::start(world.address(), [Fault::LoseAnswer, Fault::Refuse(401, "token-expired", 0)]);
    let error = world.client_at(&proxy.url).put_twin("t", None, &price(1)).unwrap_err();
    assert!(error.is("token-expired") && error.may_have_taken_effect(), "{error}");
}

#[test]
fn the_next_node_is_asked_where_one_is_lost_or_knows_of_no_active_node() {
    let world = TestNode::start();
    let lost = Proxy::start(world.address(), [Fault::LoseAnswer]);
    let cut_off = Proxy::start(world.address(), [Fault::Refuse(503, "no-active-node", 3600)]);
    let client = world.client_at(&format!("{},{},{}", lost.url, cut_off.url, world.node.http_url()));
    assert!(client.put_twin("t", None, &price(1)).unwrap().replayed);
    assert_eq!(client.current_url(), world.node.http_url());
}

#[test]
fn a_query_or_a_file_that_may_have_stopped_its_node_is_not_retried() {
    let world = TestNode::start();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("list.csv");
    std::fs::write(&file, "id,price\n").unwrap();
    let query =
        Request::new(Method::POST, ApiPath::new("query")).json(json!({"query": "SELECT * FROM devices"})).only_reads();
    let list = Request::new(Method::POST, ApiPath::new("lists:preview")).file("text/csv", file).only_reads();
    for request in [query, list] {
        let losses = [
            Fault::LoseAnswer,
            Fault::Refuse(502, "", 0),
            Fault::Refuse(504, "outcome-unknown", 0),
            Fault::Refuse(503, "query-interrupted", 0),
        ];
        for fault in losses {
            let [first, second] = [Some(fault), None].map(|fault| Proxy::start(world.address(), fault));
            let error = world.client_at(&format!("{},{}", first.url, second.url)).send(&request).unwrap_err();
            assert_eq!((first.asked().len(), second.asked().len()), (1, 0), "{error}");
        }
        let refusing =
            Proxy::start(world.address(), [Fault::Refuse(503, "no-active-node", 0), Fault::Refuse(429, "busy", 0)]);
        world.client_at(&refusing.url).send(&request).unwrap();
    }
}

#[test]
fn a_twin_is_changed_more_often_than_it_remembers_keys() {
    let world = TestNode::start();
    world.register(&["t"]);
    let client = world.client();
    for amount in 2..=12 {
        client.patch_twin("t", &price(amount)).unwrap();
    }
    let (_, result) = client.batch_update([("t".to_owned(), price(13))]).next().unwrap();
    assert_eq!(result.unwrap().desired_version, 13);
    let given = Update { key: Key::Given("mine".to_owned()), ..price(14) };
    assert!(client.retrying_for(Duration::ZERO).patch_twin("t", &given).unwrap_err().is("idempotency-keys-used-up"));
}

#[test]
fn a_batch_whose_results_break_off_sends_the_rest_again_and_each_item_takes_effect_once() {
    let world = TestNode::start();
    world.register(&["a", "b", "c"]);
    let proxy = Proxy::start(world.address(), [Fault::CutBehindFirstResult]);
    let keyless = Update { key: Key::None, ..price(2) };
    let updates = [("a", price(2)), ("b", price(2)), ("c", keyless), ("none", price(2)), ("b", price(3))];
    let results: Vec<_> =
        world.client_at(&proxy.url).batch_update(updates.map(|(id, update)| (id.to_owned(), update))).collect();
    assert_eq!(results.iter().map(|(id, _)| id).collect::<Vec<_>>(), ["a", "b", "c", "none", "b"]);
    let done = |at: usize| results[at].1.as_ref().map(|updated| (updated.desired_version, updated.replayed));
    assert_eq!([done(0).unwrap(), done(1).unwrap(), done(4).unwrap()], [(2, false), (2, true), (3, false)]);
    assert!(done(2).unwrap_err().may_have_taken_effect());
    assert!(done(3).unwrap_err().is("twin-not-found"));
    assert_eq!(String::from_utf8_lossy(&proxy.asked()[1].body).lines().count(), 2, "b and none");
}

#[test]
fn a_deletion_with_an_etag_survives_a_lost_answer_and_a_raw_change_only_where_it_is_marked() {
    let world = TestNode::start();
    world.register(&["t", "u"]);
    let etag = world.client().twin("t").unwrap().unwrap().etag;
    let proxy = Proxy::start(world.address(), [Fault::LoseAnswer]);
    let client = world.client_at(&proxy.url);
    client.delete_twin("t", Some(&etag)).unwrap();
    assert_eq!(client.twin("t").unwrap(), None);
    let request = Request::new(Method::PUT, ApiPath::new("twins/u/tags/aisle")).json(json!(7));
    proxy.cut(world.address(), [Fault::LoseAnswer, Fault::LoseAnswer]);
    assert!(client.send(&request).unwrap_err().may_have_taken_effect());
    client.send(&request.repeatable()).unwrap();
}
