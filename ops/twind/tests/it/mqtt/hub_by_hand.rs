//! Sends raw HTTP requests in the forms that Azure's service SDKs for C#, Java and Node.js use.

use serde_json::{Value, json};
use twin_node_harness::http::Request;
use twin_testkit::blocking::wait_for;

use super::Node;
use super::azure_by_hand::token;
use super::certificate::Certificate;
use super::client::Client;
use super::hub::{node, policy, send};

/// An expiry time far in the future, in Unix seconds.
const ENDS: u64 = 4_000_000_000;

/// A back office that sends raw requests, signed with an access policy.
pub struct Office<'a> {
    node: &'a Node,
    token: String,
}

impl<'a> Office<'a> {
    fn new(node: &'a Node) -> Self {
        Self::of_site(node, "default")
    }

    /// Creates a back office. Its access policy has the scope `operate`, and assigns new devices to `site`.
    pub fn of_site(node: &'a Node, site: &str) -> Self {
        let key = policy(node, "office", json!({ "scope": "operate", "azureSite": site }));
        Self { node, token: format!("{}&skn=office", token(&key, &node.host, ENDS)) }
    }

    /// Sends a request with additional header lines, and returns status and body.
    pub fn ask(&self, request: &str, header: &str, body: &str) -> (u16, Value) {
        let separator = if request.contains('?') { '&' } else { '?' };
        let request = Request::to_host("x", format!("{request}{separator}api-version=2021-04-12"));
        let request = request.header("Authorization", &self.token).header_lines(header);
        send(self.node, request.typed_body("application/json", body))
    }

    fn register_device(&self, device: &str, mut document: Value) -> Value {
        document["deviceId"] = device.into();
        let (status, made) = self.ask(&format!("PUT /devices/{device}"), "", &document.to_string());
        assert_eq!(status, 200, "{made}");
        made
    }

    /// Connects the device described by the registration response `made`, with `more` appended to its MQTT user name.
    fn connect_device(&self, made: &Value, more: &str) -> Client {
        let (id, key) = (made["deviceId"].as_str().unwrap(), &made["authentication"]["symmetricKey"]["primaryKey"]);
        let token = token(key.as_str().unwrap(), &format!("{}%2Fdevices%2F{id}", self.node.host), ENDS);
        let mut client = Client::connect(self.node);
        let user = format!("{}/{id}/?api-version=2021-04-12{more}", self.node.host);
        assert_eq!(client.sign_in_as(id, &user, &token, false)[1], 0);
        client
    }
}

#[test]
fn registration_ignores_unknown_members_and_times_are_never_null() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let office = Office::new(&node);
    let never = "0001-01-01T00:00:00Z";
    let nulls = json!({ "primaryKey": null, "secondaryKey": null });
    let made = office.register_device(
        "lamp-7",
        json!({ "status": "Enabled", "statusReason": "new", "connectionString": "x", "etag": null,
            "authentication": { "type": "Sas", "symmetricKey": nulls, "x": 1 } }),
    );
    assert_eq!((&made["statusReason"], &made["lastActivityTime"]), (&json!("new"), &json!(never)));
    assert!(made["statusUpdatedTime"] == never && made["connectionStateUpdatedTime"] == never, "{made}");
    let zeros = json!({ "primaryThumbprint": "0".repeat(40), "secondaryThumbprint": "1".repeat(40) });
    let shown = office.register_device("lamp-8", json!({ "authentication": { "x509Thumbprint": zeros } }));
    assert_eq!(shown["authentication"]["x509Thumbprint"], zeros);
    let edge = json!({ "deviceId": "edge", "capabilities": { "iotEdge": true } });
    assert_eq!(
        office.ask("PUT /devices/edge", "", &edge.to_string()).0,
        400,
        "edge devices are recognised and refused"
    );
    let twin = || office.ask("GET /twins/lamp-7", "", "").1;
    let of = |twin: Value| ["modelId", "statusReason", "lastActivityTime"].map(|member| twin[member].clone());
    assert_eq!(of(twin()), [json!(""), json!("new"), json!(never)]);
    drop(office.connect_device(&made, "&model-id=dtmi%3Aexample%3ALamp%3B1"));
    let [model, _, heard] = of(twin());
    assert!(model == "dtmi:example:Lamp;1" && heard.as_str().unwrap() > never, "{model} {heard}");
}

