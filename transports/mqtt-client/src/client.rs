//! A session on one connection: packet ids, flow control and acknowledgements.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use mqtt_proto::{Pid, QoS, TopicFilter, TopicName, VarBytes, v3};

use crate::error::Error;
use crate::limits::{IN_FLIGHT_MAX, PING_INTERVAL, QUEUED_MAX};
use crate::packets::{Incoming, Login, Message, Version};
use crate::wire::{Reader, Transport, Writer};

/// The largest packet that MQTT can encode.
const ENCODABLE_BYTES_MAX: usize = (1 << 28) + 4;

/// A connection to a broker.
///
/// The synchronous methods only queue packets. Those, and pings, are sent while one of the asynchronous methods is awaited.
pub struct Client {
    reader: Reader,
    writer: Writer,
    version: Version,
    in_flight_max: usize,
    packet_bytes_max: usize,
    last_id: Pid,
    /// Messages that wait for a place in `in_flight`.
    waiting: VecDeque<(TopicName, Bytes)>,
    /// The topics of the published messages that the broker has yet to acknowledge.
    in_flight: BTreeMap<Pid, TopicName>,
    /// The received messages that the caller has yet to acknowledge.
    unacknowledged: BTreeSet<Pid>,
}

impl Client {
    /// Logs in, and adopts the limits that an MQTT 5 broker announces.
    pub async fn connect(stream: Box<dyn Transport>, login: Login<'_>) -> Result<Self, Error> {
        let (reader, writer) = tokio::io::split(stream);
        let mut client = Self {
            reader: Reader::new(reader),
            writer: Writer::new(writer),
            version: login.version,
            in_flight_max: 0,
            packet_bytes_max: ENCODABLE_BYTES_MAX,
            last_id: Pid::default() - 1,
            waiting: VecDeque::new(),
            in_flight: BTreeMap::new(),
            unacknowledged: BTreeSet::new(),
        };
        client.queue(login.encode())?;
        let Incoming::Connected(limits) = client.next_packet().await? else {
            return Err(Error::Malformed("expected a CONNACK".to_owned()));
        };
        client.in_flight_max = limits.receive_max.unwrap_or(u16::MAX).clamp(1, IN_FLIGHT_MAX).into();
        client.packet_bytes_max = limits.max_packet_size.map_or(ENCODABLE_BYTES_MAX, |bytes| bytes as usize);
        if let Some(seconds @ 1..) = limits.server_keep_alive {
            client.writer.ping_interval = PING_INTERVAL.min(Duration::from_secs(seconds.into()));
        }
        Ok(client)
    }

    /// Subscribes at QoS 1 to the `wanted` filters, of which there must be one, and unsubscribes from the `unwanted`.
    ///
    /// Panics unless the version is 3.1.1.
    pub fn subscribe(&mut self, wanted: &[String], unwanted: &[String]) -> Result<(), Error> {
        assert_eq!(self.version, Version::V3, "subscriptions need MQTT 3.1.1");
        let parse = |text: &String| TopicFilter::try_from(text.as_str()).map_err(|_| Error::InvalidTopic(text.clone()));
        let topics = wanted.iter().map(|text| Ok((parse(text)?, QoS::Level1))).collect::<Result<_, Error>>()?;
        let subscribe = v3::Subscribe { pid: self.next_id(), topics };
        self.queue(v3::Packet::from(subscribe).encode())?;
        if !unwanted.is_empty() {
            let topics = unwanted.iter().map(parse).collect::<Result<_, _>>()?;
            let unsubscribe = v3::Unsubscribe { pid: self.next_id(), topics };
            self.queue(v3::Packet::from(unsubscribe).encode())?;
        }
        Ok(())
    }

