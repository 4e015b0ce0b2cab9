//! Tests device messages that arrive by HTTP during a failover.

use serde_json::json;

use super::three::{Three, answer};

#[test]
fn http_message_waits_out_failover_and_its_reading_is_stored() {
    let mut three = Three::start();
    let template = json!({"messages": {"twin": "{/id}", "reported": {"temperature": "/t"}}});
    assert!(answer(three.any(), "PUT", "templates/probe", Some(template)).0 < 300);
    assert!(answer(three.any(), "PUT", "twins/probe", Some(json!({}))).0 < 300);
    let active = three.active();
    let standby = (active + 1) % 3;
    let post = |three: &Three, t: u8| {
        three.members[standby].process().request(
            "POST",
            "templates/probe/messages",
            Some(json!({"id": "probe", "t": t})),
        )
    };
    assert_eq!(post(&three, 4).1["taken"], 1);
    three.members[active].kill();
    // On a busy machine an election may outlast the 8 s for which a request is held, but no request may fail earlier.
    let is_taken = |(status, body): &(u16, serde_json::Value)| {
        assert!(*status == 200 || body["detail"].as_str().unwrap().contains("for 8 s"), "{status} {body}");
        body["taken"] == 1
    };
    twin_testkit::blocking::wait_for("the message is accepted", || post(&three, 13), is_taken);
    let twin = answer(three.members[standby].process(), "GET", "twins/probe", None).1;
    assert_eq!(twin["properties"]["reported"]["temperature"], 13);
}