#[test]
fn patch_works_by_method_override_and_resends_unchanged_values() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let office = Office::new(&node);
    let made = office.register_device("lamp-7", json!({}));
    node.twind.expect(200, "PATCH", "twins/lamp-7", Some(json!({ "tags": { "hall": "north" } })));
    let mut lamp = office.connect_device(&made, "");
    lamp.subscribe("$iothub/twin/PATCH/properties/desired/#");
    let patch = r#"{"deviceId":"lamp-7","moduleId":null,"tags":null,"properties":{"desired":{"restart":true},"reported":null}}"#;
    let mut versions = Vec::new();
    for _ in 0..2 {
        let (status, twin) = office.ask("POST /twins/lamp-7", "X-HTTP-Method-Override: PATCH\r\n", patch);
        assert_eq!((status, &twin["tags"]), (200, &json!({ "hall": "north" })), "{twin}");
        let version = twin["properties"]["desired"]["$version"].as_u64().unwrap();
        assert_eq!(lamp.receive_publish().1, json!({ "restart": true, "$version": version }));
        versions.push(version);
    }
    assert_eq!(versions[1], versions[0] + 1);
    let latest = node.twind.request("GET", "twins/lamp-7/history", None).1["history"][2].clone();
    assert_eq!(latest["by"], json!({ "policy": "office" }), "{latest}");
    assert_eq!(latest["desired"]["before"], json!({ "restart": true }));
    // The native REST API writes an unchanged value again only with `again=true`.
    let desire = |query: &str| {
        let patch = Some(json!({ "desired": { "restart": true } }));
        let twin = node.twind.expect(200, "PATCH", &format!("twins/lamp-7{query}"), patch);
        twin["properties"]["desired"]["$version"].as_u64().unwrap() - versions[1]
    };
    assert_eq!((desire(""), desire("?again=true")), (0, 1));

    let (status, twin) = office.ask("PATCH /twins/lamp-7", "", r#"{"tags":null,"properties":{"desired":null}}"#);
    assert_eq!((status, twin["properties"]["desired"].get("restart")), (200, None), "{twin}");
    assert_eq!(twin["tags"], json!({ "hall": "north" }));
}

/// Responds to the next method call by echoing its payload, and returns the payload.
fn echo_call(device: &mut Client) -> String {
    let (_, body) = device.read().unwrap();
    let at = 2 + usize::from(u16::from_be_bytes([body[0], body[1]]));
    let [topic, payload] = [&body[2..at], &body[at..]].map(|bytes| String::from_utf8(bytes.to_vec()).unwrap());
    device.publish(&format!("$iothub/methods/res/200/?$rid={}", topic.split_once("$rid=").unwrap().1), &payload);
    payload
}

