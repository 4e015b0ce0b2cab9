//! Tests of AWS's named shadows, jobs and custom topics.

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::aws::{connected, node};
use super::certificate::Certificate;
use super::client::Client;
use super::sdk::Device;
use super::standby::three_voters;
use super::{Node, unused_host};
use crate::cluster::three::{answer, twinctl};

fn job(id: &str) -> Value {
    json!({ "aws:job": { "id": id, "document": r#"{"firmware.url":"https://example.com/2.bin"}"# } })
}

fn signed_in(node: &Node, certificate: &Certificate, clean: bool) -> Client {
    let mut client = Client::connect_as(node, certificate);
    assert_eq!(client.sign_in_as("lamp-8", "", "", clean)[1], 0);
    client
}

/// Returns the next message's subtopic and body.
fn receive(client: &mut Client) -> (String, Value) {
    let (topic, body, _) = client.receive_publish();
    (topic.strip_prefix("$aws/things/lamp-8/").unwrap().to_owned(), body)
}

fn request(client: &mut Client, subtopic: &str, body: &Value) -> (String, Value) {
    client.publish(&format!("$aws/things/lamp-8/{subtopic}"), body.to_string());
    receive(client)
}

fn subscribe(client: &mut Client, subtopic: &str) {
    assert_eq!(client.subscribe(&format!("$aws/things/lamp-8/{subtopic}")), 1, "{subtopic}");
}

#[test]
fn the_sdk_keeps_named_shadows_apart_from_the_classic_one() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let Some(mut device) = connected(&node, "lamp-8", &certificate) else { return };
    device.do_(json!(["update", "lamp-8", { "reported": { "door": "open" } }]));
    device.do_(json!(["listen_named", "lamp-8", "config"]));
    node.desire("lamp-8", json!({ "aws:shadows": { "config": { "setpoint": 3 } } }));
    assert_eq!(device.next_event("delta")["state"], json!({ "setpoint": 3 }));
    device.do_(json!(["update_named", "lamp-8", "config", { "reported": { "setpoint": 3 } }]));
    assert_eq!(node.twin("lamp-8")["convergence"]["/aws:shadows/config/setpoint"]["state"], "applied");
    let classic = device.do_(json!(["get", "lamp-8"]));
    assert_eq!((&classic["state"]["reported"], classic["state"].get("desired")), (&json!({ "door": "open" }), None));
    let forged = device.try_do(json!(["update", "lamp-8", { "desired": job("forged") }]));
    assert!(forged.as_ref().is_err_and(|why| why.starts_with("400") && why.contains("reserved")), "{forged:?}");
    let reserved = device.try_do(json!(["get_named", "lamp-8", "$package"]));
    assert!(reserved.as_ref().is_err_and(|why| why.contains("$package")), "{reserved:?}");
    device.do_(json!(["delete", "lamp-8"]));
    assert_eq!(device.do_(json!(["get_named", "lamp-8", "config"]))["state"]["reported"], json!({ "setpoint": 3 }));
    device.do_(json!(["delete_named", "lamp-8", "config"]));
    assert!(device.try_do(json!(["get_named", "lamp-8", "config"])).unwrap_err().starts_with("404"));
    assert_eq!(node.twin("lamp-8")["convergence"], json!({}));
}

#[test]
fn a_subscriber_is_notified_only_of_the_shadow_that_changed() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    node.desire("lamp-8", json!({ "on": true, "aws:shadows": { "a": { "x": 1 } } }));
    let mut client = signed_in(&node, &certificate, true);
    let next = |client: &mut Client| {
        let (topic, body) = receive(client);
        (topic, body["state"].clone())
    };
    subscribe(&mut client, "shadow/update/delta");
    assert_eq!(next(&mut client), ("shadow/update/delta".into(), json!({ "on": true })));
    subscribe(&mut client, "shadow/name/+/update/delta");
    assert_eq!(next(&mut client), ("shadow/name/a/update/delta".into(), json!({ "x": 1 })));
    node.desire("lamp-8", job("j"));
    node.desire("lamp-8", json!({ "aws:shadows": { "b": { "y": 2 } } }));
    assert_eq!(next(&mut client), ("shadow/name/b/update/delta".into(), json!({ "y": 2 })));
    node.desire("lamp-8", json!({ "on": false }));
    assert_eq!(next(&mut client), ("shadow/update/delta".into(), json!({ "on": false })));
}

#[test]
fn job_requests_are_rejected_with_aws_error_codes() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    node.desire("lamp-8", job("j"));
    let mut client = signed_in(&node, &certificate, true);
    // Responses are delivered without a subscription.
    assert_eq!(request(&mut client, "jobs/get", &json!({})).1["queuedJobs"][0]["jobId"], "j");
    for (id, body, code) in [
        ("j", json!([]), "InvalidJson"),
        ("other", json!({ "status": "SUCCEEDED" }), "ResourceNotFound"),
        ("j", json!({ "status": "SUCCEEDED", "executionNumber": 99 }), "ResourceNotFound"),
        ("j", json!({ "status": "SUCCEEDED", "expectedVersion": 2 }), "VersionMismatch"),
        ("j", json!({ "status": "QUEUED" }), "InvalidStateTransition"),
        ("j", json!({ "status": "DONE" }), "InvalidRequest"),
        ("j", json!({ "status": "FAILED", "statusDetails": { "a": 1 } }), "InvalidRequest"),
        ("j", json!({ "status": "FAILED", "statusDetails": { "a": "x".repeat(9000) } }), "InvalidRequest"),
    ] {
        let (topic, error) = request(&mut client, &format!("jobs/{id}/update"), &body);
        assert_eq!((topic, &error["code"]), (format!("jobs/{id}/update/rejected"), &json!(code)), "{error}");
    }
    assert_eq!(node.reported("lamp-8").get("aws:jobStatus"), None, "a rejected request changes nothing");
    let update =
        json!({ "status": "REJECTED", "expectedVersion": "1", "includeJobExecutionState": true, "clientToken": "t" });
    let (_, accepted) = request(&mut client, "jobs/j/update", &update);
    assert_eq!((&accepted["clientToken"], &accepted["executionState"]["versionNumber"]), (&json!("t"), &json!(2)));
    let (_, error) = request(&mut client, "jobs/j/update", &json!({ "status": "SUCCEEDED" }));
    assert_eq!(
        (&error["code"], &error["executionState"]["status"]),
        (&json!("TerminalStateReached"), &json!("REJECTED"))
    );
}

