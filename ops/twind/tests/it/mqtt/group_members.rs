//! Tests that imported keys and thumbprints are tied to the group credential that covers the device.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::{Value, json};
use twin_client::{ApiPath, Method, Request};
use twin_testkit::blocking::wait_for;

use super::Node;
use super::cells::{request_until, three};
use super::certificate::{Authority, Certificate};
use super::client::Client;
use crate::cluster::three::twinctl;
use crate::restored::{back_up, restore};

const OLD: [u8; 64] = [1; 64];
const NEW: [u8; 64] = [2; 64];
const OWN: &str = "dGhlIGRldmljZSdzIG93biBrZXk=";

fn derived(group_key: &[u8], id: &str) -> String {
    STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, group_key), id.as_bytes()))
}

fn with_keys(id: &str, site: &str, primary: &str, secondary: &str) -> Value {
    let authentication = json!({ "type": "sas", "symmetricKey": { "primaryKey": primary, "secondaryKey": secondary } });
    json!({ "id": id, "site": site, "status": "enabled", "authentication": authentication })
}

/// A line of an Azure hub's bulk export, for a device provisioned with the group key `OLD`.
fn provisioned(id: &str, site: &str) -> Value {
    with_keys(id, site, &derived(&OLD, id), &derived(&OLD, id))
}

/// The group credential that covers the devices built by [`provisioned`].
fn old_group() -> Value {
    json!({ "ids": "f-*", "key": STANDARD.encode(OLD) })
}

fn with_thumbprint(id: &str, site: &str, certificate: &Certificate) -> Value {
    let thumbprints = json!({ "primaryThumbprint": certificate.thumbprint() });
    let authentication = json!({ "type": "selfSigned", "x509Thumbprint": thumbprints });
    json!({ "id": id, "site": site, "status": "enabled", "authentication": authentication })
}

fn import(node: &Node, lines: &[Value]) -> Vec<Value> {
    let all_done = |results: &Vec<Value>| results.iter().all(|result| result["status"].as_u64() < Some(300));
    wait_for("the import succeeds", || node.import(&node.twind.token, lines), all_done)
}

fn put_group(node: &Node, name: &str, body: &Value) {
    request_until(node, "PUT", &format!("group-credentials/{name}"), body, &[200, 201]);
}

fn delete_group(node: &Node, name: &str) {
    let delete = || node.twind.request("DELETE", &format!("group-credentials/{name}"), None).0;
    wait_for("the group is deleted", delete, |status| [204, 404].contains(status));
}

fn by_key(node: &Node, id: &str, key: &str) -> u8 {
    Client::connect(node).sign_in(id, key, true)[1]
}

fn by_certificate(node: &Node, id: &str, certificate: &Certificate) -> u8 {
    Client::connect_as(node, certificate).sign_in(id, "", true)[1]
}

#[test]
fn an_imported_key_follows_its_group_through_rotation_deletion_and_restore() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("first"));
    request_until(&node, "PUT", "sites/other", &json!({}), &[201]);
    let export = [
        provisioned("f-1", "default"),
        with_keys("f-mixed", "default", &derived(&OLD, "f-mixed"), OWN),
        with_keys("f-own", "default", OWN, OWN),
        provisioned("f-elsewhere", "other"),
        provisioned("lamp", "default"),
    ];
    import(&node, &export);
    let mut connected = Client::signed_in(&node, "f-1", &derived(&OLD, "f-1"), true);

    // Rotate as the manual describes: add the new key under another name, and then delete the old group.
    for (name, key) in [("old", OLD), ("new", NEW)] {
        put_group(&node, name, &json!({ "ids": "f-*", "sites": ["default"], "key": STANDARD.encode(key) }));
    }
    assert_eq!(by_key(&node, "f-mixed", &derived(&OLD, "f-mixed")), 0);
    assert_eq!(by_key(&node, "f-mixed", &derived(&NEW, "f-mixed")), 0);
    connected.publish("twins/f-1/reported", r#"{"t":4}"#);
    delete_group(&node, "old");
    assert_eq!(connected.read(), None);

    let check = |node: &Node| {
        let codes = |id| [derived(&OLD, id), derived(&NEW, id), OWN.to_owned()].map(|key| by_key(node, id, &key));
        assert_eq!(codes("f-1"), [5, 0, 5]);
        assert_eq!(codes("f-mixed"), [5, 0, 0]);
        assert_eq!(codes("f-own"), [5, 5, 0]);
        assert_eq!((codes("f-elsewhere"), codes("lamp")), ([0, 5, 5], [0, 5, 5]));
    };
    check(&node);
    import(&node, &export);
    check(&node);

    let without_keys = Request::new(Method::POST, ApiPath::new("backup").query("keys", "false"));
    assert!(!node.twind.client().send(&without_keys).unwrap().body.windows(OLD.len()).any(|window| window == OLD));
    let file = tempfile::NamedTempFile::new().unwrap();
    back_up(&node.twind, file.path());
    node.twind.kill();
    let second = dir.path().join("second");
    restore(file.path(), &second, &[]).unwrap();
    let node = Node::start(&second);
    check(&node);

    // When a group stops covering a device, the device's derived key is revoked too.
    put_group(&node, "all", &old_group());
    put_group(&node, "all", &json!({ "ids": "f-1", "key": STANDARD.encode(OLD) }));
    assert_eq!(["f-1", "f-elsewhere"].map(|id| by_key(&node, id, &derived(&OLD, id))), [0, 5]);
}

