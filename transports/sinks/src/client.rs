//! Sends batches to one sink.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, Request, header};
use http_body_util::Full;
use tokio::time::timeout;
use twin_automation::{Item, Sink, SinkFormat, SinkTarget};
use twin_core::clock::Clock;
use twin_core::ids::SiteId;
use twin_transports::http_proxy::HttpProxy;

use crate::connect::{Route, TlsSettings};
use crate::endpoint::{AllowedHost, Endpoint};
use crate::error::SendError;
use crate::formats;
use crate::http::HttpClient;
use crate::limits::{ALERTS_BATCH, INFLUX_BATCH, MQTT_BATCH, REQUEST_TIMEOUT};
use crate::mail::MailClient;
use crate::mqtt::MqttClient;
use crate::proxy::process_environment;
use crate::proxy::{Environment, proxy_for};
use crate::reason::Secrets;
use crate::signature::sign;

/// An item to be delivered to a sink's receiver.
#[derive(Clone, Debug, PartialEq)]
pub struct Delivery {
    /// The item's site.
    pub site: SiteId,
    /// Identifies the site's delivery queue. The value changes when the site is recreated or the cluster is restored.
    pub stream: u64,
    /// The item's position in the site's queue. For a gap item, which reports dropped items, this is the total number
    /// of items dropped so far.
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

/// The outcome of a batch that the receiver has accepted, in whole or in part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sent {
    /// The HTTP status, if there was a response.
    pub status: Option<u16>,
    /// The deliveries that an MQTT broker refused permanently while accepting the rest of the batch. Each entry holds
    /// the delivery's index in the batch and the reason.
    pub refused: Vec<(usize, String)>,
}

enum Transport {
    Http(Box<HttpClient>),
    Mqtt(Box<MqttClient>),
    Mail(Box<MailClient>),
}

/// A client for one sink. Connects on demand, and keeps idle connections open for a while.
pub struct SinkClient {
    format: SinkFormat,
    topic: String,
    /// The names of the sink's readings.
    readings: Vec<String>,
    target: SinkTarget,
    endpoint: Endpoint,
    secrets: Secrets,
    clock: Arc<dyn Clock>,
    transport: Transport,
}

impl SinkClient {
    /// Creates a client that uses the proxy set in the process's environment variables. `nonce` seeds the MQTT client
    /// ids, and must be random.
    ///
    /// # Errors
    /// [`SendError::Configuration`] if the sink's URL is missing or invalid, its host is not allowed, its TLS settings
    /// or e-mail sender are invalid, or the proxy is unusable.
    pub fn new(sink: &Sink, allowed: &[AllowedHost], nonce: u64, clock: Arc<dyn Clock>) -> Result<Self, SendError> {
        Self::in_environment(sink, allowed, nonce, clock, &process_environment)
    }

    pub(crate) fn in_environment(
        sink: &Sink,
        allowed: &[AllowedHost],
        nonce: u64,
        clock: Arc<dyn Clock>,
        environment: Environment<'_>,
    ) -> Result<Self, SendError> {
        let missing = || SendError::Configuration("the sink has no url; update the sink with a url".to_owned());
        let target = sink.target.clone().ok_or_else(missing)?;
        let endpoint = Endpoint::parse(&target.url, sink.format).map_err(SendError::Configuration)?;
        endpoint.check_allowed(allowed).map_err(SendError::Configuration)?;

        let route = Route {
            endpoint: endpoint.clone(),
            proxy: proxy_for(&endpoint, environment).map_err(SendError::Configuration)?,
            tls: TlsSettings::parse(&sink.tls, &target).map_err(|(_, why)| SendError::Configuration(why))?,
        };

        let mut secrets = endpoint.secrets();
        secrets.extend(authorization(sink.format, &target, &endpoint).map(|(_, credentials)| credentials));
        secrets.extend(route.proxy.iter().flat_map(HttpProxy::secrets));

        Ok(Self {
            format: sink.format,
            topic: sink.topic.clone(),
            readings: sink.reading_names().map(str::to_owned).collect(),
            target,
            endpoint,
            secrets: Secrets::new(secrets),
            clock: clock.clone(),
            transport: match sink.format {
                SinkFormat::Email => Transport::Mail(Box::new(MailClient::new(sink, allowed, clock.clone())?)),
                SinkFormat::Mqtt => Transport::Mqtt(Box::new(MqttClient::new(route, nonce))),
                _ => Transport::Http(Box::new(HttpClient::new(route))),
            },
        })
    }

