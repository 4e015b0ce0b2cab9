//! MQTT sinks against Mosquitto: forbidden topics, concurrent batches, and certificates.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::join_all;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};
use tempfile::TempDir;
use twin_automation::{DefinitionKind, DefinitionSet, Definitions, Item, ItemContent, SinkTarget};
use twin_core::clock::SystemClock;
use twin_core::numbers::WallTime;
use twin_sinks::{Delivery, SinkClient};
use twin_testkit::ports::free_local;

use super::servers::Server;
use super::store_sending_to;

/// Starts Mosquitto with `settings`. Each entry of `files` pairs the name of a setting that takes a file path with that
/// file's content.
fn mosquitto(addr: SocketAddr, settings: &str, files: &[(&str, &str)]) -> Option<(Server, TempDir)> {
    let folder = tempfile::tempdir().unwrap();
    // When started as root, Mosquitto would by default switch to a user who cannot read the files. When started as any
    // other user, it ignores the `user` setting.
    let mut lines = vec![format!("user root\nlistener {} 127.0.0.1\nallow_anonymous true\n{settings}", addr.port())];
    for (setting, text) in files {
        let file = folder.path().join(setting);
        std::fs::write(&file, text).unwrap();
        lines.push(format!("{setting} {}\n", file.display()));
    }
    Some((Server::start("mosquitto", &["-c", "config"], &lines.join("\n"), addr)?, folder))
}

#[tokio::test]
async fn a_forbidden_topic_or_a_large_message_is_refused_alone_at_either_qos() {
    for qos in [0, 1] {
        check_verdicts(qos).await;
    }
}

async fn check_verdicts(qos: u8) {
    let addr = free_local();
    let settings = format!("max_packet_size 4096\nmax_qos {qos}");
    let Some(_server) = mosquitto(addr, &settings, &[("acl_file", "topic write twinmesh/allowed/#\n")]) else { return };
    let url = format!("mqtt://{addr}");
    let target: SinkTarget = serde_json::from_value(json!([url, url, null, null])).unwrap();
    let mut set = DefinitionSet::first();
    let body = serde_json::from_value(json!({"format": "mqtt"})).unwrap();
    set.put(DefinitionKind::Sink, "bus".parse().unwrap(), body, Some(target)).unwrap();
    let sink = &Definitions::compile(&set).unwrap().sinks[0];
    let client = SinkClient::new(sink, &[addr.to_string().parse().unwrap()], 0, Arc::new(SystemClock::new())).unwrap();

    let delivery = |site: &str, bytes: usize| {
        let content = ItemContent::Event { name: "log".to_owned(), payload: Some("1".repeat(bytes)) };
        Delivery {
            site: site.parse().unwrap(),
            stream: 0,
            sequence: 0,
            item: Item::new(None, WallTime::new(0), content),
        }
    };
    let mut mixed = vec![delivery("allowed", 1); client.batch_max()];
    mixed[1] = delivery("allowed", 5000);
    mixed[40] = delivery("forbidden", 1);
    let batches = [mixed, vec![delivery("allowed", 5000)], vec![delivery("allowed", 1)]];
    let large = "the broker refused the message on twinmesh/allowed/~/event: PacketTooLarge: the packet exceeds the broker's limit of 4096 bytes";
    let forbidden = "the broker refused the message on twinmesh/forbidden/~/event: NotAuthorized";
    // At QoS 0 the broker acknowledges nothing, so only the oversized message is reported as refused.
    let refused = [(1, large.to_owned()), (40, forbidden.to_owned())][..=usize::from(qos)].to_vec();
    // The second round reuses connections.
    for _ in 0..2 {
        let results = join_all(batches.iter().map(|batch| client.send(batch))).await;
        let results: Vec<_> = results.into_iter().map(|result| result.map(|sent| sent.refused)).collect();
        assert_eq!(
            results,
            [Ok(refused.clone()), Err(twin_sinks::SendError::Refused(large.to_owned())), Ok(Vec::new())]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sink_presents_its_client_certificate_to_a_self_signed_broker_and_hides_its_key() {
    // A self-signed CA certificate, as `openssl req -x509` creates. It also issues the client's certificate.
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "broker");
    let broker_key = KeyPair::generate().unwrap();
    let ca = params.self_signed(&broker_key).unwrap().pem();
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::default().signed_by(&key, &Issuer::new(params, &broker_key)).unwrap().pem();
    let key = key.serialize_pem();
    let broker_key = broker_key.serialize_pem();

    let addr = free_local();
    let files = [("cafile", ca.as_str()), ("certfile", &ca), ("keyfile", &broker_key)];
    let Some(_server) = mosquitto(addr, "require_certificate true", &files) else { return };
    let store = store_sending_to(addr).await;
    let url = format!("mqtts://{addr}");
    let put = |mut sink: Value| {
        sink["format"] = "mqtt".into();
        store.client.put("sinks/bus", sink)
    };
    let error = || store.client.send("POST", "sinks/bus/test", &[], None).expect(200).json()["error"].take();
    for (sink, pointer) in [
        (json!({"url": url, "ca": "ca.pem"}), "/ca"),
        (json!({"url": format!("mqtt://{addr}"), "ca": ca}), "/url"),
        (json!({"url": url, "clientCertificate": certificate}), "/clientKey"),
        (json!({"url": url, "clientKey": key}), "/clientCertificate"),
        (json!({"url": url, "clientCertificate": certificate, "clientKey": broker_key}), "/clientCertificate"),
        (
            json!({"url": url, "clientCertificate": format!("{certificate}{key}"), "clientKey": key}),
            "/clientCertificate",
        ),
    ] {
        assert_eq!(put(sink.clone()).expect(422).json()["pointer"], pointer, "{sink}");
    }
    put(json!({"url": url, "ca": certificate})).expect(201);
    assert!(error().as_str().unwrap().contains("not trusted; put it"), "{}", error());

    put(json!({"ca": ca, "clientCertificate": certificate, "clientKey": key})).expect(200);
    assert_eq!(error(), Value::Null);
    // A PUT of the sink as returned by GET keeps the client key, unless the URL changes.
    let mut shown = store.client.get("sinks/bus").json();
    put(shown.clone()).expect(200);
    assert_eq!(error(), Value::Null);
    shown["url"] = format!("mqtts://other@{addr}").into();
    assert_eq!(put(shown).expect(422).json()["pointer"], "/clientKey");
    let backup = store.client.send("POST", "backup?keys=false", &[], None);
    for response in [store.client.get("sinks"), store.client.get("audit"), backup] {
        assert!(!String::from_utf8_lossy(&response.expect(200).body).contains(key.lines().nth(1).unwrap()));
    }

    put(json!({"ca": ca})).expect(200);
    assert!(error().is_string());
    store.world.node.shutdown().await;
}
