//! Secrets in backups.

use serde_json::json;

use crate::temp_node::TempNode;

/// A device key of 18 bytes, in base64 as Azure IoT Hub exports it.
const KEY: &str = "a2V5IG9mIGEgdmFsdmUgLi4u";
const KEY_BYTES: &[u8] = b"key of a valve ...";

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn without_keys_a_backup_holds_no_secret_of_devices_and_policies() {
    let world = TempNode::start().await;
    let client = world.client();
    let device = json!({
        "id": "valve-1", "status": "enabled",
        "authentication": { "type": "sas", "symmetricKey": { "primaryKey": KEY, "secondaryKey": "" } },
        "tags": { "hall": "north" }, "properties": { "desired": {}, "reported": {} },
    });
    let ndjson = [("Content-Type", "application/x-ndjson")];
    let imported = client.send("POST", "imports", &ndjson, Some(device.to_string().as_bytes())).expect(200).json();
    assert_eq!(imported["status"], 201, "{imported}");
    client.post("tokens", json!({ "name": "back-office", "scope": "read", "azureSite": "default" })).expect(201);
    client.post("device-keys:rotate", json!({ "overlapSeconds": 60 })).expect(200);
    client.post("device-keys:rotate", json!({ "overlapSeconds": 60 })).expect(200);
    let backup = |path| client.send("POST", path, &[("Content-Length", "0")], None).expect(200).body;
    let holds = |backup: &[u8], text: &[u8]| backup.windows(text.len()).any(|window| window == text);
    let (whole, without) = (backup("backup"), backup("backup?keys=false"));
    for backup in [&whole, &without] {
        assert!(holds(backup, b"valve-1") && holds(backup, b"north"), "the twin is in it");
    }
    let secrets = |backup: &[u8]| (holds(backup, KEY_BYTES), holds(backup, b"back-office"));
    assert_eq!((secrets(&whole), secrets(&without)), ((true, true), (false, false)));
    let cluster = world.node.cluster();
    for key in [cluster.registry().device_master_key(), cluster.registry().former_device_master_key()] {
        let key = key.unwrap().unwrap();
        // The key may be stored as bytes, or as a MessagePack array, where numbers above 127 have the prefix 0xcc.
        let listed: Vec<u8> =
            key.iter().flat_map(|byte| (*byte > 127).then_some(0xcc).into_iter().chain([*byte])).collect();
        let has_key = |backup: &[u8]| holds(backup, &key) || holds(backup, &listed);
        assert_eq!((has_key(&whole), has_key(&without)), (true, false));
    }
    world.node.shutdown().await;
}
