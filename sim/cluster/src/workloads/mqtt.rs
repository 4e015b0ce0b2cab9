//! A counting device that speaks MQTT, through any node. It repeats a number until that has a PUBACK, and obeys the counters' laws.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use twin_mqtt_client::{Client, Login, Version};
use twin_transports::tls::{SERVER_NAME, client_config};

use super::counters::{Device, check_all};
use crate::limits::{CONNECT_TIMEOUT, RESPONSE_TIMEOUT, RETRY_PAUSE};
use crate::office::text;
use crate::plan::pick;
use crate::world::{Machine, World};

const ID: &str = "lamp";
const REPORT_PAUSE: Duration = Duration::from_millis(200);

pub(super) fn start(world: &'static World) {
    let device: &'static Device = Box::leak(Box::new(Device::new(ID.to_owned())));
    let registered =
        world.office.must("POST", &format!("sites/{}/mqtt-devices", pick(&world.stores)), json!({ "id": ID }));
    let key = text(&registered["key"]).to_owned();
    let ca = std::fs::read_to_string(world.node(0).folder().join("ca.pem")).expect("a node has its CA");
    let mut config = client_config(&ca).expect("the CA is valid");
    config.alpn_protocols = vec![b"mqtt".to_vec()];
    let tls = TlsConnector::from(Arc::new(config));
    world.boxes.lock().push(Machine::start(ID, 1, async move |_, stop| {
        // Any error ends one connection.
        while stop.run_until_cancelled(report(world, device, &tls, &key)).await.is_some() {
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }));
    check_all(world, vec![device].leak());
}

async fn report(world: &World, device: &Device, tls: &TlsConnector, key: &str) -> anyhow::Result<()> {
    let connect = async {
        let stream = TcpStream::connect(pick(&world.nodes).mqtt_address()).await?;
        let stream = tls.connect(SERVER_NAME.try_into()?, stream).await?;
        let password = Some(key.as_bytes());
        let login =
            Login { version: Version::V3, client_id: ID, is_clean: true, keep_alive_s: 0, user: Some(ID), password };
        anyhow::Ok(Client::connect(Box::new(stream), login).await?)
    };
    let mut client = timeout(CONNECT_TIMEOUT, connect).await??;
    loop {
        let counter = device.acknowledged.load(Relaxed) + 1;
        if world.has_load() || counter == 1 {
            client.publish(&format!("twins/{ID}/reported"), json!({ "counter": counter }).to_string().into())?;
            timeout(RESPONSE_TIMEOUT, client.wait_until_accepted()).await??;
            device.promised.store(counter, Relaxed);
            device.acknowledged.store(counter, Relaxed);
        }
        sleep(REPORT_PAUSE).await;
    }
}
