//! An MQTT 3.1.1 connection to the store's broker.

use std::collections::BTreeSet;
use std::future::{pending, ready};

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::Bytes;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use rumqttc_v4::{
    AckMode, AsyncClient, ConnectionError, Event, EventLoop, ManualAck, MqttOptions, Outgoing, Packet, PubAck, Publish,
    PublishOptions, QoS, SubscribeFilterInput, SubscribeReasonCode,
};
use tokio::io::{DuplexStream, duplex};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::Rule;
use super::filters::Filters;
use super::relay::relay;
use super::tls::{BrokerStream, BrokerTls};
use crate::limits::{MQTT_BUFFER_BYTES, MQTT_PACKET_BYTES_MAX, MQTT_REQUESTS_MAX, MQTT_SILENCE_MAX, MQTT_TIMEOUT};

/// The address and login of the broker.
#[derive(Clone)]
pub(crate) struct Broker {
    address: String,
    user: Option<String>,
    password: Option<Vec<u8>>,
    tls: Option<BrokerTls>,
}

impl Broker {
    pub(crate) fn parse(url: &str) -> anyhow::Result<Self> {
        // The URL may hold a password, so the error does not quote it.
        let url = url::Url::parse(url).ok().filter(|url| ["mqtt", "mqtts"].contains(&url.scheme()) && url.has_host());
        let url = url.context(
            "the broker's URL must be mqtt://[USER:PASSWORD@]HOST[:PORT], or the same with mqtts:// and ?ca=FILE",
        )?;
        let (host, mut options) = (url.host_str().unwrap_or_default(), url.query_pairs());
        let (tls, default_port) = match (url.scheme(), options.next(), options.next()) {
            ("mqtt", None, _) => (None, 1883),
            ("mqtts", Some((name, ca)), None) if name == "ca" => (Some(BrokerTls::new(host, &ca)?), 8883),
            _ => bail!("the broker's URL needs ?ca=FILE with mqtts://, and takes no other options"),
        };
        Ok(Self {
            address: format!("{host}:{}", url.port().unwrap_or(default_port)),
            tls,
            user: Some(percent_decode_str(url.username()).decode_utf8_lossy().into_owned())
                .filter(|user| !user.is_empty()),
            password: url.password().map(|password| percent_decode_str(password).collect()),
        })
    }
}

/// A message from the broker.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) topic: String,
    /// `None`: too large, and skipped.
    pub(super) payload: Option<Bytes>,
    pub(super) is_retained: bool,
    /// The id to acknowledge.
    pub(super) id: Option<u16>,
}

/// The messages of one read, or the error that has ended the connection.
type Received = anyhow::Result<Vec<Message>>;

/// A connection that acknowledges nothing by itself, and never reconnects. It stops reading while nobody receives.
pub(crate) struct Connection {
    client: AsyncClient,
    received: mpsc::Receiver<Received>,
    task: JoinHandle<()>,
}

impl Connection {
    /// Connects and subscribes. Unless the session `is_clean`, the broker queues messages while the agent is away.
    pub(crate) async fn open(broker: &Broker, client_id: &str, is_clean: bool, rules: &[Rule]) -> anyhow::Result<Self> {
        let open = async {
            let stream = TcpStream::connect(&broker.address).await?;
            stream.set_nodelay(true)?;
            let stream: Box<dyn BrokerStream> = match &broker.tls {
                Some(tls) => tls.connect(stream).await?,
                None => Box::new(stream),
            };
            let mut options = MqttOptions::new(client_id, broker.address.as_str());
            options.set_clean_session(is_clean);
            match (broker.user.clone(), broker.password.clone()) {
                (None, None) => &mut options,
                (Some(user), None) => options.set_username(user),
                (user, Some(password)) => options.set_credentials(user.unwrap_or_default(), password),
            };
            Self::over(stream, options, Filters::of(rules)).await
        };
        timeout(MQTT_TIMEOUT, Box::pin(open))
            .await
            .unwrap_or_else(|_| Err(anyhow!("timed out")))
            .with_context(|| broker.address.clone())
    }