#[test]
fn an_imported_thumbprint_follows_a_ca_once_its_certificate_was_presented() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let authority = Authority::new("factory");
    let issue = |id| authority.issue(dir.path(), id, |_| ());
    let certificates = [issue("f-1"), Certificate::new(dir.path(), "f-own"), issue("another name"), issue("lamp")];
    let devices = || ["f-1", "f-own", "f-named", "lamp"].into_iter().zip(&certificates);
    let export: Vec<_> = devices().map(|(id, certificate)| with_thumbprint(id, "default", certificate)).collect();
    let imported = || devices().map(|(id, certificate)| by_certificate(&node, id, certificate)).collect::<Vec<_>>();
    let renewed = || devices().map(|(id, _)| by_certificate(&node, id, &issue(id))).collect::<Vec<_>>();
    import(&node, &export);
    put_group(&node, "factory", &json!({ "ids": "f-*", "ca": authority.pem }));
    put_group(&node, "keys", &old_group());

    assert_eq!(renewed(), [5, 5, 5, 5]);
    assert_eq!(imported(), [0, 0, 0, 0]);
    import(&node, &export);
    assert_eq!(renewed(), [0, 5, 5, 5]);
    assert_eq!(by_key(&node, "f-1", &derived(&OLD, "f-1")), 5);

    let mut connected = Client::connect_as(&node, &certificates[0]);
    assert_eq!(connected.sign_in("f-1", "", true)[1], 0);
    delete_group(&node, "factory");
    assert_eq!(connected.read(), None);
    let results = import(&node, &export);
    assert!(results[0]["lockedOut"].as_str().unwrap().contains("group credential was deleted"), "{results:?}");
    assert_eq!((imported(), renewed()), (vec![5, 0, 0, 0], vec![5, 5, 5, 5]));
    let without_keys = Request::new(Method::POST, ApiPath::new("backup").query("keys", "false"));
    assert_eq!(node.twind.client().send(&without_keys).unwrap().status, 200);
}

#[test]
fn import_put_and_delete_count_the_devices_of_a_group() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let run = |arguments: &[&str]| twinctl(dir.path(), &node.twind, arguments);
    let write = |name: &str, text: String| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).to_str().unwrap().to_owned()
    };
    let mut lines = vec![provisioned("f-1", "default"), provisioned("f-2", "default"), provisioned("lamp", "default")];
    lines.push(with_keys("f-own", "default", OWN, OWN));
    // Adds enough twins that counting them reads more than one page of twins.
    lines.extend((0..4100).map(|number| json!({ "id": format!("f-new-{number}") })));
    let export = write("devices.txt", lines.iter().map(Value::to_string).collect::<Vec<_>>().join("\n"));
    let key = write("group.key", STANDARD.encode(OLD));
    assert!(!run(&["twin", "import", &export]).contains("group"));

    let counts = "2 imported devices and 4100 twins without credentials; 1 devices keep a credential of their own\n";
    for (arguments, expected) in [
        (&["azure", "group", "put", "fridges", "--ids", "f-*", "--key-file", &key][..], format!("covers {counts}")),
        (&["azure", "group", "put", "fridges", "--ids", "f-*", "--key-file", &key], format!("covered {counts}")),
        (&["twin", "import", &export], "imported, 2 of them in a group\n".to_owned()),
        (&["azure", "group", "delete", "fridges"], format!("covered {counts}")),
        (&["twin", "import", &export], "imported, 2 of them cannot sign in\n".to_owned()),
    ] {
        let said = run(arguments);
        assert!(said.contains(&expected), "{said}");
    }
}

#[test]
fn the_last_group_key_can_be_deleted_but_not_replaced() {
    let node = Node::temporary();
    let put = |number: u16| {
        let body = json!({ "ids": "f-*", "key": STANDARD.encode(number.to_be_bytes().repeat(8)) });
        node.twind.request("PUT", "group-credentials/keys", Some(body)).0
    };
    assert!((0..256).all(|number| put(number) < 300));
    assert_eq!((put(256), put(255)), (422, 200));
    node.twind.expect(204, "DELETE", "group-credentials/keys", None);
}

#[test]
fn devices_of_a_further_cell_follow_their_groups() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three(&dir);
    let authority = Authority::new("factory");
    let [first, renewed] = [(); 2].map(|()| authority.issue(dir.path(), "f-3", |_| ()));
    let export = [provisioned("f-1", "default"), provisioned("f-2", "store"), with_thumbprint("f-3", "store", &first)];
    import(&nodes[0], &export);
    put_group(&nodes[0], "keys", &old_group());
    put_group(&nodes[0], "factory", &json!({ "ids": "f-*", "ca": authority.pem }));

    let imported = |name: &str| {
        nodes[2].twind.request("GET", &format!("group-credentials/{name}/counts"), None).1["imported"].take()
    };
    wait_for("the keys of both cells are counted", || imported("keys"), |count| *count == 2);
    let present = || (by_certificate(&nodes[2], "f-3", &first), imported("factory"));
    wait_for("the certificate follows the CA", present, |(code, count)| *code == 0 && *count == 1);
    wait_for("the renewed certificate is admitted", || by_certificate(&nodes[2], "f-3", &renewed), |code| *code == 0);

    delete_group(&nodes[1], "keys");
    delete_group(&nodes[1], "factory");
    let codes = || [by_key(&nodes[2], "f-2", &derived(&OLD, "f-2")), by_certificate(&nodes[2], "f-3", &first)];
    wait_for("both are revoked", codes, |codes| *codes == [5, 5]);
}
