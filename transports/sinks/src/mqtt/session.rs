//! A clean session on one connection. Its event loop runs only while a batch waits, and never reconnects.

use std::future::{Ready, ready};
use std::io;

use parking_lot::Mutex;
use rumqttc_v4 as v4;
use rumqttc_v5 as v5;

use crate::connect::{Route, Stream};
use crate::error::{SendError, root_cause};
use crate::limits::{MQTT_BATCH, MQTT_KEEP_ALIVE_S, RESPONSE_BYTES_MAX};
use crate::reason::Secrets;

/// A topic and its payload.
pub(crate) type Message = (String, String);

pub(super) enum Session {
    V5(v5::AsyncClient, Box<v5::EventLoop>),
    V4(v4::AsyncClient, Box<v4::EventLoop>),
}

impl Session {
    /// Connects by MQTT 5, and otherwise by 3.1.1, unless the broker `has_v5` for certain.
    pub(super) async fn open(
        route: &Route,
        client_id: &str,
        has_v5: bool,
        secrets: &Secrets,
    ) -> Result<Self, SendError> {
        let broker = (route.endpoint.host(), route.endpoint.port());
        let refused = |code: String| SendError::connection("the broker refused the connection", code);

        let mut options = v5::MqttOptions::new(client_id, broker.clone());
        options.set_keep_alive(MQTT_KEEP_ALIVE_S).set_max_request_batch(MQTT_BATCH);
        options.set_socket_connector(once(route.connect().await?));
        if let Some((user, password)) = route.endpoint.credentials() {
            options.set_credentials(user, password);
        }
        let (client, events) = v5::AsyncClient::builder(options).capacity(MQTT_BATCH).build();
        let mut events = Box::new(events);
        match Box::pin(events.poll()).await {
            Ok(_) => return Ok(Self::V5(client, events)),
            Err(v5::ConnectionError::ConnectionRefused(code))
                if code != v5::ConnectReturnCode::UnsupportedProtocolVersion =>
            {
                return Err(refused(format!("{code:?}")));
            }
            Err(error) if has_v5 || matches!(error, v5::ConnectionError::Timeout(_)) => {
                return Err(broken(&error, secrets));
            }
            // An older broker answers in its own format, or just closes the connection.
            Err(_) => {}
        }

        let mut options = v4::MqttOptions::new(client_id, broker);
        options.set_keep_alive(MQTT_KEEP_ALIVE_S).set_max_request_batch(MQTT_BATCH);
        options.set_max_packet_size(RESPONSE_BYTES_MAX, usize::MAX);
        options.set_socket_connector(once(route.connect().await?));
        if let Some((user, password)) = route.endpoint.credentials() {
            options.set_credentials(user, password);
        }
        let (client, events) = v4::AsyncClient::builder(options).capacity(MQTT_BATCH).build();
        let mut events = Box::new(events);
        match Box::pin(events.poll()).await {
            Ok(_) => Ok(Self::V4(client, events)),
            Err(v4::ConnectionError::ConnectionRefused(code)) => Err(refused(format!("{code:?}"))),
            Err(error) => Err(broken(&error, secrets)),
        }
    }

    /// Publishes the messages, and waits for their acknowledgements. After an error the session is unusable.
    pub(super) async fn publish(&mut self, messages: &[Message], secrets: &Secrets) -> Result<(), SendError> {
        for (topic, payload) in messages {
            let is_queued = match self {
                Self::V5(client, _) => {
                    client.try_publish(topic, payload.as_str(), v5::PublishOptions::at_least_once()).is_ok()
                }
                Self::V4(client, _) => {
                    client.try_publish(topic, payload.as_str(), v4::PublishOptions::at_least_once()).is_ok()
                }
            };
            if !is_queued {
                return Err(SendError::Configuration(format!("{topic} is not a valid MQTT topic")));
            }
        }
        // The packet ids of the messages that are sent, in the order of `messages`.
        let mut sent = Vec::new();
        let mut accepted = 0;
        while accepted < messages.len() {
            match self {
                Self::V5(_, events) => match Box::pin(events.poll()).await.map_err(|error| broken(&error, secrets))? {
                    v5::Event::Outgoing(v5::Outgoing::Publish(id)) => sent.push(id),
                    v5::Event::Incoming(v5::Packet::PubAck(ack)) => {
                        let at = sent.iter().rposition(|id| *id == ack.pkid);
                        check(ack, at.and_then(|at| messages.get(at)), secrets)?;
                        accepted += 1;
                    }
                    _ => {}
                },
                Self::V4(_, events) => {
                    let event = Box::pin(events.poll()).await.map_err(|error| broken(&error, secrets))?;
                    accepted += usize::from(matches!(event, v4::Event::Incoming(v4::Packet::PubAck(_))));
                }
            }
        }
        Ok(())
    }
}

/// A connector that hands out an open stream, so that the failures of the route stay apart from those of MQTT.
fn once<Options>(stream: Box<dyn Stream>) -> impl Fn(String, Options) -> Ready<io::Result<Box<dyn Stream>>> {
    let stream = Mutex::new(Some(stream));
    move |_, _| ready(stream.lock().take().ok_or_else(|| io::ErrorKind::NotConnected.into()))
}

fn check(ack: v5::PubAck, message: Option<&Message>, secrets: &Secrets) -> Result<(), SendError> {
    if matches!(ack.reason, v5::PubAckReason::Success | v5::PubAckReason::NoMatchingSubscribers) {
        return Ok(());
    }
    let topic = message.map_or("its topic", |(topic, _)| topic);
    let reason = secrets.reason(&ack.properties.and_then(|properties| properties.reason_string).unwrap_or_default());
    Err(SendError::Configuration(format!("the broker refused the message on {topic}: {:?}{reason}", ack.reason)))
}

/// The error may quote the broker.
fn broken(error: &(dyn std::error::Error + 'static), secrets: &Secrets) -> SendError {
    SendError::Connection(format!("the connection to the broker failed{}", secrets.reason(&root_cause(error))))
}
