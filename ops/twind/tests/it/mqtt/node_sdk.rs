//! Tests Azure's SDKs for Node.js. Unlike the Python SDK, the device SDK subscribes with QoS 0, and reads its twin
//! before it subscribes to changes.

use serde_json::json;
use twin_testkit::blocking::wait_for;

use super::Node;
use super::hub::{BackOffice, node, policy};
use super::sdk::Device;

#[test]
fn nodejs_device_sdk_reports_receives_and_answers_across_a_restart() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    node.desire("lamp-7", json!({ "price": 3 }));
    let Some(mut device) = Device::start_node(&node, "lamp-7", &key) else { return };
    device.do_(json!(["connect"]));
    device.do_(json!(["listen"]));
    assert_eq!(device.next_event("desired")["price"], 3);
    device.do_(json!(["patch", { "t": 21.5 }]));
    assert_eq!(node.reported("lamp-7")["t"], 21.5);
    let refused = device.try_do(json!(["patch", { "a": vec!["x".repeat(4000); 9] }])).unwrap_err();
    assert!(refused.contains("32768"), "the SDK must show the node's message: {refused}");
    node.desire("lamp-7", json!({ "price": 4 }));
    while device.next_event("desired")["price"] != 4 {}
    device.do_(json!(["take_calls", "reboot"]));
    // Retried, because the SDK's subscription may still be pending when the device script answers the test's command.
    // After the restart, the SDK may also still be reconnecting.
    let call = |node: &Node| {
        let call = || node.twind.request("POST", "twins/lamp-7/methods/reboot", Some(json!({ "payload": { "x": 1 } })));
        wait_for("the device answers the call", call, |(status, _)| *status != 409)
    };
    let (status, answer) = call(&node);
    assert_eq!((status, &answer["payload"]), (200, &json!({ "did": "reboot", "with": { "x": 1 } })), "{answer}");
    device.freeze();
    let node = node.kill_and_start();
    assert_eq!(node.twin("lamp-7")["connectionState"], "Disconnected");
    node.desire("lamp-7", json!({ "price": 5 }));
    device.thaw();
    while device.next_event("desired")["price"] != 5 {}
    assert_eq!(call(&node).0, 200);
}

#[test]
fn nodejs_service_sdk_registers_updates_calls_and_queries() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let key = policy(&node, "office", json!({ "scope": "operate" }));
    let Some(mut office) = BackOffice::start_node(&node, "office", &key) else { return };
    let made = office.do_(json!(["create", "lamp-7"]));
    let device_key = made["authentication"]["symmetricKey"]["primaryKey"].as_str().unwrap().to_owned();
    assert_eq!(
        office.try_do(json!(["call", "lamp-7", "reboot", {}])).unwrap_err().status,
        404,
        "the device is not connected"
    );
    let Some(mut device) = Device::start(&node, "lamp-7", &device_key) else { return };
    device.do_(json!(["take_calls"]));
    device.do_(json!(["patch", { "t": 1 }]));
    let twin = office.do_(json!(["update", "lamp-7", { "hall": "north" }, { "price": 3 }]));
    assert_eq!((&twin["tags"]["hall"], &twin["properties"]["desired"]["price"]), (&json!("north"), &json!(3)));
    assert_eq!(office.try_do(json!(["update", "lamp-7", {}, { "price": 4 }, "1-0-0"])).unwrap_err().status, 412);
    assert_eq!(office.do_(json!(["get", "lamp-7"]))["properties"]["reported"]["t"], 1);
    let answer = office.do_(json!(["call", "lamp-7", "reboot", { "x": 1 }]));
    assert_eq!(answer, json!({ "status": 201, "payload": { "did": "reboot", "with": { "x": 1 } } }));
    node.register("lamp-8");
    node.register("lamp-9");
    assert_eq!(office.do_(json!(["query", "SELECT * FROM devices", 2])), json!(["lamp-7", "lamp-8", "lamp-9"]));
    // The query with which IoT Explorer lists devices, and then the first `COUNT` example of Azure's documentation.
    let explorer = "\n    SELECT deviceId as DeviceId,\n    status as Status,\n    lastActivityTime as LastActivityTime,\n    \
                    statusUpdatedTime as StatusUpdatedTime,\n    authenticationType as AuthenticationType,\n    \
                    cloudToDeviceMessageCount as CloudToDeviceMessageCount,\n    connectionState as ConnectionState,\n    \
                    capabilities.iotEdge as IotEdge,\n    modelId as ModelId\n    FROM devices WHERE STARTSWITH(devices.deviceId, 'lamp-8')";
    let listed = json!([{ "DeviceId": "lamp-8", "Status": "enabled", "AuthenticationType": "sas", "CloudToDeviceMessageCount": 0,
                          "ConnectionState": "Disconnected", "IotEdge": false, "LastActivityTime": "0001-01-01T00:00:00.000Z", "ModelId": "" }]);
    assert_eq!(office.do_(json!(["ask", explorer])), listed);
    let count = "SELECT COUNT() AS numberOfDevices FROM devices WHERE tags.hall = 'north'";
    assert_eq!(office.do_(json!(["ask", count])), json!([{ "numberOfDevices": 1 }]));
    let by_version =
        "SELECT properties.desired.$version AS version, COUNT() AS n FROM devices GROUP BY properties.desired.$version";
    assert_eq!(office.do_(json!(["ask", by_version])), json!([{ "version": 1, "n": 2 }, { "version": 2, "n": 1 }]));
    office.do_(json!(["delete_device", "lamp-7"]));
    assert_eq!(office.try_do(json!(["get", "lamp-7"])).unwrap_err().status, 404);
}
