//! An MQTT 3.1.1 connection to the store's broker.

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use mqtt_proto::v3::{
    Connect, ConnectReturnCode, Header, Packet, Publish, Subscribe, SubscribeReturnCode, Unsubscribe,
};
use mqtt_proto::{Pid, QoS, QosPid, TopicFilter, TopicName};
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use super::Rule;
use super::filters::Filters;
use super::tls::{BrokerStream, BrokerTls};
use crate::limits::{MQTT_PACKET_BYTES_MAX, MQTT_PING, MQTT_TIMEOUT};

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
    pub(super) id: Option<Pid>,
}

pub(crate) struct Connection {
    stream: Box<dyn BrokerStream>,
    buffer: BytesMut,
    /// Bytes of an oversized packet that are still to be discarded.
    skipped: usize,
    heard_at: Instant,
    ping_at: Instant,
    last_id: Pid,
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
            let now = Instant::now();
            let mut this = Self {
                stream,
                buffer: BytesMut::new(),
                skipped: 0,
                heard_at: now,
                ping_at: now + MQTT_PING,
                last_id: Pid::default(),
            };
            let mut connect = Connect::new(client_id.into(), 4 * MQTT_PING.as_secs() as u16);
            (connect.clean_session, connect.username, connect.password) =
                (is_clean, broker.user.as_deref().map(Into::into), broker.password.clone().map(Into::into));
            this.write([Packet::Connect(connect)]).await?;
            let mut connack = [0; 4];
            this.stream.read_exact(&mut connack).await?;
            match Packet::decode(&connack) {
                Ok(Some(Packet::Connack(answer))) => ensure!(
                    answer.code == ConnectReturnCode::Accepted,
                    "the broker refused the connection: {:?}",
                    answer.code
                ),
                _ => bail!("the server is not an MQTT 3.1.1 broker"),
            }
            this.subscribe(Filters::of(rules)).await?;
            Ok(this)
        };
        timeout(MQTT_TIMEOUT, open)
            .await
            .unwrap_or_else(|_| Err(anyhow!("timed out")))
            .with_context(|| broker.address.clone())
    }

    async fn subscribe(&mut self, Filters { wanted, covered }: Filters) -> anyhow::Result<()> {
        let parse = |filters: Vec<String>| {
            filters.iter().map(|filter| TopicFilter::try_from(filter.as_str())).collect::<Result<Vec<_>, _>>()
        };
        let topics = parse(wanted)?.into_iter().map(|filter| (filter, QoS::Level1)).collect();
        let mut packets = vec![Packet::Subscribe(Subscribe::new(self.last_id, topics))];
        if !covered.is_empty() {
            self.last_id += 1;
            packets.push(Packet::Unsubscribe(Unsubscribe::new(self.last_id, parse(covered)?)));
        }
        self.write(packets).await
    }

    /// Waits for bytes, and returns the messages that are complete, which may be none. Cancel-safe.
    pub(crate) async fn receive(&mut self) -> anyhow::Result<Vec<Message>> {
        self.buffer.reserve(16 << 10);
        if let Ok(read) = timeout_at(self.ping_at, self.stream.read_buf(&mut self.buffer)).await {
            ensure!(read? > 0, "the broker closed the connection");
            self.heard_at = Instant::now();
        }
        ensure!(self.heard_at.elapsed() < 2 * MQTT_PING, "the MQTT broker is not responding");
        let mut messages = Vec::new();
        loop {
            let skipped = self.skipped.min(self.buffer.len());
            self.buffer.advance(skipped);
            self.skipped -= skipped;
            let header = match Header::decode(&self.buffer) {
                Ok(header) => header,
                Err(_) if self.buffer.len() < 5 => return Ok(messages),
                Err(error) => return Err(error.into()),
            };
            // `Header::decode` does not fill `total_len` with the length of the packet.
            let length = mqtt_proto::total_len(header.remaining_len as usize)?;
            if self.buffer.len() < length.min(MQTT_PACKET_BYTES_MAX) {
                return Ok(messages);
            } else if length > MQTT_PACKET_BYTES_MAX {
                messages.push(oversized(&self.buffer[length - header.remaining_len as usize..], &header)?);
                self.skipped = length;
                continue;
            }
            match Packet::decode(&self.buffer.split_to(length))? {
                Some(Packet::Publish(Publish { retain, qos_pid, topic_name, payload, .. })) => {
                    messages.push(Message {
                        topic: topic_name.to_string(),
                        payload: Some(payload),
                        is_retained: retain,
                        id: qos_pid.pid(),
                    });
                }
                Some(Packet::Suback(answer)) => {
                    ensure!(
                        !answer.topics.contains(&SubscribeReturnCode::Failure),
                        "the broker refused a subscription"
                    );
                }
                _ => {}
            }
        }
    }

    /// Acknowledges messages, and pings the broker if that is due.
    pub(crate) async fn acknowledge(&mut self, messages: &[Message]) -> anyhow::Result<()> {
        let ping = (Instant::now() >= self.ping_at).then_some(Packet::Pingreq);
        if ping.is_some() {
            self.ping_at = Instant::now() + MQTT_PING;
        }
        self.write(messages.iter().filter_map(|message| message.id).map(Packet::Puback).chain(ping)).await
    }

    /// Keeps the connection alive while nothing is read from it.
    pub(super) async fn keep_alive(&mut self) -> anyhow::Result<()> {
        self.heard_at = Instant::now();
        self.acknowledge(&[]).await
    }

    /// Publishes a command. It is never retained, or the device would repeat it whenever it reconnects.
    pub(super) async fn publish(&mut self, topic: &str, payload: String) -> anyhow::Result<()> {
        self.last_id += 1;
        self.write([Packet::Publish(Publish::new(
            QosPid::Level1(self.last_id),
            TopicName::try_from(topic)?,
            payload.into(),
        ))])
        .await
    }

    async fn write(&mut self, packets: impl IntoIterator<Item = Packet>) -> anyhow::Result<()> {
        let mut bytes = Vec::new();
        for packet in packets {
            bytes.extend_from_slice(packet.encode()?.as_ref());
        }
        let written = async {
            self.stream.write_all(&bytes).await?;
            self.stream.flush().await
        };
        Ok(timeout(MQTT_TIMEOUT, written).await.context("timed out sending to the MQTT broker")??)
    }
}

/// Reads the topic and the id from the beginning of a PUBLISH.
fn oversized(mut body: &[u8], header: &Header) -> anyhow::Result<Message> {
    let topic_bytes = usize::from(body.try_get_u16()?);
    let (topic, mut rest) = body.split_at_checked(topic_bytes).context("malformed MQTT packet from the broker")?;
    let id = if header.qos == QoS::Level0 { None } else { Some(Pid::try_from(rest.try_get_u16()?)?) };
    Ok(Message { topic: String::from_utf8_lossy(topic).into_owned(), payload: None, is_retained: header.retain, id })
}

#[cfg(test)]
mod tests {
    use super::*;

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