#[test]
fn a_resumed_session_is_notified_of_a_new_job_and_of_its_cancellation() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    subscribe(&mut signed_in(&node, &certificate, false), "jobs/notify-next");
    let node = node.kill_and_start();
    node.desire("lamp-8", job("j"));
    let mut client = signed_in(&node, &certificate, false);
    assert_eq!(receive(&mut client).1["execution"]["jobId"], "j");
    node.desire("lamp-8", json!({ "aws:job": null }));
    assert_eq!(receive(&mut client).1.get("execution"), None);
}

#[test]
fn a_job_is_announced_once_and_not_to_a_new_subscription() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let has_no_notification =
        |client: &mut Client| assert_eq!(request(client, "jobs/get", &json!({})).0, "jobs/get/accepted");
    let resume = || signed_in(&node, &certificate, false);

    node.desire("lamp-8", job("waiting"));
    let mut client = resume();
    subscribe(&mut client, "jobs/notify-next");
    has_no_notification(&mut client);
    let mut client = resume();
    has_no_notification(&mut client);

    // The client sends no packet after this notification, so its delivery is unconfirmed. The node must assume that it
    // was lost, and resend it.
    node.desire("lamp-8", job("next"));
    assert_eq!(receive(&mut client).1["execution"]["jobId"], "next");
    let mut client = resume();
    assert_eq!(receive(&mut client).1["execution"]["jobId"], "next");
    has_no_notification(&mut client);
    has_no_notification(&mut resume());

    node.desire("lamp-8", json!({ "aws:job": null }));
    assert_eq!(receive(&mut resume()).1.get("execution"), None);
}

#[test]
fn an_update_conflicts_only_with_a_write_to_its_own_shadow() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    node.desire("lamp-8", json!({ "aws:shadows": { "a": { "x": 1 } } }));
    let mut client = signed_in(&node, &certificate, true);
    for filter in ["shadow/name/+/get/accepted", "shadow/name/+/update/accepted", "shadow/name/+/update/rejected"] {
        subscribe(&mut client, filter);
    }
    let version = request(&mut client, "shadow/name/a/get", &json!({})).1["version"].as_u64().unwrap();

    node.desire("lamp-8", job("j"));
    node.desire("lamp-8", json!({ "on": true }));
    let update = json!({ "state": { "reported": { "x": 1 } }, "version": version });
    assert_eq!(request(&mut client, "shadow/name/a/update", &update).1["version"], version + 1);
    assert_eq!(request(&mut client, "shadow/name/a/update", &update).1["code"], 409);
}