    async fn over(stream: Box<dyn BrokerStream>, mut options: MqttOptions, filters: Filters) -> anyhow::Result<Self> {
        let (client_end, relay_end) = duplex(MQTT_BUFFER_BYTES);
        let client_end = Mutex::new(Some(client_end));
        options
            .set_socket_connector(move |_, _| {
                ready(client_end.lock().take().ok_or(std::io::ErrorKind::NotConnected.into()))
            })
            .set_ack_mode(AckMode::Manual)
            .set_keep_alive(2 * MQTT_SILENCE_MAX.as_secs() as u16)
            .set_max_packet_size(2 * MQTT_PACKET_BYTES_MAX, usize::MAX)
            // The size of the buffer bounds a batch.
            .set_read_batch_size(usize::MAX);
        let (client, events) = AsyncClient::builder(options).capacity(MQTT_REQUESTS_MAX).build();
        let (sender, received) = mpsc::channel(1);
        let mut this = Self { client, received, task: tokio::spawn(run(events, stream, relay_end, sender)) };
        // The broker's CONNACK.
        this.receive().await?;
        let wanted = filters.wanted.into_iter().map(|filter| SubscribeFilterInput::new(filter, QoS::AtLeastOnce));
        this.client.try_subscribe_many(wanted)?;
        if !filters.covered.is_empty() {
            this.client.try_unsubscribe_many(filters.covered)?;
        }
        Ok(this)
    }

    /// Waits for packets from the broker, and returns the messages among them, which may be none. Cancel-safe.
    pub(crate) async fn receive(&mut self) -> Received {
        self.received.recv().await.context("the MQTT client has ended")?
    }

    /// Acknowledges messages.
    pub(crate) fn acknowledge(&self, messages: &[Message]) -> anyhow::Result<()> {
        for id in messages.iter().filter_map(|message| message.id) {
            self.client.try_manual_ack(ManualAck::PubAck(PubAck::new(id)))?;
        }
        Ok(())
    }

