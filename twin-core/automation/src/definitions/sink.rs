//! The definition of a sink.

use std::fmt;

use twin_core::ids::DefinitionName;
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use super::StoredDefinition;
use crate::body::{Body, beyond, invalid};
use crate::fields::{Selector, TwinFields, dotted, reported_path};
use crate::limits::{READING_BYTES_MAX, READINGS_MAX, TOPIC_BYTES_MAX};

/// The members of a sink. `url`, `token`, `clientKey` and `clientSecret` are secret, and are taken out of the body
/// before it is stored.
const MEMBERS: [&str; 17] = [
    "format",
    "url",
    "token",
    "from",
    "where",
    "send",
    "readings",
    "time",
    "topic",
    "ca",
    "clientCertificate",
    "clientKey",
    "tokenUrl",
    "clientId",
    "clientSecret",
    "scope",
    "pages",
];
const TOPIC_DEFAULT: &str = "twinmesh/{site}/{twin}/{type}";

/// The protocol of a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SinkFormat {
    /// A signed JSON request per item, by the Standard Webhooks specification.
    Webhook,
    /// A line of text per item, for the incoming webhooks of Slack and Mattermost.
    Chat,
    /// Alarms as alerts of Prometheus Alertmanager.
    Alertmanager,
    /// Readings in InfluxDB's line protocol.
    Influx,
    /// A JSON message per item, at QoS 1.
    Mqtt,
    /// The mail server for notification policies and sign-in links.
    Email,
    /// A request each minute to an external monitor. It is withheld while alarms cannot reach people.
    Heartbeat,
}

impl SinkFormat {
    /// Reads the `format` of a sink's body.
    pub fn of(body: &Value) -> Result<Self, Refusal> {
        Ok(match body.as_object().and_then(|members| members.get("format")?.as_str()) {
            Some("webhook") => Self::Webhook,
            Some("chat") => Self::Chat,
            Some("alertmanager") => Self::Alertmanager,
            Some("influx") => Self::Influx,
            Some("mqtt") => Self::Mqtt,
            Some("email") => Self::Email,
            Some("heartbeat") => Self::Heartbeat,
            _ => {
                return Err(invalid(
                    "/format",
                    "format must be webhook, chat, alertmanager, influx, mqtt, email or heartbeat",
                ));
            }
        })
    }
}

record! {
    /// The destination of a sink. Only `endpoint` may be shown or logged.
    #[derive(Clone, PartialEq, Eq)]
    pub struct SinkTarget {
        /// The URL's scheme, host and port.
        pub endpoint: String,
        /// The whole URL.
        pub url: String,
        /// The token for the `Authorization` header. For an e-mail sink, the client secret.
        pub token: Option<String>,
        /// The key that signs webhooks, as `whsec_…`.
        pub secret: Option<String>,
        /// The private key of the client certificate, in PEM format.
        pub client_key: Option<String> = None,
        /// Previous signing secrets, oldest first, each with the time until which it is still used for signing.
        pub former_secrets: Vec<(String, WallTime)> = Vec::new(),
        /// Whether the names of InfluxDB fields depend on the value's type. A sink that was stored without this flag
        /// keeps its field names, because dashboards query them.
        pub has_typed_fields: bool = false,
    }
}

impl fmt::Debug for SinkTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.endpoint)
    }
}

/// The certificates of a sink, in PEM format. They are public.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SinkTls {
    /// The certificates to trust in place of the system's.
    pub ca: Option<String>,
    /// The certificate that the sink presents to its receiver, followed by its chain.
    pub client_certificate: Option<String>,
}

impl SinkTls {
    /// Reads the members `ca` and `clientCertificate` of a sink's body.
    pub fn of(body: &Value) -> Result<Self, Refusal> {
        let body = Body::new(body, Path::root(), "a sink", &MEMBERS)?;
        let certificates = |member| match body.text(member)? {
            Some(pem) if pem.contains("PRIVATE KEY") => {
                Err(body.invalid(member, format!("{member} is shown to readers, and must not contain a private key")))
            }
            pem => Ok(pem.map(str::to_owned)),
        };
        Ok(Self { ca: certificates("ca")?, client_certificate: certificates("clientCertificate")? })
    }
}

/// The identity provider from which an e-mail sink gets its access tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkOAuth {
    /// The token endpoint.
    pub token_url: String,
    /// The id of the application.
    pub client_id: String,
    /// The scope to request.
    pub scope: Option<String>,
}

