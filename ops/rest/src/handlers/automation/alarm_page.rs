//! The page of one alarm, for a caller with a token or with the link code from an e-mail.
//!
//! **Invariant:** a link code grants access to one occurrence of an alarm and, while the alarm is open, to the last six
//! hours of readings of the alarm's property. The code starts no session, and is sent only in request bodies, so it
//! appears in no log.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::{Deserialize, Serialize};
use twin_automation::{AlarmAction, AlarmSelector, SeriesRange};
use twin_automation_engine::{AlarmCommand, AlarmQuery, ListedAlarm};
use twin_core::availability::AvailabilityState;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::document::TwinDocument;
use twin_core::ids::TwinId;
use twin_core::merge::strip_reserved;
use twin_core::refusal::Refusal;
use twin_core::time_text::rfc3339;
use twin_core::value::{Members, Value};
use twin_notification::{AlarmReference, Contact, LinkHolder, alarm_words};
use twin_words::Language;
use utoipa::ToSchema;

use super::alarms::{AlarmBody, checked_note};
use super::series::SeriesBody;
use super::vocabulary::{AlarmTexts, SiteConventions, language};
use crate::audit::{Kind, Record};
use crate::declaration::routes;
use crate::handlers::people::sign_in::record_refusal;
use crate::limits::ALARM_READINGS_MS;
use crate::request::document::{is_declared_offline, json};
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::parse_site;
use crate::request::typed::read_body;
use crate::routing::auth::admitted;
use crate::{ClusterAccess, RestState};

routes! {
    GET "/alarms:describe" => describe {
        scope: Read, cell: SiteParameter, site_tokens: SiteParameter, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "describeAlarm", summary = "Reads an open or recently cleared alarm in words, with its value and escalation",
            params(
                ("site" = String, Query, description = "The alarm's site"),
                ("twin" = Option<String>, Query, description = "The alarm's twin; absent for an alarm of the site itself"),
                ("name" = String, Query, description = "The alarm's name", min_length = 1),
                ("number" = u64, Query, description = "The alarm's `number`"),
                ("language" = Option<String>, Query, description = "`en` (the default), `de`, `es` or `zh`. Any other gives English"),
            ),
            responses((status = 200, description = "The alarm", body = AlarmDescription<'_>), (status = 404, description = "Alarm not found")),
        )
    }

    POST "/alarm-link" => by_link {
        scope: Public, cell: SiteParameter, site_tokens: Refused, idempotency: Ignored,
        parameters: ["site", "twin", "name", "number", "language"],
    }
}

/// An alarm, with the context that a person needs to respond to it.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
struct AlarmDescription<'a> {
    alarm: AlarmBody<'a>,
    words: AlarmTexts,
    site_title: &'a str,
    conventions: Option<SiteConventions<'a>>,
    device_title: Option<&'a str>,
    /// For an alarm whose name starts with `unwatched-`: the titles of the devices that the alarm's details list.
    unwatched_devices: Vec<String>,
    /// Descriptions of the property that the alarm concerns and of the properties in the alarm's `details`, keyed by
    /// property name.
    #[schema(value_type = Object)]
    properties: Members,
    /// The current value of the alarm's property; null if the value is unknown, the device is offline, or the alarm has
    /// ended.
    #[schema(value_type = serde_json::Value)]
    value: Option<&'a Value>,
    /// When the device last sent a message. Null if `value` is null, or if the device is polled, since a polled
    /// device's values are always current.
    heard_at: Option<String>,
    /// The readings of the alarm's property over the last six hours. Available only while the alarm is open.
    series: Option<SeriesBody<'a>>,
    /// Whether the alarm is open and either has not been acknowledged, or its acknowledgement has expired.
    needs_acknowledgement: bool,
    /// Whether the caller may acknowledge the alarm and add notes to it.
    may_respond: bool,
    /// The people who have been notified of the alarm by e-mail.
    told: Vec<AlarmContact<'a>>,
    /// The recipient of the next escalation step, if there is one.
    next: Option<AlarmContact<'a>>,
}

/// A recipient of an alarm's notifications.
#[derive(Serialize, ToSchema)]
struct AlarmContact<'a> {
    /// The role through which the recipient is notified; null if the recipient is an e-mail address or a sink.
    role: Option<&'a str>,
    /// Whether this recipient is the caller.
    you: bool,
    at: String,
}

impl<'a> From<&'a Contact> for AlarmContact<'a> {
    fn from(contact: &'a Contact) -> Self {
        Self {
            role: contact.role.as_ref().map(twin_core::ids::DefinitionName::as_str),
            you: contact.is_reader,
            at: rfc3339(contact.at),
        }
    }
}

