//! A session on one connection: packet ids, flow control and acknowledgements.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use mqtt_proto::v5::PubackReasonCode;
use mqtt_proto::{Pid, QoS, QosPid, TopicFilter, TopicName, VarBytes, v3};

use crate::error::{Error, Refusal};
use crate::limits::{IN_FLIGHT_MAX, PING_INTERVAL, QUEUED_MAX};
use crate::packets::{Incoming, Login, Message, Version};
use crate::wire::{Reader, Transport, Writer};

/// The size of the largest packet that MQTT can encode, in bytes.
const ENCODABLE_BYTES_MAX: usize = (1 << 28) + 4;

/// The sequence number and topic of a published message.
type Published = (u64, TopicName);

/// A connection to a broker.
///
/// The synchronous methods only queue packets. Queued packets and pings are sent while one of the asynchronous methods
/// is being awaited.
pub struct Client {
    reader: Reader,
    writer: Writer,
    version: Version,
    in_flight_max: usize,
    packet_bytes_max: usize,
    /// Whether the broker supports only QoS 0.
    is_qos_0: bool,
    last_id: Pid,
    /// The number of messages published so far.
    published: u64,
    /// Messages that are waiting for a free slot in `in_flight`.
    waiting: VecDeque<(Published, Bytes)>,
    /// The published messages that the broker has yet to acknowledge.
    in_flight: BTreeMap<Pid, Published>,
    refusals: Vec<Refusal>,
    /// The topic filter of each SUBSCRIBE that the broker has yet to acknowledge.
    subscribing: BTreeMap<Pid, String>,
    refused_filters: BTreeMap<String, String>,
    /// The number of ping responses received so far.
    pongs: u64,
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
            is_qos_0: false,
            last_id: Pid::default() - 1,
            published: 0,
            waiting: VecDeque::new(),
            in_flight: BTreeMap::new(),
            refusals: Vec::new(),
            subscribing: BTreeMap::new(),
            refused_filters: BTreeMap::new(),
            pongs: 0,
            unacknowledged: BTreeSet::new(),
        };

        client.queue(login.encode())?;
        let Incoming::Connected(limits) = client.next_packet().await? else {
            return Err(Error::Malformed("expected a CONNACK".to_owned()));
        };

        client.in_flight_max = limits.receive_max.unwrap_or(u16::MAX).clamp(1, IN_FLIGHT_MAX).into();
        client.packet_bytes_max = limits.max_packet_size.map_or(ENCODABLE_BYTES_MAX, |bytes| bytes as usize);
        client.is_qos_0 = limits.max_qos == Some(QoS::Level0);
        if let Some(seconds @ 1..) = limits.server_keep_alive {
            client.writer.ping_interval = PING_INTERVAL.min(Duration::from_secs(seconds.into()));
        }

        Ok(client)
    }

    /// Subscribes at QoS 1 to the `wanted` filters, and unsubscribes from the `unwanted` filters. Each filter is sent
    /// in its own packet, so that the broker accepts or refuses it individually.
    pub fn subscribe(&mut self, wanted: &[String], unwanted: &[String]) -> Result<(), Error> {
        let parse = |text: &String| TopicFilter::try_from(text.as_str()).map_err(|_| Error::InvalidTopic(text.clone()));
        for text in wanted {
            let id = self.next_id();
            match self.queue(self.version.subscribe(id, parse(text)?)) {
                Err(Error::TooLarge(_)) => self.refused_filters.insert(text.clone(), "PacketTooLarge".to_owned()),
                queued => queued.map(|()| self.subscribing.insert(id, text.clone()))?,
            };
        }
        for text in unwanted {
            let id = self.next_id();
            self.refused_filters.remove(text);
            match self.queue(self.version.unsubscribe(id, parse(text)?)) {
                Err(Error::TooLarge(_)) => {}
                queued => queued?,
            }
        }
        Ok(())
    }

    /// Returns the filters that the broker has refused, each with the name of its reason code. Returns `None` while any
    /// subscription is unanswered.
    pub fn refused_filters(&self) -> Option<&BTreeMap<String, String>> {
        self.subscribing.is_empty().then_some(&self.refused_filters)
    }

    /// Publishes a message without the retain flag. Returns the message's sequence number, which starts at 0 on each
    /// connection.
    pub fn publish(&mut self, topic: &str, payload: Bytes) -> Result<u64, Error> {
        if self.waiting.len() == QUEUED_MAX {
            return Err(Error::QueueFull);
        }
        let number = self.published;
        self.published += 1;
        match TopicName::try_from(topic).ok().filter(|name| !name.is_empty()) {
            Some(name) => self.waiting.push_back(((number, name), payload)),
            None => self.refuse(number, topic, ("TopicNameInvalid".to_owned(), true), String::new()),
        }
        self.release_waiting().map(|()| number)
    }

    /// Returns and clears the refusals of published messages. A client that publishes must call this method or
    /// `wait_for_verdicts`.
    pub fn take_refusals(&mut self) -> Vec<Refusal> {
        std::mem::take(&mut self.refusals)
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
                // Skip a duplicate: the broker may resend a message that the caller has not acknowledged yet.
                Incoming::Message(Message { id: Some(id), .. }) if !self.unacknowledged.insert(id) => {}
                Incoming::Message(message) => messages.push(message),
                Incoming::Accepted(id) => {
                    self.complete(id)?;
                    self.release_waiting()?;
                }
                Incoming::Refused { id, code, reason } => {
                    let (number, topic) = self.complete(id)?;
                    self.refuse(number, &topic, (format!("{code:?}"), is_permanent(code)), reason);
                    self.release_waiting()?;
                }
                Incoming::Subscribed(id, refusal) => match (self.subscribing.remove(&id), refusal) {
                    (Some(filter), Some(code)) => drop(self.refused_filters.insert(filter, code)),
                    (Some(filter), None) => drop(self.refused_filters.remove(&filter)),
                    (None, _) => {}
                },
                Incoming::Pong => self.pongs += 1,
                Incoming::Connected(_) => return Err(Error::Malformed("a second CONNACK".to_owned())),
                Incoming::Other => {}
            }

            next = self.take_packet()?;
        }

        Ok(messages)
    }

    /// Waits until the broker has accepted or refused all published messages, and returns the refusals. Discards
    /// incoming messages, so use it only on clients without subscriptions.
    ///
    /// The broker does not acknowledge a message at QoS 0. Instead, its response to a later ping shows that it has read
    /// the message.
    pub async fn wait_for_verdicts(&mut self) -> Result<Vec<Refusal>, Error> {
        let pings = if self.is_qos_0 { self.writer.ping().map(|()| self.writer.pings)? } else { 0 };
        while !self.in_flight.is_empty() || self.pongs < pings {
            self.receive().await?;
        }
        Ok(self.take_refusals())
    }

    /// Like [`Self::wait_for_verdicts`], but returns the first refusal as an error.
    pub async fn wait_until_accepted(&mut self) -> Result<(), Error> {
        self.wait_for_verdicts().await?.into_iter().next().map_or(Ok(()), |refusal| Err(refusal.into()))
    }

    /// Keeps the connection alive without reading from it. For use while the caller cannot accept more messages.
    /// Cancel-safe.
    pub async fn keep_alive(&mut self) -> ! {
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

    /// Removes a published message from `in_flight`, and returns its number and topic.
    fn complete(&mut self, id: Pid) -> Result<Published, Error> {
        self.in_flight.remove(&id).ok_or_else(|| Error::Malformed(format!("PUBACK for the unused id {}", id.value())))
    }

    fn refuse(&mut self, number: u64, topic: &str, (code, is_permanent): (String, bool), reason: String) {
        self.refusals.push(Refusal { number, topic: topic.to_owned(), code, reason, is_permanent });
    }

    fn release_waiting(&mut self) -> Result<(), Error> {
        while self.in_flight.len() < self.in_flight_max
            && let Some(((number, topic), payload)) = self.waiting.pop_front()
        {
            let id = if self.is_qos_0 { QosPid::Level0 } else { QosPid::Level1(self.next_id()) };
            match self.queue(self.version.publish(id, topic.clone(), payload)) {
                Err(error @ Error::TooLarge(_)) => {
                    self.refuse(number, &topic, ("PacketTooLarge".to_owned(), true), error.to_string());
                }
                queued => queued.map(|()| self.in_flight.extend(id.pid().map(|id| (id, (number, topic)))))?,
            }
        }
        Ok(())
    }

    fn next_id(&mut self) -> Pid {
        loop {
            self.last_id += 1;
            if !self.in_flight.contains_key(&self.last_id) && !self.subscribing.contains_key(&self.last_id) {
                return self.last_id;
            }
        }
    }

    /// Queues an encoded packet. An encoding error is reported as `TooLarge`, which is its only possible cause.
    fn queue(&mut self, encoded: Result<VarBytes, mqtt_proto::Error>) -> Result<(), Error> {
        let packet = encoded.ok().filter(|packet| packet.as_ref().len() <= self.packet_bytes_max);
        self.writer.queue(packet.ok_or(Error::TooLarge(self.packet_bytes_max))?.as_ref())
    }
}

/// Returns true if the reason code concerns the message itself rather than the broker's current state, so that a retry
/// would be refused too.
const fn is_permanent(code: PubackReasonCode) -> bool {
    matches!(
        code,
        PubackReasonCode::NotAuthorized | PubackReasonCode::TopicNameInvalid | PubackReasonCode::PayloadFormatInvalid
    )
}