impl SinkOAuth {
    /// Reads the members `tokenUrl`, `clientId` and `scope` of a sink's body.
    pub fn of(sink: &Value) -> Result<Option<Self>, Refusal> {
        let body = Body::new(sink, Path::root(), "a sink", &MEMBERS)?;
        let text = |member| body.text(member).map(|text| text.map(str::to_owned));
        match (text("tokenUrl")?, text("clientId")?, text("scope")?) {
            (None, None, None) => Ok(None),
            _ if SinkFormat::of(sink)? != SinkFormat::Email => Err(body
                .invalid("tokenUrl", "`tokenUrl`, `clientId` and `scope` are allowed only for a sink of format email")),
            (Some(token_url), Some(client_id), scope) => Ok(Some(Self { token_url, client_id, scope })),
            (None, ..) => Err(body.missing("tokenUrl")),
            (_, None, _) => Err(body.missing("clientId")),
        }
    }
}

/// The kinds of items that `send` names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ItemKind {
    Alarm,
    Event,
    Reminder,
}

/// A sink: a definition that delivers alarms, events, reminders and readings to another system.
#[derive(Clone, Debug)]
pub struct Sink {
    /// The sink's name.
    pub name: DefinitionName,
    /// Identifies the sink's queues.
    pub number: u64,
    /// The protocol.
    pub format: SinkFormat,
    /// The topic template of an MQTT sink.
    pub topic: String,
    /// The sender of an e-mail sink.
    pub from: Option<String>,
    /// The OAuth settings, if an e-mail sink authenticates with XOAUTH2.
    pub oauth: Option<SinkOAuth>,
    /// The certificates.
    pub tls: SinkTls,
    /// The destination and its credentials. `None` after a restore from a backup without keys.
    pub target: Option<SinkTarget>,
    /// The reason why the sink is paused, if it is. Items are still queued while it is paused.
    pub paused: Option<String>,
    /// Whether the sink's receiver pages a person, so that its alarms count as reaching somebody.
    pub pages: bool,
    /// The revision of the last edit.
    pub revision: u64,
    pub(super) selector: Selector,
    pub(crate) send: Vec<ItemKind>,
    /// The reported properties to send, each with its name in an item.
    pub(crate) readings: Vec<(Path, String)>,
    /// The reported property that holds the time of measurement.
    pub(crate) time: Option<Path>,
}

impl Sink {
    pub(super) fn parse(stored: &StoredDefinition) -> Result<Self, Refusal> {
        let body = Body::new(&stored.body, Path::root(), "a sink", &MEMBERS)?;
        let format = SinkFormat::of(&stored.body)?;
        let readings = readings(&body)?;

        let send = match body.texts("send")? {
            None if readings.is_empty()
                && !matches!(format, SinkFormat::Influx | SinkFormat::Email | SinkFormat::Heartbeat) =>
            {
                vec![ItemKind::Alarm]
            }
            names => names.into_iter().flatten().map(|name| item_kind(&body, name)).collect::<Result<_, _>>()?,
        };
        let time = body.text("time")?.map(|text| reported_path(&body, "time", text)).transpose()?;

        let sends_more = !readings.is_empty() || send.iter().any(|kind| *kind != ItemKind::Alarm);
        let problem = match format {
            SinkFormat::Influx if !send.is_empty() => {
                Some(("send", "an influx sink can send only reported values (`readings`): remove `send`"))
            }
            SinkFormat::Influx if readings.is_empty() => {
                Some(("readings", "an influx sink needs readings: list the reported properties to send in `readings`"))
            }
            SinkFormat::Email if !send.is_empty() || !readings.is_empty() || body.get("where").is_some() => Some((
                "send",
                "an email sink has no `send`, `readings` or `where`: notification policies decide what it sends",
            )),
            SinkFormat::Heartbeat if !send.is_empty() || !readings.is_empty() || body.get("where").is_some() => {
                Some(("send", "a heartbeat sink has no `send`, `readings` or `where`"))
            }
            SinkFormat::Email if body.get("from").is_none() => {
                Some(("from", "an email sink needs `from`, the sender's address"))
            }
            _ if format != SinkFormat::Email && body.get("from").is_some() => {
                Some(("from", "`from` is allowed only for a sink of format email"))
            }
            SinkFormat::Alertmanager if sends_more => Some(("send", "an alertmanager sink sends only alarms")),
            SinkFormat::Chat if !readings.is_empty() => {
                Some(("readings", "a chat sink cannot send reported values: remove `readings`"))
            }
            SinkFormat::Alertmanager if send.is_empty() => {
                Some(("send", "an alertmanager sink sends alarms: remove `send`"))
            }
            _ if time.is_some() && readings.is_empty() => {
                Some(("time", "the option \"time\" applies only to sinks that send readings (reported values)"))
            }
            _ if format != SinkFormat::Mqtt && body.get("topic").is_some() => {
                Some(("topic", "`topic` is allowed only for a sink of format mqtt"))
            }
            _ if body.flag("pages")? == Some(true) && !send.contains(&ItemKind::Alarm) => {
                Some(("pages", "`pages` is allowed only for a sink that sends alarms"))
            }
            _ => None,
        };
        if let Some((member, message)) = problem {
            return Err(body.invalid(member, message));
        }

        Ok(Self {
            name: stored.name.clone(),
            number: stored.number,
            format,
            topic: topic(&body)?,
            from: body.text("from")?.map(str::to_owned),
            oauth: SinkOAuth::of(&stored.body)?,
            tls: SinkTls::of(&stored.body)?,
            target: stored.target.clone(),
            paused: stored.paused.clone(),
            pages: body.flag("pages")?.unwrap_or(matches!(format, SinkFormat::Alertmanager | SinkFormat::Chat)),
            revision: stored.revision,
            selector: Selector::parse(&body)?,
            send,
            readings,
            time,
        })
    }

