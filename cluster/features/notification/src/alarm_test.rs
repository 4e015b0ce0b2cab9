//! Shows who would be notified of a twin's alarms now, and sends them a test message. No alarm opens, and nothing is
//! stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::timeout;
use twin_automation::{
    Alarm, AlarmSource, Definitions, Item, ItemContent, OFFLINE_ALARM, SENSOR_ALARM, Sink, TwinFields,
};
use twin_automation_engine::AutomationSettings;
use twin_cluster::run_blocking;
use twin_core::alarm::Severity;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_people::{AddressBook, People};
use twin_sinks::{Delivery, Mail, MailClient, SinkClient, one_line};

use crate::feature::Notification;
use crate::limits::{RECIPIENTS_MAX, TEST_INTERVAL, TEST_TIMEOUT, TESTS_AT_ONCE, TITLE_CHARS_MAX};
use crate::mutes::Mute;
use crate::policy::{Occasion, Policy, Target, step_sink};
use crate::site_pass::with_owner;
use crate::wording::Style;

/// The route of one alarm to its recipients.
#[derive(Debug)]
#[non_exhaustive]
pub struct AlarmRoute {
    /// The alarm's name.
    pub name: String,
    /// The alarm's severity.
    pub severity: Severity,
    /// Each policy's steps and its fallback, followed by the sinks that page people directly.
    pub steps: Vec<RouteStep>,
}

/// One step of an [`AlarmRoute`].
#[derive(Debug)]
#[non_exhaustive]
pub struct RouteStep {
    /// The step's policy, or `None` if a sink receives the alarm directly.
    pub policy: Option<DefinitionName>,
    /// The delay; `None` for a fallback.
    pub after_ms: Option<u64>,
    /// The target, such as `role store-manager`.
    pub to: String,
    /// The target's addresses in the twin's site.
    pub addresses: Vec<String>,
    /// Whether the step applies now; `false` outside its `during` period.
    pub is_in_force: bool,
    sink: Option<u64>,
    is_first: bool,
}

/// The delivery of a test message to one receiver.
#[derive(Debug)]
pub struct TestDelivery {
    /// An e-mail address, or `sink` and a sink's name.
    pub to: String,
    /// The reason why the delivery failed.
    pub error: Option<String>,
}

/// The result of [`Notification::test_alarms`].
#[derive(Debug)]
#[non_exhaustive]
pub struct AlarmTest {
    /// The route of each of the twin's alarms.
    pub routes: Vec<AlarmRoute>,
    /// The mute or closure that suppresses the notifications of these alarms.
    pub mute: Option<Mute>,
    /// The deliveries of the test message.
    pub sent: Vec<TestDelivery>,
}

/// The monotonic time of each site's latest test message.
#[derive(Default)]
struct LatestTests(Mutex<BTreeMap<SiteId, Duration>>);

/// The definitions and address book needed to route one twin's alarms.
struct Subject<'a> {
    definitions: &'a Definitions,
    policies: Vec<Arc<Policy>>,
    book: Arc<AddressBook>,
    site: &'a SiteId,
    occasion: Occasion,
}

impl Subject<'_> {
    fn routes(&self, twin: TwinFields<'_>) -> Vec<AlarmRoute> {
        let rules = self.definitions.rules.iter().filter(|rule| rule.selects(twin));
        let of_rules = rules.filter_map(|rule| Some((AlarmSource::Rule, rule.name.as_str(), rule.severity?)));
        let of_system = [SENSOR_ALARM, OFFLINE_ALARM].map(|name| (AlarmSource::System, name, Severity::Major));

        let route = |(source, name, severity): (_, &str, _)| {
            let alarm = Alarm::new(0, source, name.to_owned(), severity, <_>::default());
            AlarmRoute { steps: self.steps(&alarm, twin), name: alarm.name, severity }
        };
        of_rules.chain(of_system).map(route).collect()
    }

    fn steps(&self, alarm: &Alarm, twin: TwinFields<'_>) -> Vec<RouteStep> {
        let mut steps = Vec::new();

        for (policy, stored) in self.policies.iter().zip(&self.definitions.policies) {
            let Some(policy) = policy.applied_to(alarm, twin, self.occasion) else { continue };
            let of_policy = |target| RouteStep { policy: Some(stored.name.clone()), ..self.step(target) };
            steps.extend(policy.steps.iter().map(|step| RouteStep {
                after_ms: Some(step.after_ms),
                is_in_force: !step.is_skipped,
                is_first: !step.is_skipped && step.after_ms == policy.first_ms(),
                ..of_policy(&step.to)
            }));
            steps.push(of_policy(&policy.fallback));
        }

        let paging =
            self.definitions.sinks.iter().filter(|sink| sink.pages && sink.sends_alarms() && sink.selects(twin));
        steps.extend(paging.map(|sink| RouteStep {
            after_ms: Some(0),
            sink: Some(sink.number),
            is_first: true,
            ..self.step(&Target::Sink(sink.name.clone()))
        }));
        steps
    }

    fn step(&self, target: &Target) -> RouteStep {
        let (to, addresses, sink) = match target {
            Target::Role(role) => {
                (format!("role {role}"), self.book.addresses(role, self.site).into_iter().collect(), None)
            }
            Target::Address(address) => ("address".to_owned(), vec![address.clone()], None),
            Target::Sink(name) => (format!("sink {name}"), Vec::new(), step_sink(self.definitions, name)),
        };
        let sink = sink.map(|sink| sink.number);
        RouteStep { policy: None, after_ms: None, to, addresses, is_in_force: true, sink, is_first: false }
    }
}