#[test]
fn an_update_is_accepted_once_while_jobs_are_set() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let mut client = signed_in(&node, &certificate, true);
    subscribe(&mut client, "shadow/update/accepted");

    std::thread::scope(|scope| {
        let jobs = scope.spawn(|| (0..100).for_each(|number| node.desire("lamp-8", job(&format!("j{number}")))));
        for number in (0..).take_while(|_| !jobs.is_finished()) {
            let update = json!({ "state": { "reported": { "n": number } }, "clientToken": number.to_string() });
            assert_eq!(request(&mut client, "shadow/update", &update).1["clientToken"], number.to_string());
        }
    });
}

#[test]
fn old_firmware_runs_a_waiting_job_once_and_keeps_reporting() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let Some(mut device) = Device::start_aws_node(&node, "lamp-8", &certificate) else { return };
    device.do_(json!(["register"]));
    let version = device.do_(json!(["report", { "temperature": 4 }])).as_u64().unwrap();

    node.desire("lamp-8", job("first"));
    device.do_(json!(["run_jobs"]));
    for id in ["first", "second"] {
        node.desire("lamp-8", job(id));
        assert_eq!(device.next_event("job"), id);
        wait_for("the job succeeds", || node.reported("lamp-8"), |reported| reported["aws:job"]["id"] == id);
    }
    assert_eq!(device.do_(json!(["report", { "temperature": 11 }])), version + 1);
}

#[test]
fn a_device_that_starts_a_job_and_never_returns_halts_the_change() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let mut client = signed_in(&node, &certificate, true);
    subscribe(&mut client, "jobs/notify-next");
    let change = json!({ "id": "fw", "where": "deviceId = 'lamp-8'", "desired": job("j"), "settle": "PT2S" });
    node.twind.expect(201, "POST", "changes", Some(change));
    receive(&mut client);
    client.publish("$aws/things/lamp-8/jobs/start-next", "");
    drop(client);
    let change = || node.twind.request("GET", "changes/fw", None).1;
    wait_for("the device counts as rejected", change, |change| change["counts"]["rejected"] == 1);
    let revert = node.twind.request("POST", "changes/fw/revert", None).1;
    let revert = || node.twind.request("GET", &format!("changes/{}", revert["id"].as_str().unwrap()), None).1;
    wait_for("the cancellation needs no confirmation", revert, |revert| revert["counts"]["applied"] == 1);
}

fn connect_sdk(node: &Node, thing: &str, certificate: &Certificate) -> Option<Device> {
    let mut device = Device::start_aws(node, 3, Some(8883), thing, certificate)?;
    wait_for("the device connects", || device.try_do(json!(["connect"])), Result::is_ok).unwrap();
    Some(device)
}