    /// The names that the sink's readings have in items.
    pub fn reading_names(&self) -> impl Iterator<Item = &str> {
        self.readings.iter().map(|(_, name)| name.as_str())
    }

    /// Returns true if the sink's `where` selects the twin. A site's own alarms go to every sink whose `where` does not
    /// exclude that site.
    pub fn selects(&self, fields: TwinFields<'_>) -> bool {
        self.selector.selects(fields)
    }

    /// Returns true if the sink sends alarms.
    pub fn sends_alarms(&self) -> bool {
        self.send.contains(&ItemKind::Alarm)
    }
}

fn item_kind(body: &Body<'_>, name: &str) -> Result<ItemKind, Refusal> {
    match name {
        "alarm" => Ok(ItemKind::Alarm),
        "event" => Ok(ItemKind::Event),
        "reminder" => Ok(ItemKind::Reminder),
        _ => Err(body.invalid("send", format!("`send` accepts only alarm, event and reminder, not {name:?}"))),
    }
}

fn readings(body: &Body<'_>) -> Result<Vec<(Path, String)>, Refusal> {
    let texts = body.texts("readings")?.unwrap_or_default();
    if texts.len() > READINGS_MAX {
        return Err(beyond(
            "/readings",
            READINGS_MAX,
            format!("a sink can list at most {READINGS_MAX} properties in `readings`"),
        ));
    }

    let mut readings: Vec<(Path, String)> = Vec::new();
    for text in texts {
        let path = reported_path(body, "readings", text)?;
        let name = dotted(&path);
        if name.len() > READING_BYTES_MAX || readings.iter().any(|(_, other)| *other == name) {
            return Err(body.invalid(
                "readings",
                format!(
                    "the properties in `readings` must be distinct, and have at most {READING_BYTES_MAX} bytes each"
                ),
            ));
        }
        readings.push((path, name));
    }

    Ok(readings)
}

fn topic(body: &Body<'_>) -> Result<String, Refusal> {
    let topic = body.text("topic")?.unwrap_or(TOPIC_DEFAULT);
    let literal =
        ["{site}", "{twin}", "{type}"].into_iter().fold(topic.to_owned(), |rest, name| rest.replace(name, "x"));
    let is_invalid = |c: char| c.is_control() || "+#{}".contains(c);
    if topic.is_empty() || topic.len() > TOPIC_BYTES_MAX || topic.starts_with('$') || literal.contains(is_invalid) {
        let message = format!(
            "topic must have 1 to {TOPIC_BYTES_MAX} bytes, no wildcard and no leading $; its placeholders are {{site}}, {{twin}} and {{type}}"
        );
        return Err(body.invalid("topic", message));
    }
    Ok(topic.to_owned())
}