    /// The maximum number of deliveries per call of [`Self::send`].
    pub const fn batch_max(&self) -> usize {
        match self.format {
            SinkFormat::Webhook | SinkFormat::Chat | SinkFormat::Email | SinkFormat::Heartbeat => 1,
            SinkFormat::Alertmanager => ALERTS_BATCH,
            SinkFormat::Influx => INFLUX_BATCH,
            SinkFormat::Mqtt => MQTT_BATCH,
        }
    }

    /// Sends a batch. After an error, any part of the batch may have arrived.
    ///
    /// Several batches may be in flight, each on its own connection. Cancelling one batch does not affect the others.
    pub async fn send(&self, batch: &[Delivery]) -> Result<Sent, SendError> {
        assert!(batch.len() <= self.batch_max(), "a batch fits its format");

        let sent = async {
            match &self.transport {
                Transport::Http(http) => {
                    let Some(request) = self.request(batch)? else { return Ok(Sent::default()) };
                    let status = http.send(request, &self.secrets, &*self.clock).await?;
                    Ok(Sent { status: Some(status), refused: Vec::new() })
                }
                // Nothing is queued for an e-mail sink, so this call can only be a test of the sink.
                Transport::Mail(mail) => Box::pin(mail.send_test()).await.map(|()| Sent::default()),
                Transport::Mqtt(mqtt) => {
                    let message = |delivery| (formats::topic(&self.topic, delivery), formats::json(delivery));
                    let messages: Vec<_> = batch.iter().map(message).collect();
                    Box::pin(mqtt.publish(&messages, &self.secrets)).await
                }
            }
        };

        timeout(REQUEST_TIMEOUT, sent).await.unwrap_or_else(|_| match (&self.transport, SendError::timed_out()) {
            (Transport::Mail(_), error) => {
                Err(SendError::Connection(format!("{error}; the test may still arrive, and notifications wait longer")))
            }
            (_, error) => Err(error),
        })
    }

    /// Builds the request for a batch. Returns `None` if the format produces no output for these items.
    fn request(&self, batch: &[Delivery]) -> Result<Option<Request<Full<Bytes>>>, SendError> {
        const JSON: &str = "application/json";
        let (media_type, body) = match self.format {
            SinkFormat::Webhook | SinkFormat::Mqtt | SinkFormat::Email => (JSON, batch.first().map(formats::json)),
            SinkFormat::Heartbeat => ("text/plain", Some(String::new())),
            SinkFormat::Chat => (JSON, batch.first().map(formats::chat)),
            SinkFormat::Alertmanager => (JSON, formats::alerts(batch, self.clock.wall())),
            SinkFormat::Influx => (
                "text/plain; charset=utf-8",
                formats::lines(batch, self.target.has_typed_fields.then_some(&self.readings[..])),
            ),
        };
        let Some(body) = body else { return Ok(None) };

        let mut request = Request::post(format!("{}{}", self.endpoint, self.endpoint.request_target(self.format)))
            .header(header::USER_AGENT, concat!("twinmesh/", env!("CARGO_PKG_VERSION")))
            .header(header::CONTENT_TYPE, media_type);
        if self.format == SinkFormat::Heartbeat {
            request = request.method(Method::GET);
        }
        if let Some((scheme, credentials)) = authorization(self.format, &self.target, &self.endpoint) {
            request = request.header(header::AUTHORIZATION, format!("{scheme} {credentials}"));
        }

        if let (SinkFormat::Webhook, Some(_), [delivery]) = (self.format, &self.target.secret, batch) {
            let id = delivery.id();
            let timestamp_s = self.clock.wall().get().div_euclid(1000);
            let signature = sign(&self.target, &id, timestamp_s, &body).unwrap_or_default();
            request = request
                .header("webhook-id", id)
                .header("webhook-timestamp", timestamp_s)
                .header("webhook-signature", signature);
        }

        let request = request.body(Full::from(body));
        request.map(Some).map_err(|error| SendError::Configuration(format!("cannot build the request: {error}")))
    }
}

/// Returns the scheme and the credentials for the `Authorization` header, if the sink has credentials.
fn authorization(format: SinkFormat, target: &SinkTarget, endpoint: &Endpoint) -> Option<(&'static str, String)> {
    let scheme = if format == SinkFormat::Influx { "Token" } else { "Bearer" };
    let basic = |(user, password)| ("Basic", STANDARD.encode(format!("{user}:{password}")));
    target.token.clone().map(|token| (scheme, token)).or_else(|| endpoint.credentials().map(basic))
}