/// A request for one alarm.
struct Page<'a> {
    rest: &'a RestState,
    /// Access to the cluster, limited to the alarm's site.
    cluster: ClusterAccess,
    wanted: AlarmReference,
    language: Language,
}

async fn describe(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let page = Page::new(&request, &rest)?;
    let caller = admitted(&rest, &request)?;
    let steer = twin_cluster::tokens::TokenScope::Steer;
    let may_respond = caller.scope() >= steer && caller.rights.reach(steer).contains(&page.wanted.site);
    let listed = page.find().await?.ok_or_else(not_found)?;
    Box::pin(page.show(&listed, rest.cluster.name_of(&caller), may_respond)).await
}

fn not_found() -> HttpProblem {
    HttpProblem::new(StatusCode::NOT_FOUND, "alarm-not-found", "the alarm has ended, or does not exist")
}

/// The body that the alarm's page sends.
#[derive(Deserialize)]
struct LinkResponse {
    #[serde(default)]
    code: String,
    note: Option<String>,
}

/// Returns the alarm that a link code grants access to. If the body has a non-empty `note`, acknowledges the alarm
/// first.
async fn by_link(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let page = Page::new(&request, &rest)?;
    let LinkResponse { code, note } = &read_body(&request, payload).await?;
    let note = checked_note(note.as_deref())?;
    let Some((holder, mut listed)) = Box::pin(page.check_code(code)).await? else {
        let detail = "the alarm's link has expired or is invalid: sign in instead";
        record_refusal(&request, &rest, detail.to_owned());
        return Err(HttpProblem::new(StatusCode::GONE, "link-expired", detail));
    };
    if !note.is_empty() {
        listed = Box::pin(page.acknowledge(&holder, &listed, note)).await?;
        let mut record = Record::new(Kind::Steering, "POST /alarm-link");
        record.who = Some(holder.name());
        record.from = request.peer_addr().map(|peer| peer.to_string());
        record.target = Some(request.uri().to_string());
        record.status = Some(StatusCode::OK.as_u16());
        // The acknowledgement is already committed, so a failed audit write does not fail the request. The audit log
        // counts lost lines.
        let _counted = rest.audit.write(record).await;
    }
    Box::pin(page.show(&listed, holder.address, holder.may_steer)).await
}

impl<'a> Page<'a> {
    fn new(request: &HttpRequest, rest: &'a RestState) -> Result<Self, HttpProblem> {
        let query = QueryParameters::of(request)?;
        let missing = || HttpProblem::bad_request("bad-parameter", "site, name and number are required");
        let twin = query.get("twin").map(TwinId::new).transpose();
        let wanted = AlarmReference {
            site: parse_site(query.get("site").ok_or_else(missing)?)?,
            twin: twin.map_err(|error| HttpProblem::bad_request("bad-id", error.to_string()))?,
            name: query.get("name").ok_or_else(missing)?.to_owned(),
            number: query.number("number", 0..=u64::MAX)?.ok_or_else(missing)?,
        };
        Ok(Self { rest, cluster: rest.cluster.within(&wanted.site)?, wanted, language: language(&query) })
    }