impl Notification {
    /// Lists the routes of a twin's alarms. If `sender` is given, also sends a test message on that sender's behalf to
    /// the targets of the first steps, even if the alarms are muted.
    pub async fn test_alarms(
        &self,
        site: &SiteId,
        twin: &TwinId,
        sender: Option<String>,
    ) -> Result<AlarmTest, Refusal> {
        self.cell.confirm_registry().await?;
        let mutes = self.active_mutes(site).await?;
        let mute = mutes.into_iter().find(|mute| mute.twin.as_ref().is_none_or(|muted| muted == twin));
        let (definitions, lookup) = self.automation.definitions_in_use()?;

        let own = (self.cell.clone(), definitions.clone(), site.clone(), twin.clone());
        let read = move || {
            let (cell, definitions, site, twin) = own;
            let policies = definitions.policies.iter().map(|stored| Policy::of_stored(stored, &lookup).map(Arc::new));
            let subject = Subject {
                definitions: &definitions,
                policies: policies.collect::<Result<_, _>>()?,
                book: People::of(&cell).address_book()?,
                site: &site,
                occasion: Occasion::now(&cell, &site)?,
            };
            let language = Style::of(&cell.site_profiles().of(&site)?).language;
            with_owner(&cell, &site, Some(&twin), |owner| {
                (subject.routes(owner), one_line(owner.title().unwrap_or(twin.as_str()), TITLE_CHARS_MAX), language)
            })
        };
        let (routes, device, language) = run_blocking(read).await?;
        let Some(sender) = sender else { return Ok(AlarmTest { routes, mute, sent: Vec::new() }) };

        self.admit_test(site)?;
        let sender = one_line(&sender, TITLE_CHARS_MAX);
        let title = self.cell.sites().site_stale(site).map(|site| site.title).ok().filter(|title| !title.is_empty());
        let title = one_line(title.as_deref().unwrap_or(site.as_str()), TITLE_CHARS_MAX);
        let values = [("device", device.as_str()), ("site", title.as_str()), ("name", sender.as_str())];
        let message = Mail {
            to: String::new(),
            subject: language.say("Test: you would be told of alarms of {device} ({site})", &values),
            text: language.say("{name} has sent this test. There is no alarm, and nothing to do.", &values) + "\n",
            identity: format!("test {twin} {}", self.cell.clock().wall().get()),
        };

        let first = || routes.iter().flat_map(|route| &route.steps).filter(|step| step.is_first);
        let addresses: BTreeSet<String> = first().flat_map(|step| step.addresses.clone()).collect();
        let sinks: BTreeSet<u64> = first().filter_map(|step| step.sink).collect();
        let mut messages = Vec::new();
        for to in addresses.into_iter().take(RECIPIENTS_MAX) {
            messages.push(self.send_test(definitions.mail_sink(), (site, twin), Mail { to, ..message.clone() }));
        }
        for sink in sinks {
            messages.push(self.send_test(definitions.sink(sink), (site, twin), message.clone()));
        }

        let sent = stream::iter(messages).buffered(TESTS_AT_ONCE).collect().await;
        Ok(AlarmTest { routes, mute, sent })
    }

    /// Refuses a site's second test message within a minute.
    fn admit_test(&self, site: &SiteId) -> Result<(), Refusal> {
        let now = self.cell.clock().monotonic();
        let latest = self.cell.cache::<LatestTests>();
        let mut latest = latest.0.lock();
        latest.retain(|_, at| now < *at + TEST_INTERVAL);

        if let Some(at) = latest.get(site) {
            return Err(Refusal::Busy {
                what: format!("site {site} has had a test message within the last minute"),
                retry_after_ms: (*at + TEST_INTERVAL).saturating_sub(now).as_millis() as u64 + 1,
            });
        }
        latest.insert(site.clone(), now);
        Ok(())
    }

    /// Sends one test message, as an e-mail. If `mail` has no address, sends only its text to the sink instead.
    async fn send_test(&self, sink: Option<&Sink>, (site, twin): (&SiteId, &TwinId), mail: Mail) -> TestDelivery {
        let Some(sink) = sink else {
            return TestDelivery { to: mail.to, error: Some("there is no sink of format email".to_owned()) };
        };
        let to = if mail.to.is_empty() { format!("sink {}", sink.name) } else { mail.to.clone() };
        if let Some(why) = &sink.paused {
            return TestDelivery { to, error: Some(format!("sink {} is paused, because {why}", sink.name)) };
        }

        let hosts = &self.cell.settings::<AutomationSettings>().sink_hosts;
        let now = self.cell.clock().wall();
        let send = async {
            if !mail.to.is_empty() {
                let client =
                    MailClient::new(sink, hosts, self.cell.shared_clock()).map_err(|error| error.to_string())?;
                return client.send(&mail).await.map_err(|error| error.message);
            }

            let text = Some(format!("{}. {}", mail.subject, mail.text.trim_end()));
            let item = Item { text, ..Item::new(Some(twin.clone()), now, ItemContent::Test) };
            let stream = now.get().cast_unsigned();
            let delivery = [Delivery { site: site.clone(), stream, sequence: 0, item }];
            let client =
                SinkClient::new(sink, hosts, stream, self.cell.shared_clock()).map_err(|error| error.to_string())?;
            client.send(&delivery).await.map(drop).map_err(|error| error.to_string())
        };

        let outcome = timeout(TEST_TIMEOUT, Box::pin(send)).await;
        let error = outcome.unwrap_or_else(|_| Err("the receiver did not respond in time".to_owned())).err();
        TestDelivery { to, error }
    }
}
