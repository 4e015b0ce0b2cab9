//! Tests scheduled jobs with Azure's service SDKs for Python and Node.js.

use std::cell::RefCell;

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::hub::{BackOffice, node, policy};
use super::sdk::Device;

fn completed(office: &mut BackOffice, job: &str, statistics: (&str, Value)) {
    let office = RefCell::new(office);
    let poll = || office.borrow_mut().do_(json!(["get_job", job]));
    wait_for("the job completes", poll, |job| job["status"] == "completed" && job[statistics.0] == statistics.1);
}

#[test]
fn the_sdk_for_python_schedules_and_cancels_updates_of_twins() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let key = policy(&node, "office", json!({ "scope": "steer" }));
    for device in ["a", "b", "c"] {
        node.register(device);
    }
    let Some(mut office) = BackOffice::start(&node, "office", &key) else { return };
    let job = office.do_(json!(["schedule_update", "prices", "deviceId IN ['a', 'c']", { "hall": 1 }, { "price": 3 }]));
    assert_eq!((&job["job_id"], &job["type"]), (&json!("prices"), &json!("scheduleUpdateTwin")));
    let counts =
        json!({ "device_count": 2, "succeeded_count": 2, "failed_count": 0, "running_count": 0, "pending_count": 0 });
    completed(&mut office, "prices", ("device_job_statistics", counts));
    let prices = ["a", "b", "c"].map(|device| node.twin(device)["properties"]["desired"]["price"].clone());
    assert_eq!((json!(prices), &node.twin("a")["tags"]["hall"]), (json!([3, null, 3]), &json!(1)));
    assert_eq!(node.twind.request("GET", "changes/prices", None).1["by"], "office");

    let (mut devices, mut next) = (Vec::new(), Value::Null);
    while devices.is_empty() || !next.is_null() {
        let page =
            office.do_(json!(["query", "SELECT * FROM devices.jobs WHERE devices.jobs.jobId = 'prices'", 1, next]));
        devices.push(page["items"][0]["device_id"].clone());
        next = page["next"].clone();
    }
    assert_eq!(devices, ["a", "c"]);

    let later = office.do_(json!(["schedule_update", "later", "*", null, { "price": 4 }, "2100-01-01T00:00:00Z"]));
    assert_eq!(later["status"], "queued");
    assert_eq!(office.do_(json!(["get_job", "later"]))["status"], "scheduled");
    assert_eq!(office.do_(json!(["cancel_job", "later"]))["status"], "cancelled");
    assert_eq!(office.try_do(json!(["schedule_update", "prices", "*", null, { "price": 5 }])).unwrap_err().status, 409);
    assert_eq!(office.try_do(json!(["get_job", "none"])).unwrap_err().name, "JobNotFound");
    let key = policy(&node, "reader", json!({ "scope": "read" }));
    let Some(mut reader) = BackOffice::start(&node, "reader", &key) else { return };
    assert_eq!(reader.try_do(json!(["schedule_update", "other", "*", null, { "price": 5 }])).unwrap_err().status, 401);
}

#[test]
fn the_sdk_for_nodejs_schedules_a_method_and_reads_each_devices_outcome() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let key = policy(&node, "office", json!({ "scope": "steer" }));
    let Some(mut office) = BackOffice::start_node(&node, "office", &key) else { return };
    node.register("away");
    let Some(mut device) = Device::start(&node, "lamp", &node.register("lamp")) else { return };
    device.do_(json!(["take_calls"]));
    device.do_(json!(["patch", { "t": 1 }]));
    // Retried, because the SDK's subscription to method calls may still be pending when the device script answers
    // `take_calls`.
    let call = || node.twind.request("POST", "twins/lamp/methods/reboot", Some(json!({})));
    wait_for("the device answers the call", call, |(status, _)| *status == 200);
    let counts =
        json!({ "deviceCount": 2, "succeededCount": 1, "failedCount": 1, "runningCount": 0, "pendingCount": 0 });
    for job in ["first", "second"] {
        office.do_(json!(["schedule_call", job, "*", "reboot", { "x": 1 }]));
        completed(&mut office, job, ("deviceJobStatistics", counts.clone()));
    }
    assert_eq!(office.do_(json!(["list_jobs", "scheduleDeviceMethod", "completed", 1])), json!(["first", "second"]));
    assert_eq!(office.do_(json!(["list_jobs", "scheduleUpdateTwin"])), json!([]));

    let mut rows = |condition: &str, member: &str| -> Value {
        let rows = office.do_(json!(["ask", format!("SELECT * FROM devices.jobs WHERE {condition}")]));
        rows.as_array().unwrap().iter().map(|row| row[member].clone()).collect()
    };
    assert_eq!(rows("devices.jobs.jobId = 'second'", "status"), json!(["failed", "completed"]));
    assert_eq!(rows("devices.jobs.deviceId = 'away'", "jobId"), json!(["first", "second"]));
    let answer = json!({ "status": 201, "payload": { "did": "reboot", "with": { "x": 1 } } });
    assert_eq!(rows("jobId = 'first' AND deviceId = 'lamp'", "outcome"), json!([{ "deviceMethodResponse": answer }]));
}