#[test]
fn method_payload_is_delivered_as_written_or_omitted() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let office = Office::new(&node);
    let mut lamp = office.connect_device(&office.register_device("lamp-7", json!({})), "");
    lamp.subscribe("$iothub/methods/POST/#");
    let mut jobs = 0..;
    for (payload, sent) in [
        ("", ""),
        (r#","payload":null"#, "null"),
        (r#","payload":{"z":1.10,"a":1e2}"#, r#"{"z":1.10,"a":1e2}"#),
        (
            r#","payload":{"foo": 41, "bar": 1.10, "foo": 12345678901234567890}"#,
            r#"{"foo":41,"bar":1.10,"foo":12345678901234567890}"#,
        ),
    ] {
        let call = format!(r#"{{"methodName":"m","unknown":1{payload}}}"#);
        let job = format!(r#"{{"type":"scheduleDeviceMethod","queryCondition":"*","cloudToDeviceMethod":{call}}}"#);
        let request = format!("PUT /jobs/v2/{}", jobs.next().unwrap());
        // Repeating the request does not create a second job.
        for _ in 0..2 {
            let (status, made) = office.ask(&request, "", &job);
            assert_eq!(status, 200, "{made}");
        }
        assert_eq!(echo_call(&mut lamp), sent, "in a job");
        std::thread::scope(|scope| {
            let office = &office;
            let called = scope.spawn(move || office.ask("POST /twins/lamp-7/methods", "", &call));
            assert_eq!(echo_call(&mut lamp), sent);
            let (status, answer) = called.join().unwrap();
            let expected: Value = serde_json::from_str(sent).unwrap_or_default();
            assert_eq!((status, &answer["payload"]), (200, &expected), "{answer}");
        });
    }
}

#[test]
fn provisioning_over_https_is_refused_with_a_reason() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let (status, refused) = Office::new(&node).ask("PUT /0ne0000/registrations/lamp-7/register", "", "{}");
    assert!(status == 404 && refused["Message"].as_str().unwrap().contains("Provisioning Service"), "{refused}");
}

#[test]
fn jobs_have_no_null_sections_and_are_listed_by_page_size() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let office = Office::new(&node);
    let twin = json!({ "tags": null, "properties": { "desired": { "a": 1 } } });
    let job = json!({ "type": "scheduleUpdateTwin", "queryCondition": "*", "updateTwin": twin, "startTime": "2100-01-01T00:00:00Z" });
    for id in ["a", "b"] {
        let (status, made) = office.ask(&format!("PUT /jobs/v2/{id}"), "", &job.to_string());
        assert_eq!((status, &made["status"], &made["updateTwin"]["tags"]), (200, &json!("queued"), &json!({})));
    }
    let ids = |query: &str| -> Value {
        let (status, jobs) = office.ask(&format!("GET /jobs/v2/query?{query}"), "", "");
        assert_eq!(status, 200, "{jobs}");
        jobs.as_array().unwrap().iter().map(|job| job["jobId"].clone()).collect()
    };
    assert_eq!((ids("pageSize=1"), ids("pageSize=5000&continuationToken=a")), (json!(["a"]), json!(["b"])));
    assert_eq!(office.ask("GET /jobs", "", ""), (200, json!([])));
}

#[test]
fn a_job_waits_for_offline_devices_until_its_connect_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let office = Office::new(&node);
    let [early, late, _] = ["early", "late", "never"].map(|device| office.register_device(device, json!({})));
    let start = |id: &str, seconds: u64| {
        let method = json!({ "methodName": "m", "payload": 1, "connectTimeoutInSeconds": seconds });
        let job = json!({ "type": "scheduleDeviceMethod", "queryCondition": "*", "cloudToDeviceMethod": method });
        assert_eq!(office.ask(&format!("PUT /jobs/v2/{id}"), "", &job.to_string()).0, 200);
    };
    start("short", 1);
    let short = || office.ask("GET /jobs/v2/short", "", "").1;
    wait_for("all calls fail", short, |job| job["deviceJobStatistics"]["failedCount"] == 3);

    let subscribed = |made: &Value| {
        let mut device = office.connect_device(made, "");
        device.subscribe("$iothub/methods/POST/#");
        device
    };
    let mut first = subscribed(&early);
    start("long", 300);
    // The job's first attempt reaches only `early`, since the other devices are offline. It can reach `late` only by
    // retrying.
    assert_eq!(echo_call(&mut first), "1");
    assert_eq!(echo_call(&mut subscribed(&late)), "1");

    assert_eq!(office.ask("POST /jobs/v2/long/cancel", "", "").0, 200);
    let query = json!({ "query": "SELECT * FROM devices.jobs WHERE status = 'canceled'" });
    let (_, rows) = office.ask("POST /devices/query", "", &query.to_string());
    assert_eq!((&rows[0]["deviceId"], &rows[0]["status"]), (&json!("never"), &json!("canceled")), "{rows}");
}

#[test]
fn the_registry_is_listed_with_keys_only_for_a_policy_that_registers_devices() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let office = Office::new(&node);
    let made = ["a", "b"].map(|device| office.register_device(device, json!({})));
    assert_eq!(office.ask("GET /devices", "", ""), (200, json!(made)));
    assert_eq!(office.ask("GET /devices/?top=1", "", ""), (200, json!([made[0]])));
    let key = policy(&node, "reader", json!({ "scope": "read" }));
    let reader = Office { node: &node, token: format!("{}&skn=reader", token(&key, &node.host, ENDS)) };
    let (_, listed) = reader.ask("GET /devices", "", "");
    assert_eq!(listed[1]["deviceId"], "b", "{listed}");
    assert_eq!(listed[1]["authentication"]["symmetricKey"], json!({ "primaryKey": null, "secondaryKey": null }));
}