    /// Publishes a message at QoS 1, without retaining it.
    pub fn publish(&mut self, topic: &str, payload: Bytes) -> Result<(), Error> {
        let name = TopicName::try_from(topic).ok().filter(|name| !name.is_empty());
        let name = name.ok_or_else(|| Error::InvalidTopic(topic.to_owned()))?;
        if self.waiting.len() == QUEUED_MAX {
            return Err(Error::QueueFull);
        }
        self.waiting.push_back((name, payload));
        self.release_waiting()
    }

    /// Acknowledges received messages.
    pub fn acknowledge(&mut self, messages: &[Message]) -> Result<(), Error> {
        for id in messages.iter().filter_map(|message| message.id) {
            self.unacknowledged.remove(&id);
            self.queue(v3::Packet::Puback(id).encode())?;
        }
        Ok(())
    }

    /// Waits for packets from the broker, and returns the messages among them, which may be none. Cancel-safe.
    pub async fn receive(&mut self) -> Result<Vec<Message>, Error> {
        let mut messages = Vec::new();
        let mut next = Some(self.next_packet().await?);
        while let Some(packet) = next {
            match packet {
                // A broker may resend a message while the caller still holds it.
                Incoming::Message(Message { id: Some(id), .. }) if !self.unacknowledged.insert(id) => {}
                Incoming::Message(message) => messages.push(message),
                Incoming::Accepted(id) => {
                    self.complete(id)?;
                    self.release_waiting()?;
                }
                Incoming::Refused { id, code, reason } => {
                    return Err(Error::MessageRefused { topic: self.complete(id)?.to_string(), code, reason });
                }
                Incoming::Connected(_) => return Err(Error::Malformed("a second CONNACK".to_owned())),
                Incoming::Other => {}
            }
            next = self.take_packet()?;
        }
        Ok(messages)
    }

    /// Waits until the broker has accepted all published messages. For clients without subscriptions: it discards messages.
    pub async fn wait_until_accepted(&mut self) -> Result<(), Error> {
        while !self.in_flight.is_empty() {
            self.receive().await?;
        }
        Ok(())
    }

    /// Keeps the connection open without reading from it, while the caller cannot take messages. Cancel-safe.
    pub async fn keep_alive(&mut self) -> Infallible {
        self.writer.run().await
    }

    async fn next_packet(&mut self) -> Result<Incoming, Error> {
        loop {
            if let Some(packet) = self.take_packet()? {
                return Ok(packet);
            }
            // Writing comes first, so that a flood of messages cannot delay their acknowledgements.
            tokio::select! {
                biased;
                never = self.writer.run() => match never {},
                read = self.reader.fill() => read?,
            }
        }
    }

    fn take_packet(&mut self) -> Result<Option<Incoming>, Error> {
        self.reader.take()?.map(|frame| self.version.decode(&frame)).transpose()
    }

    /// Ends the flight of a published message, and returns its topic.
    fn complete(&mut self, id: Pid) -> Result<TopicName, Error> {
        self.in_flight.remove(&id).ok_or_else(|| Error::Malformed(format!("PUBACK for the unused id {}", id.value())))
    }

    fn release_waiting(&mut self) -> Result<(), Error> {
        while self.in_flight.len() < self.in_flight_max
            && let Some((topic, payload)) = self.waiting.pop_front()
        {
            let id = self.next_id();
            self.in_flight.insert(id, topic.clone());
            self.queue(self.version.publish(id, topic, payload))?;
        }
        Ok(())
    }

    fn next_id(&mut self) -> Pid {
        loop {
            self.last_id += 1;
            if !self.in_flight.contains_key(&self.last_id) {
                return self.last_id;
            }
        }
    }

    /// Encoding fails only for a packet that is too large.
    fn queue(&mut self, encoded: Result<VarBytes, mqtt_proto::Error>) -> Result<(), Error> {
        let packet = encoded.ok().filter(|packet| packet.as_ref().len() <= self.packet_bytes_max);
        self.writer.queue(packet.ok_or(Error::TooLarge(self.packet_bytes_max))?.as_ref())
    }
}
