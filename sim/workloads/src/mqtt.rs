//! MQTT devices that connect through any node. A device that reports a counter retries each report until it receives a
//! PUBACK.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use twin_mqtt_client::{Client, Login, Version};
use twin_transports::tls::{SERVER_NAME, client_config};

use crate::counters;
use crate::device::{Device, Step};
use crate::json::text;
use crate::ledger::settings;
use crate::office::{CONNECT_TIMEOUT, Office, RESPONSE_TIMEOUT};
use crate::testbed::{Testbed, pick};

const PREFIX: &str = "lamp-";

/// The MQTT listeners of a cluster. They are tried round-robin, so that a device cannot keep missing the only live
/// listener.
#[derive(Clone)]
pub struct Brokers {
    addresses: Vec<SocketAddr>,
    attempts: Arc<AtomicUsize>,
    tls: TlsConnector,
}

impl Brokers {
    /// Creates the set of listeners. `ca` is the cluster's CA certificate, in PEM.
    pub fn new(addresses: Vec<SocketAddr>, ca: &str) -> Self {
        let mut config = client_config(ca).expect("the CA is valid");
        config.alpn_protocols = vec![b"mqtt".to_vec()];
        Self {
            addresses,
            attempts: Arc::new(rand::random_range(0..256).into()),
            tls: TlsConnector::from(Arc::new(config)),
        }
    }

    pub(crate) async fn connect(&self, id: &str, key: &str) -> anyhow::Result<Client> {
        let connect = async {
            let address = self.addresses[self.attempts.fetch_add(1, Relaxed) % self.addresses.len()];
            let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
            stream.set_nodelay(true)?;
            let stream = self.tls.connect(SERVER_NAME.try_into()?, stream).await?;

            let password = Some(key.as_bytes());
            let login = Login {
                version: Version::V3,
                client_id: id,
                is_clean: true,
                keep_alive_s: 0,
                user: Some(id),
                password,
            };
            Ok(Client::connect(Box::new(stream), login).await?)
        };
        timeout(CONNECT_TIMEOUT + RESPONSE_TIMEOUT, connect).await?
    }
}

/// An MQTT device with a blocking API. It keeps its connection open between reports.
pub(crate) struct Publisher {
    id: String,
    key: String,
    brokers: Brokers,
    client: Option<Client>,
    runtime: Runtime,
}

impl Publisher {
    pub(crate) fn register(office: &Office, site: &str, id: &str, brokers: Brokers) -> Self {
        let registered = office.must("POST", &format!("sites/{site}/mqtt-devices"), json!({ "id": id }));
        let runtime = Builder::new_current_thread().enable_all().build().expect("cannot start a runtime");
        Self { id: id.to_owned(), key: text(&registered["key"]).to_owned(), brokers, client: None, runtime }
    }

    /// Publishes a report without retrying. A failure closes the connection.
    pub(crate) fn report(&mut self, values: &Value) -> anyhow::Result<()> {
        self.runtime.block_on(async {
            let mut client = match self.client.take() {
                Some(client) => client,
                None => self.brokers.connect(&self.id, &self.key).await?,
            };
            client.publish(&format!("twins/{}/reported", self.id), values.to_string().into())?;
            timeout(RESPONSE_TIMEOUT, client.wait_until_accepted()).await??;

            self.client = Some(client);
            Ok(())
        })
    }
}

/// The devices to create.
#[derive(Clone)]
pub struct Options {
    /// The number of devices.
    pub devices: usize,
    /// The nodes' listeners.
    pub brokers: Brokers,
    /// The pause between two reports of a device.
    pub pause: Duration,
}

/// Registered devices, which the driver runs on a host of its choice.
pub struct Fleet {
    /// The devices.
    pub devices: &'static [Device],
    keys: Vec<String>,
    testbed: &'static Testbed,
    options: Options,
}

impl Fleet {
    /// Registers the devices in a store, and starts the checks of the [`counters`] workload for them.
    pub fn register(testbed: &'static Testbed, options: Options) -> &'static Self {
        let devices = counters::named(PREFIX, options.devices);
        let path = format!("sites/{}/mqtt-devices", pick(&testbed.stores));
        let registered =
            counters::register(devices, |device| testbed.office.must("POST", &path, json!({"id": device.id})));
        let keys = registered.iter().map(|device| text(&device["key"]).to_owned()).collect();
        counters::start(testbed, PREFIX, devices.iter().collect::<Vec<_>>().leak());
        Box::leak(Box::new(Self { devices, keys, testbed, options }))
    }

    /// Runs the devices until the future is dropped.
    pub async fn run(&'static self) {
        let run = async |(device, key): (&Device, &String)| {
            // Reconnect after any error.
            while self.report(device, key).await.is_err() {
                sleep(settings().retry_pause).await;
            }
        };
        self.devices.iter().zip(&self.keys).map(run).collect::<JoinSet<()>>().join_all().await;
    }

    /// Publishes reports, each followed by an event with the same number. Returns only if the connection fails.
    async fn report(&self, device: &Device, key: &str) -> anyhow::Result<()> {
        let mut client = self.options.brokers.connect(&device.id, key).await?;
        loop {
            if !self.testbed.has_load() {
                sleep(settings().retry_pause).await;
                continue;
            }
            let counter = device.acknowledged() + 1;
            client
                .publish(&format!("twins/{}/reported", device.id), json!({ "counter": counter }).to_string().into())?;
            timeout(RESPONSE_TIMEOUT, client.wait_until_accepted()).await??;
            device.record(Step::Promised(counter));
            device.record(Step::Acknowledged(counter));
            client.publish(&format!("twins/{}/events/tick", device.id), counter.to_string().into())?;
            timeout(RESPONSE_TIMEOUT, client.wait_until_accepted()).await??;
            device.record(Step::EventPromised(counter));
            if !self.options.pause.is_zero() {
                sleep(self.options.pause).await;
            }
        }
    }
}