    /// Finds the requested alarm. Open alarms are read before cleared ones, so that an alarm that clears in between is
    /// not missed. The first page suffices, because a site's own alarms are listed before its twins' alarms.
    async fn find(&self) -> Result<Option<ListedAlarm>, Refusal> {
        let AlarmReference { twin, name, number, .. } = &self.wanted;
        for is_cleared in [false, true] {
            let query = AlarmQuery { is_cleared, twin: twin.clone(), ..AlarmQuery::default() };
            let mut all = self.cluster.automation().alarms(query, false).await?.0.alarms.into_iter();
            if let Some(found) =
                all.find(|one| one.twin == *twin && one.alarm.number == *number && one.alarm.name == *name)
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn needs_acknowledgement(&self, ListedAlarm { site, alarm, .. }: &ListedAlarm) -> Result<bool, Refusal> {
        let definitions = self.cluster.automation().definitions_for(site)?;
        Ok(alarm.is_open() && alarm.takes_acknowledgement(self.rest.clock.wall(), &definitions))
    }

    /// Returns the code's holder and the alarm, or `None` if the code is invalid or spent. A code is spent if the alarm
    /// was acknowledged after the e-mail was sent and that acknowledgement has since expired.
    async fn check_code(&self, code: &str) -> Result<Option<(LinkHolder, ListedAlarm)>, Refusal> {
        let notification = self.cluster.automation().notification(&self.wanted.site)?;
        let Some(holder) = notification.link_holder(self.wanted.clone(), code.to_owned()).await? else {
            return Ok(None);
        };
        let Some(listed) = self.find().await?.filter(|listed| listed.alarm.opened_at == holder.opened_at) else {
            return Ok(None);
        };
        let is_spent = holder.is_used(&listed.alarm) && self.needs_acknowledgement(&listed)?;
        Ok((!is_spent).then_some((holder, listed)))
    }

    async fn acknowledge(
        &self,
        holder: &LinkHolder,
        listed: &ListedAlarm,
        note: String,
    ) -> Result<ListedAlarm, HttpProblem> {
        if !holder.may_steer {
            return Err(HttpProblem::new(
                StatusCode::FORBIDDEN,
                "insufficient-scope",
                "your role may only read alarms",
            ));
        }

        let ListedAlarm { site, twin, alarm } = listed;
        let automation = self.cluster.automation();

        let selector =
            AlarmSelector { name: alarm.name.clone(), source: Some(alarm.source), number: Some(alarm.number) };
        let command = AlarmCommand { action: AlarmAction::Acknowledge, selector, by: holder.name(), text: note };
        let acknowledged = match twin {
            Some(twin) => automation.act_on_alarm(twin, command).await?,
            None => automation.act_on_site_alarm(site, command).await?,
        };
        acknowledged.ok_or_else(not_found)
    }

    async fn twin(&self) -> Result<Option<Box<TwinDocument>>, Refusal> {
        let Some(twin) = &self.wanted.twin else { return Ok(None) };
        match self.cluster.call(twin, TwinCommand::Read, 0).await {
            Ok(CommandAnswer::Document { document, .. }) => Ok(Some(document)),
            Ok(_) | Err(Refusal::NotFound { .. }) => Ok(None),
            Err(refusal) => Err(refusal),
        }
    }

    /// Whether the twin's device counts as online. A device that sends its messages by HTTP has no connection, so it
    /// counts as online if its availability is declared online with a reason.
    fn is_online(&self, twin: &TwinDocument) -> bool {
        let declared = twin.availability.as_ref().map(|stored| &stored.declared);
        self.cluster.is_connected(twin) && !is_declared_offline(twin)
            || declared.is_some_and(|own| own.state == Some(AvailabilityState::Online) && !own.reason.is_empty())
    }

    async fn show(&self, listed: &ListedAlarm, reader: String, may_respond: bool) -> Result<HttpResponse, HttpProblem> {
        let ListedAlarm { site, alarm, .. } = listed;
        let automation = self.cluster.automation();
        let definitions = automation.definitions_for(site)?;
        let words = alarm_words(&definitions, alarm, self.language);
        let property = words.property.as_deref();

        let twin = self.twin().await?;
        let mut tags = twin.as_ref().and_then(|twin| twin.tags.as_object().cloned()).unwrap_or_default();
        strip_reserved(&mut tags);
        let described = listed.twin.as_ref().map(|id| definitions.describe_in(self.language.code(), id, site, &tags));
        let mut properties = described.unwrap_or_default().properties;
        properties.retain(|name, _| {
            property == Some(name) || alarm.details.as_object().is_some_and(|all| all.contains_key(name))
        });

        let mut series = Vec::new();
        let mut value = None;
        let mut heard_at = None;
        if let Some((twin, property)) = twin.as_deref().zip(property).filter(|_| alarm.is_open()) {
            let range = SeriesRange {
                from: Some(self.rest.clock.wall().minus_ms(ALARM_READINGS_MS)),
                ..SeriesRange::default()
            };
            series = automation.series(&twin.id, None, range).await?;
            series.retain_mut(|one| {
                one.swaps.clear();
                definitions.property_of(one.number).as_deref() == Some(property)
            });
            let reported = property.split('.').try_fold(&twin.reported, |at, key| at.as_object()?.get(key));
            value = reported.filter(|value| value.as_object().is_none() && self.is_online(twin));
            let state = twin.availability.as_ref().and_then(|stored| stored.declared.state);
            heard_at =
                (value.is_some() && state != Some(AvailabilityState::Polled)).then(|| rfc3339(twin.last_activity));
        }

        let progress = automation.notification(site)?.progress(self.wanted.clone(), reader).await?;
        let profiles = automation.profiles(None)?;

        let body = AlarmDescription {
            alarm: listed.into(),
            words: words.into(),
            site_title: &self.cluster.site(site).await?.title,
            conventions: profiles.first().map(|(_, profile)| profile.into()),
            device_title: tags.get("title").and_then(Value::as_str),
            unwatched_devices: automation.notification(site)?.unwatched_devices(site.clone(), alarm.clone()).await?,
            properties,
            value,
            heard_at,
            series: series.first().map(SeriesBody::from),
            needs_acknowledgement: self.needs_acknowledgement(listed)?,
            may_respond,
            told: progress.told.iter().map(AlarmContact::from).collect(),
            next: progress.next.as_ref().map(AlarmContact::from),
        };
        json(StatusCode::OK, &body)
    }
}