    /// Publishes a command. It is never retained, or the device would repeat it whenever it reconnects.
    pub(super) fn publish(&self, topic: &str, payload: String) -> anyhow::Result<()> {
        let queued = self.client.try_publish(topic, payload, PublishOptions::at_least_once());
        queued.with_context(|| format!("cannot publish on {topic}"))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Runs the client and its relay until the connection is dropped.
async fn run(mut events: EventLoop, broker: Box<dyn BrokerStream>, client: DuplexStream, out: mpsc::Sender<Received>) {
    let mut cause = None;
    // The client goes on to read the broker's last messages, such as the wills at its shutdown.
    let relaying = async {
        cause = Some(relay(broker, client).await);
        pending().await
    };
    let error = tokio::select! {
        error = Box::pin(poll(&mut events, &out)) => error,
        never = relaying => never,
    };
    let error = match error.downcast_ref() {
        Some(ConnectionError::ConnectionRefused(code)) => anyhow!("the broker refused the connection: {code:?}"),
        // The message of a `ConnectionError` includes its sources.
        _ => cause.unwrap_or_else(|| anyhow!("{error}")),
    };
    drop(out.send(Err(error)).await);
    // Until then, the client must take the acknowledgements of the earlier messages.
    out.closed().await;
}

/// Passes on each read's messages, and returns the first error.
async fn poll(events: &mut EventLoop, out: &mpsc::Sender<Received>) -> anyhow::Error {
    let mut unacknowledged = BTreeSet::new();
    loop {
        let (first, error) = events.poll().await.map_or_else(|error| (None, Some(error)), |event| (Some(event), None));
        // From the CONNACK on, only the relay pings.
        events.mqtt_options.set_keep_alive(0);
        let mut packets = Vec::new();
        for event in first.into_iter().chain(events.state.events.drain(..)) {
            match event {
                // A broker may resend a message that waits for the outbox. The client would fail at a second acknowledgement.
                Event::Incoming(Packet::Publish(Publish { qos: QoS::AtLeastOnce, pkid, .. }))
                    if !unacknowledged.insert(pkid) => {}
                Event::Incoming(packet) => packets.push(packet),
                Event::Outgoing(Outgoing::PubAck(id)) => {
                    unacknowledged.remove(&id);
                }
                Event::Outgoing(_) => {}
            }
        }
        if !packets.is_empty() {
            drop(out.send(messages(packets)).await);
        }
        if let Some(error) = error {
            return error.into();
        }
    }
}

fn messages(packets: Vec<Packet>) -> Received {
    let mut messages = Vec::new();
    for packet in packets {
        match packet {
            Packet::Publish(publish) => messages.push(Message {
                topic: String::from_utf8_lossy(&publish.topic).into_owned(),
                is_retained: publish.retain,
                id: Some(publish.pkid).filter(|_| publish.qos != QoS::AtMostOnce),
                // With its header, a packet that the relay has cut is above the limit.
                payload: (publish.size() <= MQTT_PACKET_BYTES_MAX).then_some(publish.payload),
            }),
            Packet::SubAck(answer) => {
                ensure!(
                    !answer.return_codes.contains(&SubscribeReasonCode::Failure),
                    "the broker refused a subscription"
                );
            }
            _ => {}
        }
    }
    Ok(messages)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::time::Instant;

    use super::*;
    use crate::limits::MQTT_PING;

    const PINGREQ: u8 = 0xc0;

    /// A connection that has subscribed, and the broker's end of it. A real broker cannot run on a paused clock.
    async fn subscribed() -> (Connection, DuplexStream) {
        let (stream, mut broker) = duplex(1 << 20);
        broker.write_all(&[0x20, 2, 0, 0]).await.unwrap();
        let filters = Filters { wanted: vec!["t".to_owned()], covered: Vec::new() };
        let connection = Connection::over(Box::new(stream), MqttOptions::new("box", "broker"), filters).await.unwrap();
        assert_eq!([next_packet(&mut broker).await.0, next_packet(&mut broker).await.0], [0x10, 0x82]);
        (connection, broker)
    }

    /// The type and the body of the client's next packet.
    async fn next_packet(broker: &mut DuplexStream) -> (u8, Vec<u8>) {
        let kind = broker.read_u8().await.unwrap();
        let mut body = vec![0; broker.read_u8().await.unwrap().into()];
        broker.read_exact(&mut body).await.unwrap();
        (kind, body)
    }

    const fn message(id: u8) -> [u8; 7] {
        [0x32, 5, 0, 1, b't', 0, id]
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_nobody_reads_stays_alive_and_acknowledges_only_when_told() {
        let (mut connection, mut broker) = subscribed().await;
        for id in 1..=10 {
            broker.write_all(&message(id)).await.unwrap();
            // Some brokers resend a message that is not acknowledged.
            broker.write_all(&message(1)).await.unwrap();
            let since = Instant::now();
            assert_eq!(next_packet(&mut broker).await.0, PINGREQ);
            assert!(since.elapsed() < 2 * MQTT_PING);
            broker.write_all(&[0xd0, 0]).await.unwrap();
        }
        let mut messages = Vec::new();
        while messages.len() < 10 {
            messages.extend(connection.receive().await.unwrap());
        }
        connection.acknowledge(&messages).unwrap();
        let mut acknowledged = Vec::new();
        while acknowledged.len() < 10 {
            acknowledged.extend(Some(next_packet(&mut broker).await).filter(|(kind, _)| *kind != PINGREQ));
        }
        assert_eq!(acknowledged, (1..=10).map(|id| (0x40, vec![0, id])).collect::<Vec<_>>());
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_broker_is_noticed_also_while_commands_are_sent() {
        for has_commands in [false, true] {
            let (mut connection, _broker) = subscribed().await;
            let since = Instant::now();
            let error = loop {
                match timeout(MQTT_TIMEOUT, connection.receive()).await {
                    Ok(received) => break received.unwrap_err(),
                    Err(_) if has_commands => connection.publish("t", String::new()).unwrap(),
                    Err(_) => {}
                }
            };
            assert_eq!(error.to_string(), "the MQTT broker is not responding");
            assert_eq!(since.elapsed().as_secs(), MQTT_SILENCE_MAX.as_secs());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_messages_of_a_broker_come_before_its_end() {
        let (mut connection, mut broker) = subscribed().await;
        broker.write_all(&message(1)).await.unwrap();
        drop(broker);
        let last = connection.receive().await.unwrap();
        assert_eq!(last[0].id, Some(1));
        connection.acknowledge(&last).unwrap();
        assert_eq!(connection.receive().await.unwrap_err().to_string(), "the broker closed the connection");
    }

    #[test]
    fn tls_needs_a_ca_and_a_ca_needs_tls() {
        let empty = tempfile::NamedTempFile::new().unwrap();
        let with_empty_ca = format!("mqtts://127.0.0.1?ca={}", empty.path().display());
        for (url, why) in [
            ("mqtts://127.0.0.1", "needs ?ca"),
            ("mqtt://127.0.0.1?ca=a", "needs ?ca"),
            (with_empty_ca.as_str(), "no certificate"),
        ] {
            assert!(Broker::parse(url).is_err_and(|error| error.to_string().contains(why)), "{url}");
        }
    }
}
