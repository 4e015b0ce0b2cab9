//! Sends batches to one sink over one connection.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, header};
use http_body_util::Full;
use tokio::time::{Instant, timeout};
use twin_automation::{Item, Sink, SinkFormat, SinkTarget};
use twin_core::clock::Clock;
use twin_core::ids::SiteId;

use crate::endpoint::{AllowedHost, Endpoint};
use crate::error::SendError;
use crate::formats;
use crate::http::HttpConnection;
use crate::limits::{ALERTS_BATCH, IDLE_MAX, INFLUX_BATCH, MQTT_BATCH, REQUEST_TIMEOUT};
use crate::mqtt::MqttConnection;
use crate::signature::sign;

/// An item on its way to a receiver.
#[derive(Clone, Debug, PartialEq)]
pub struct Delivery {
    /// The item's site.
    pub site: SiteId,
    /// Identifies the site's queue. A recreated site and a restored cluster have another.
    pub stream: u64,
    /// The item's position in the stream; for a gap, the number of items dropped so far.
    pub sequence: u64,
    /// The item.
    pub item: Item,
}

impl Delivery {
    /// The id by which a receiver recognises a repeated delivery.
    pub fn id(&self) -> String {
        format!("{}_{:016x}_{}", self.item.content.type_name(), self.stream, self.sequence)
    }
}

enum Connection {
    Http(HttpConnection),
    Mqtt(MqttConnection),
}

/// A client of one sink. It connects when it needs to.
pub struct SinkClient {
    format: SinkFormat,
    topic: String,
    target: SinkTarget,
    endpoint: Endpoint,
    /// The MQTT client id.
    name: String,
    clock: Arc<dyn Clock>,
    /// The connection, and when it was last used.
    connection: Option<(Connection, Instant)>,
}

impl SinkClient {
    /// Creates a client. `nonce` must differ among the clients of one broker.
    ///
    /// # Errors
    /// [`SendError::Configuration`] if the sink has no URL, or its host is not allowed.
    pub fn new(sink: &Sink, allowed: &[AllowedHost], nonce: u64, clock: Arc<dyn Clock>) -> Result<Self, SendError> {
        let missing = || SendError::Configuration("the sink has no url; update the sink with a url".to_owned());
        let target = sink.target.clone().ok_or_else(missing)?;
        let endpoint = Endpoint::parse(&target.url, sink.format).map_err(SendError::Configuration)?;
        endpoint.check_allowed(allowed).map_err(SendError::Configuration)?;
        // Brokers must accept 23 letters and digits.
        let name = format!("twinmesh{:015x}", nonce >> 4);
        Ok(Self { format: sink.format, topic: sink.topic.clone(), target, endpoint, name, clock, connection: None })
    }

    /// The most deliveries that [`Self::send`] takes at once.
    pub const fn batch_max(&self) -> usize {
        match self.format {
            SinkFormat::Webhook | SinkFormat::Chat => 1,
            SinkFormat::Alertmanager => ALERTS_BATCH,
            SinkFormat::Influx => INFLUX_BATCH,
            SinkFormat::Mqtt => MQTT_BATCH,
        }
    }

    /// Sends a batch, and returns the HTTP status if there is one. After an error, any part of the batch may have arrived.
    pub async fn send(&mut self, batch: &[Delivery]) -> Result<Option<u16>, SendError> {
        assert!(batch.len() <= self.batch_max(), "a batch fits its format");
        let sent = async {
            if let Some((connection, _)) = self.connection.take().filter(|(_, used_at)| used_at.elapsed() < IDLE_MAX) {
                match self.send_on(connection, batch).await {
                    // The receiver may have closed the idle connection.
                    Err(SendError::Connection(_)) => {}
                    result => return result,
                }
            }
            let connection = match self.format {
                SinkFormat::Mqtt => Connection::Mqtt(MqttConnection::open(&self.endpoint, &self.name).await?),
                _ => Connection::Http(HttpConnection::open(&self.endpoint).await?),
            };
            self.send_on(connection, batch).await
        };
        let timed_out = |_| Err(SendError::Connection(format!("no response within {} s", REQUEST_TIMEOUT.as_secs())));
        timeout(REQUEST_TIMEOUT, sent).await.unwrap_or_else(timed_out)
    }

    async fn send_on(&mut self, mut connection: Connection, batch: &[Delivery]) -> Result<Option<u16>, SendError> {
        let result = match &mut connection {
            Connection::Http(http) => {
                let Some(request) = self.request(batch)? else { return Ok(None) };
                http.send(request).await.map(Some)
            }
            Connection::Mqtt(mqtt) => {
                let message = |delivery| (formats::topic(&self.topic, delivery), formats::json(delivery));
                mqtt.publish(batch.iter().map(message).collect()).await.map(|()| None)
            }
        };
        if !matches!(result, Err(SendError::Connection(_))) {
            self.connection = Some((connection, Instant::now()));
        }
        result
    }

    /// Builds the request for a batch; `None`: the format has nothing to say about these items.
    fn request(&self, batch: &[Delivery]) -> Result<Option<Request<Full<Bytes>>>, SendError> {
        const JSON: &str = "application/json";
        let (media_type, body) = match self.format {
            SinkFormat::Webhook | SinkFormat::Mqtt => (JSON, batch.first().map(formats::json)),
            SinkFormat::Chat => (JSON, batch.first().map(formats::chat)),
            SinkFormat::Alertmanager => (JSON, formats::alerts(batch)),
            SinkFormat::Influx => ("text/plain; charset=utf-8", formats::lines(batch)),
        };
        let Some(body) = body else { return Ok(None) };
        let mut request = Request::post(self.endpoint.request_target(self.format))
            .header(header::HOST, self.endpoint.authority())
            .header(header::USER_AGENT, concat!("twinmesh/", env!("CARGO_PKG_VERSION")))
            .header(header::CONTENT_TYPE, media_type);
        if let Some(authorization) = self.authorization() {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        if let (SinkFormat::Webhook, Some(secret), [delivery]) = (self.format, &self.target.secret, batch) {
            let (id, timestamp_s) = (delivery.id(), self.clock.wall().get().div_euclid(1000));
            let signature = sign(secret, &id, timestamp_s, &body).unwrap_or_default();
            request = request
                .header("webhook-id", id)
                .header("webhook-timestamp", timestamp_s)
                .header("webhook-signature", signature);
        }
        let request = request.body(Full::from(body));
        request.map(Some).map_err(|error| SendError::Configuration(format!("cannot build the request: {error}")))
    }

    fn authorization(&self) -> Option<String> {
        let scheme = if self.format == SinkFormat::Influx { "Token" } else { "Bearer" };
        let basic = |(user, password)| format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
        self.target
            .token
            .as_ref()
            .map(|token| format!("{scheme} {token}"))
            .or_else(|| self.endpoint.credentials().map(basic))
    }
}
