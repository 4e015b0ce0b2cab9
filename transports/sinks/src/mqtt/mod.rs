//! Publishes to a broker at QoS 1: by MQTT 5, in which a broker can refuse a message, or else by MQTT 3.1.1.

mod client;
mod session;

pub(crate) use client::MqttClient;