#[test]
fn the_sdk_runs_a_job_through_a_reboot_and_a_failover_and_a_failure_halts_the_wave() {
    let dir = tempfile::tempdir().unwrap();
    let [active, standby, entry] = three_voters(&dir, unused_host(), &[]);
    let [a, b, _] = ["a", "b", "c"].map(|thing| {
        let certificate = Certificate::new(dir.path(), thing);
        assert_eq!(answer(&active.twind, "PUT", &format!("sites/store-{thing}"), Some(json!({}))).0, 201);
        let body = json!({ "id": thing, "certificate": certificate.pem });
        assert_eq!(answer(&active.twind, "POST", &format!("sites/store-{thing}/aws-things"), Some(body)).0, 200);
        certificate
    });
    let Some(mut first) = connect_sdk(&entry, "a", &a) else { return };
    let mut second = connect_sdk(&entry, "b", &b).unwrap();
    assert_eq!(first.do_(json!(["start_next", "a"])).get("execution"), None);
    first.do_(json!(["listen_jobs", "a"]));
    second.do_(json!(["listen_jobs", "b"]));
    let desired = job("fw-2").to_string();
    let mut start = vec!["change", "start", "fw-2", "--where", "IS_DEFINED(deviceId)", "--desired", &desired];
    start.extend("--wave store-a --wave store-b --halt 2 --at-least 1".split(' '));
    let started = twinctl(dir.path(), &active.twind, &start);
    assert_eq!(answer(&active.twind, "GET", "changes/fw-2", None).0, 200, "{started}");

    let offered = first.next_event("next_job");
    assert_eq!(offered["execution"]["job_document"], json!({ "firmware.url": "https://example.com/2.bin" }));
    assert_eq!(first.do_(json!(["start_next", "a"]))["execution"]["status"], "IN_PROGRESS");
    first.do_(json!(["update_job", "a", "fw-2", "IN_PROGRESS", { "step": "rebooting" }, 2]));
    drop(first);
    active.twind.kill();
    let twin = |thing: &str| answer(&standby.twind, "GET", &format!("twins/{thing}"), None).1;
    assert_eq!(twin("b")["properties"]["desired"].get("aws:job"), None, "the first wave is still running");

    let mut first = connect_sdk(&entry, "a", &a).unwrap();
    let resumed = first.do_(json!(["describe_job", "a", "$next"]))["execution"].take();
    assert_eq!(
        (&resumed["status"], &resumed["status_details"]),
        (&json!("IN_PROGRESS"), &json!({ "step": "rebooting" }))
    );
    first.do_(json!(["update_job", "a", "fw-2", "SUCCEEDED", null, 3]));
    assert_eq!(first.do_(json!(["pending_jobs", "a"]))["in_progress_jobs"], json!([]));

    assert_eq!(second.next_event("next_job")["execution"]["job_id"], "fw-2");
    second.do_(json!(["update_job", "b", "fw-2", "FAILED", { "reason": "bad signature" }, 1]));
    let change = || answer(&standby.twind, "GET", "changes/fw-2", None).1;
    let halted = wait_for("the change pauses", change, |change| {
        change["state"] == "paused" && change["counts"]["rejected"] == 1
    });
    assert_eq!((&halted["counts"]["applied"], &halted["counts"]["waiting"]), (&json!(1), &json!(1)), "{halted}");
    assert!(halted["late"].to_string().contains("bad signature"), "{halted}");
    assert_eq!(twin("c")["properties"]["desired"].get("aws:job"), None);
}

#[test]
fn calling_the_publish_method_reaches_only_the_devices_own_matching_subscription() {
    let dir = tempfile::tempdir().unwrap();
    let (node, certificate) = node(&dir);
    let [other, office] = ["lamp-9", "office"].map(|name| Certificate::new(dir.path(), name));
    node.grant_thing_access("lamp-9", &other, false);
    node.grant_thing_access("lamp-9", &office, true);
    assert_eq!(signed_in(&node, &office, true).subscribe("#"), 128, "a back office may not subscribe like a device");
    let mut neighbour = signed_in(&node, &other, true);
    assert_eq!(neighbour.subscribe_with("#", 0), 0);
    assert_eq!(signed_in(&node, &certificate, false).subscribe("cmd/+/reboot"), 1);
    let mut device = signed_in(&node, &certificate, false);
    // A second program on the device, such as a jobs agent, takes over the twin's attachment when it connects. The
    // first client takes it back by publishing.
    let mut agent = Client::connect_as(&node, &certificate);
    assert_eq!(agent.sign_in_as("agent", "", "", true)[1], 0);
    device.publish("dt/lamp-8", "{}");
    let call = |thing: &str, topic: &str| {
        let body = json!({ "payload": { "topic": topic, "body": { "delay": 5 } } });
        node.twind.request("POST", &format!("twins/{thing}/methods/publish"), Some(body)).1
    };
    std::thread::scope(|scope| {
        let called = scope.spawn(|| call("lamp-8", "cmd/lamp-8/reboot"));
        assert_eq!(device.receive_publish(), ("cmd/lamp-8/reboot".to_owned(), json!({ "delay": 5 }), false));
        assert_eq!(called.join().unwrap()["status"], 200);
    });
    assert_eq!(call("lamp-8", "cmd/other")["status"], 404);
    assert_eq!(call("lamp-9", "$aws/things/lamp-9/jobs/notify-next")["status"], 400);
    assert_eq!(call("lamp-9", "marker")["status"], 202);
    assert_eq!(neighbour.receive_publish().0, "marker", "no message for another client may arrive first");
}