#[test]
fn a_bulk_request_creates_updates_and_deletes_devices_and_names_those_that_failed() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let office = Office::new(&node);
    let bulk = |items: Value| office.ask("POST /devices/", "", &items.to_string());
    let created = bulk(json!([
        { "id": "a", "importMode": "create", "tags": { "hall": 1 }, "properties": { "desired": { "price": 3 } } },
        { "id": "b", "importMode": "create", "statusReason": "new" },
        { "id": "c", "importMode": "create" },
    ]));
    assert_eq!(created, (200, json!({ "isSuccessful": true, "errors": [], "warnings": [] })));
    let device = |id: &str| office.ask(&format!("GET /devices/{id}"), "", "");
    drop(office.connect_device(&device("a").1, ""));

    let (status, result) = bulk(json!([
        { "id": "a", "importMode": "updateTwinIfMatchETag", "twinETag": node.twin("a")["etag"], "tags": { "shelf": 2 } },
        { "id": "b", "importMode": "UpdateIfMatchETag", "eTag": device("b").1["etag"], "status": "disabled" },
        { "id": "c", "importMode": "create" },
        { "id": "d", "importMode": "create", "tags": { "bad.name": 1 } },
        { "id": "e", "importMode": "delete" },
    ]));
    assert_eq!((status, &result["isSuccessful"]), (400, &json!(false)), "{result}");
    let errors = result["errors"].as_array().unwrap().iter();
    let errors: Value = errors.map(|error| json!([error["deviceId"], error["errorCode"]])).collect();
    assert_eq!(errors, json!([["c", "DeviceAlreadyExists"], ["d", "ArgumentInvalid"], ["e", "DeviceNotFound"]]));
    let (twin, disabled) = (node.twin("a"), device("b").1);
    assert_eq!(twin["tags"], json!({ "hall": 1, "shelf": 2 }));
    assert_eq!(twin["properties"]["desired"]["price"], 3);
    assert!(disabled["status"] == "disabled" && disabled["statusReason"] == "new", "{disabled}");

    // Azure IoT Explorer deletes devices with this request.
    let delete = |id: &str, etag: &str| json!({ "id": id, "importMode": "deleteIfMatchEtag", "etag": etag });
    let (_, result) = bulk(json!([delete("a", "*"), delete("b", "stale")]));
    assert_eq!(result["errors"][0]["errorCode"], "PreconditionFailed", "{result}");
    assert_eq!(["a", "b", "d"].map(|id| device(id).0), [404, 200, 404]);

    let key = policy(&node, "steers", json!({ "scope": "steer" }));
    let steers = Office { node: &node, token: format!("{}&skn=steers", token(&key, &node.host, ENDS)) };
    assert_eq!(steers.ask("POST /devices", "", &json!([delete("b", "*")]).to_string()).0, 401);
}

#[test]
fn no_way_of_registering_a_deleted_device_again_readmits_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(&dir.path().join("data"));
    let office = Office::new(&node);
    let certificate = Certificate::new(dir.path(), "thing");
    let bulk = |id: &str| office.ask("POST /devices", "", &json!([{ "id": id, "importMode": "create" }]).to_string());
    type Register<'a> = &'a dyn Fn(&str);
    let ways: [(&str, Register<'_>); 4] = [
        ("plain", &|id| drop(node.register(id))),
        ("azure", &|id| drop(office.register_device(id, json!({})))),
        ("bulk", &|id| assert_eq!(bulk(id).0, 200)),
        ("aws", &|id| drop(node.grant_thing_access(id, &certificate, false))),
    ];

    for (id, register) in ways {
        register(id);
        let mut keys = vec![node.register(id)];
        for _ in 0..2 {
            node.twind.expect(204, "DELETE", &format!("twins/{id}"), None);
            register(id);
            keys.push(node.register(id));
        }
        let codes: Vec<u8> = keys.iter().map(|key| Client::connect(&node).sign_in(id, key, true)[1]).collect();
        assert_eq!(codes, [5, 5, 0], "{id}");
    }
}
