//! An MQTT 3.1.1 connection that only publishes, at QoS 1.

use mqtt_proto::v3::{Connect, ConnectReturnCode, Packet, Publish};
use mqtt_proto::{Pid, QosPid, TopicName};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::connect::{Stream, connect};
use crate::endpoint::Endpoint;
use crate::error::SendError;
use crate::limits::MQTT_KEEP_ALIVE_S;

pub(crate) struct MqttConnection(Box<dyn Stream>);

impl MqttConnection {
    pub(crate) async fn open(endpoint: &Endpoint, client_id: &str) -> Result<Self, SendError> {
        let mut request = Connect::new(client_id.into(), MQTT_KEEP_ALIVE_S);
        request.clean_session = true;
        if let Some((user, password)) = endpoint.credentials() {
            (request.username, request.password) = (Some(user.as_str().into()), Some(password.into()));
        }
        let mut connection = Self(connect(endpoint).await?);
        connection.write(std::iter::once(Packet::Connect(request))).await?;
        match connection.read().await? {
            Packet::Connack(answer) if answer.code == ConnectReturnCode::Accepted => Ok(connection),
            Packet::Connack(answer) => {
                Err(SendError::connection("the broker refused the connection", format!("{:?}", answer.code)))
            }
            _ => Err(unexpected()),
        }
    }

    /// Publishes topics with their payloads, and waits until the broker has acknowledged them all.
    pub(crate) async fn publish(&mut self, messages: Vec<(String, String)>) -> Result<(), SendError> {
        let (mut packets, mut waiting) = (Vec::new(), Vec::new());
        for (id, (topic, payload)) in (1..).zip(messages) {
            let (pid, topic) =
                (Pid::try_from(id).map_err(invalid)?, TopicName::try_from(topic.as_str()).map_err(invalid)?);
            packets.push(Packet::Publish(Publish::new(QosPid::Level1(pid), topic, payload.into())));
            waiting.push(pid);
        }
        self.write(packets.into_iter()).await?;
        while !waiting.is_empty() {
            let Packet::Puback(acknowledged) = self.read().await? else { return Err(unexpected()) };
            waiting.retain(|pid| *pid != acknowledged);
        }
        Ok(())
    }

    async fn write(&mut self, packets: impl Iterator<Item = Packet>) -> Result<(), SendError> {
        let mut bytes = Vec::new();
        for packet in packets {
            bytes.extend_from_slice(packet.encode().map_err(invalid)?.as_ref());
        }
        self.0.write_all(&bytes).await.map_err(broken)?;
        self.0.flush().await.map_err(broken)
    }

    /// Reads a CONNACK or a PUBACK, which have four bytes each. A publisher gets no other packets.
    async fn read(&mut self) -> Result<Packet, SendError> {
        let mut bytes = [0; 4];
        self.0.read_exact(&mut bytes).await.map_err(broken)?;
        Some(bytes).filter(|bytes| bytes[1] == 2).and_then(|bytes| Packet::decode(&bytes).ok()?).ok_or_else(unexpected)
    }
}

fn broken(error: std::io::Error) -> SendError {
    SendError::connection("the connection to the broker failed", error)
}

fn invalid(error: mqtt_proto::Error) -> SendError {
    SendError::Configuration(format!("cannot encode an MQTT packet: {error}"))
}

fn unexpected() -> SendError {
    SendError::Connection("the server did not respond as an MQTT 3.1.1 broker".to_owned())
}
