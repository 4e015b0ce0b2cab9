//! Chillers whose true temperatures the workload controls, while it injects probe faults, mistakes in definitions and
//! mail server failures.
//!
//! 1. **A chiller beyond its limit is noticed within four hours:** either a receiver has accepted an alarm about it
//!    that has not been cleared, or the heartbeat has stopped. This holds whatever the injected fault, and also after a
//!    restore.
//! 2. **No alarm ends as `recovered` while its chiller is still too warm.**
//! 3. **After a repair all chillers are watched, the heartbeat resumes, and no further notifications are sent.**
//! 4. **No record shrinks**, whatever the careless operator writes.

mod careless;
mod chiller;
mod definitions;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use parking_lot::Mutex;
use rand::{random_bool, random_range};
use serde_json::{Value, json};
use tokio::time::Instant;
use twin_wires::receiver::Receiver;

pub use self::chiller::Probe;
use self::chiller::{COLD, Chiller, Way};
use crate::agent::Agent;
use crate::escalations::delivery::{LOSSES_OF_FAULTS, Routes, SPEEDUP};
use crate::json::items;
use crate::ledger::{check, note, settle, tally};
use crate::mqtt::{Brokers, Publisher};
use crate::office::Office;
use crate::testbed::{Testbed, pick};

/// The deadline of the first law: four hours, divided by `SPEEDUP`.
const NOTICED_WITHIN: Duration = Duration::from_secs(4 * 3600 / SPEEDUP as u64);
/// Time to wait for alarms to settle. Longer than the alarm delay of a short lapse plus the time to deliver the alarm's
/// e-mail.
const QUIET: Duration = Duration::from_secs(9);

/// The external services and run conditions of the workload.
pub struct Options {
    /// The mail server and the heartbeat's monitor, which no other workload may use.
    pub routes: &'static Routes,
    /// The webhook that another workload's escalation policy uses as its fallback.
    pub webhook: &'static Receiver,
    /// A box of the first store.
    pub agent: Agent,
    /// The nodes' MQTT listeners.
    pub brokers: Brokers,
    /// Whether node clocks may jump. A node whose clock jumps cannot order posted readings, so the second law is then
    /// not checked for chillers with posted readings.
    pub has_clock_jumps: bool,
    /// Whether this is the only workload that causes problems in the stores.
    pub is_alone: bool,
    /// Whether the nodes refuse losses. If not, nobody consents to a loss, and the twins' marks must keep the first
    /// law.
    pub has_loss_checks: bool,
}

/// The workload's chillers, each of which sends readings continuously.
pub struct Chain {
    options: Options,
    chillers: Vec<Chiller>,
    /// The API client, which is replaced after a restore.
    office: Mutex<Office>,
    spell: AtomicU32,
    is_measuring: AtomicBool,
    careless: careless::Outcomes,
}

/// Installs the chillers, and starts the faults.
pub fn start(testbed: &'static Testbed, options: Options) {
    let chain = Chain::install(testbed, options);
    let has_mail_faults = random_bool(0.5);
    if has_mail_faults {
        testbed.repeat(3000, || chain.options.routes.disturb(&chain.office()));
    }

    testbed.repeat(600, || chain.disturb());
    testbed.repeat(1000, || chain.write_carelessly());
    testbed.repeat(2000, || chain.check_recoveries());
    testbed.add_phase(move || chain.spoil_all(has_mail_faults));
    chain.heal_at_end(testbed);
}

impl Chain {
    /// Installs two chillers per ingestion path, one monitored by a watch and one by a rule. Each store gets two
    /// chillers with posted readings, and one that only the careless operator touches.
    ///
    /// Also registers a check that runs after a restore. The check drives every chiller's temperature past a limit and
    /// expects each chiller to be noticed.
    pub fn install(testbed: &'static Testbed, options: Options) -> &'static Self {
        let first = &testbed.stores[0];
        let mut chillers = Vec::new();
        for kind in ['w', 'r'] {
            let name = |way: &str| format!("chiller-{kind}-{way}");
            let publisher = Publisher::register(&testbed.office, first, &name("mqtt"), options.brokers.clone());
            chillers.extend([
                Chiller::new(name("box"), first, Way::Reported(options.agent.clone())),
                Chiller::new(name("bus"), first, Way::Polled(options.agent.clone())),
                Chiller::new(name("mqtt"), first, Way::Mqtt(Box::new(publisher.into()))),
            ]);
            chillers
                .extend(testbed.stores.iter().map(|site| Chiller::new(name(&format!("{site}.")), site, Way::Posted)));
        }
        chillers
            .extend(testbed.stores.iter().map(|site| Chiller::new(format!("chiller-o-{site}."), site, Way::Posted)));

        let routes = options.routes;
        let office = testbed.office.clone().into();
        let chain =
            Self { options, chillers, office, spell: 0.into(), is_measuring: true.into(), careless: <_>::default() };
        let chain: &'static Self = Box::leak(Box::new(chain));
        let heartbeat = json!({"format": "heartbeat", "url": format!("http://{}/", routes.monitor.addr)});
        testbed.office.put("sinks/heartbeat", heartbeat);
        chain.repair();

        for chiller in &chain.chillers {
            std::thread::spawn(move || {
                loop {
                    if chain.is_measuring.load(Relaxed) {
                        drop(chiller.measure(&chain.office()));
                    }
                    sleep(Duration::from_millis(random_range(1000..4000)));
                }
            });
        }
        settle("new chillers are watched", || chain.ensure_watched());

        testbed.after_restore(|restored| {
            *chain.office.lock() = restored.clone();
            routes.repair(&chain.office());
            for sink in ["mail", "webhook"] {
                drop(restored.call("POST", &format!("sinks/{sink}/resume"), Value::Null));
            }
            chain.spoil_all(false);
        });
        chain
    }

    /// Repairs everything after the final checks, and checks the third law.
    pub fn heal_at_end(&'static self, testbed: &Testbed) {
        testbed.add_phase(|| {
            self.heal();
            // Stop measuring, because the replica comparison that follows needs unchanging twins.
            self.is_measuring.store(false, Relaxed);
        });
    }

    /// The office for deliberate mistakes and their repair.
    fn office(&self) -> Office {
        let office = self.office.lock();
        if self.options.has_loss_checks { office.discarding(LOSSES_OF_FAULTS) } else { office.clone() }
    }

    fn named(&self, start: &str) -> &Chiller {
        self.chillers.iter().find(|chiller| chiller.name.starts_with(start)).expect("a chiller has that name")
    }

    /// Tries to patch the tags of the chiller whose name starts with `name`.
    pub fn retag(&self, name: &str, tags: &Value) {
        note(format_args!("{name} gets the tags {tags}"));
        drop(self.office().attempt("PATCH", &format!("twins/{}", self.named(name).id()), json!({ "tags": tags })));
    }

    /// Breaks or repairs a chiller's probe.
    pub fn set_probe(&self, name: &str, probe: Probe) {
        note(format_args!("the probe of {name} is {probe:?}"));
        *self.named(name).probe.lock() = probe;
    }

    /// Tries to store the definition at `path` with the members of `mistake` replacing the correct members, or to
    /// delete the definition if `mistake` is `null`.
    pub fn edit(&self, path: &str, mistake: &Value) {
        note(format_args!("{path} is edited: {mistake}"));
        for definition in definitions::all().iter().filter(|definition| definition.path == path) {
            let method = if mistake.is_null() { "DELETE" } else { "PUT" };
            drop(self.office().attempt(method, path, definition.with(mistake)));
        }
    }

    /// Drives a chiller's temperature past an enforced limit. The minimum is enforced only for chillers with a watch.
    fn spoil(&self, chiller: &Chiller) {
        let mut celsius = chiller.celsius.lock();
        if *celsius == COLD {
            let excess = f64::from(10 + self.spell.fetch_add(1, Relaxed)) / 10.0;
            *celsius = if chiller.is_watched() && random_bool(0.3) { 2.0 - excess } else { 8.0 + excess };
        }
    }

    /// Randomly changes a chiller's temperature, or breaks or repairs one part of its monitoring, such as its probe or
    /// tags.
    fn disturb(&self) {
        use Probe::{Dead, Garbling, Odd, Omitting, Shorted, Working};

        let chiller = &self.chillers[random_range(0..self.chillers.len())];
        match random_range(0..12) {
            0..=1 => self.spoil(chiller),
            2 => *chiller.celsius.lock() = COLD,
            _ if chiller.has_own_limit() => {}
            3..=5 => self.set_probe(&chiller.name, pick(&[Working, Working, Dead, Omitting, Garbling, Shorted, Odd])),
            6..=7 => {
                let limit = |limit: Value| json!({"kind": "chiller", "limit": limit});
                let tags = pick(&[
                    json!({"kind": "freezer"}),
                    limit(Value::Null),
                    limit("8".into()),
                    limit(80.into()),
                    limit(8.into()),
                ]);
                self.retag(&chiller.name, &tags);
            }
            8 if matches!(chiller.way, Way::Posted) => {
                self.set_probe(&chiller.name, pick(&[Working, Dead]));
                self.replace(&chiller.name);
            }
            _ => {
                let definition = pick(&definitions::all());
                self.edit(definition.path, &if random_bool(0.5) { definition.mistake() } else { json!({}) });
            }
        }
    }

    /// Replaces a chiller's device with a device that has a new id. Only for chillers whose readings are posted.
    pub fn replace(&self, name: &str) {
        let chiller = self.named(name);
        let next = chiller.generation.load(Relaxed) + 1;
        note(format_args!("{} is replaced", chiller.id()));

        let body = json!({"by": chiller.id_of(next), "force": true});
        self.office().must("POST", &format!("twins/{}/replace", chiller.id()), body);
        chiller.generation.store(next, Relaxed);
    }

    fn repair(&self) {
        let office = self.office();
        self.options.routes.repair(&office);
        office.must("POST", "sinks/mail/resume", Value::Null);
        for definition in definitions::all() {
            office.put(definition.path, definition.body);
        }

        self.repair_carelessness();

        for chiller in &self.chillers {
            *chiller.celsius.lock() = COLD;
            *chiller.probe.lock() = Probe::Working;
            let twin = json!({"site": chiller.site, "tags": {"kind": "chiller", "limit": 8}});
            office.put(&format!("twins/{}", chiller.id()), twin);
        }
    }

    fn check_recoveries(&self) {
        let Ok(cleared) = self.office().attempt("GET", "alarms?state=cleared&limit=1000", Value::Null) else { return };
        for chiller in
            self.chillers.iter().filter(|chiller| !matches!(chiller.way, Way::Posted) || !self.options.has_clock_jumps)
        {
            let celsius = *chiller.celsius.lock();
            let of_spell = |alarm: &&Value| {
                celsius != COLD && alarm["deviceId"] == chiller.id() && alarm["details"]["celsius"] == celsius
            };
            let wrong = items(&cleared["items"]).iter().filter(of_spell).find(|alarm| alarm["ending"] == "recovered");
            check("no alarm recovers during its warm spell", wrong.is_none(), || json!(wrong).to_string());
        }
    }

    /// Finds an alarm that mentions one of the chiller's ids, and that a receiver still considers open.
    fn known_alarm(&self, chiller: &Chiller) -> Option<String> {
        let mut known = BTreeSet::new();
        for mail in self.options.routes.mailbox.received() {
            // An e-mail lists ended alarms after open alarms although they ended earlier, so read it backwards.
            for paragraph in mail.text.replace('\r', "").rsplit("\n\n") {
                let Some((state, alarm)) = paragraph.lines().next().and_then(|line| line.split_once(": ")) else {
                    continue;
                };
                let key = (alarm.to_owned(), mail.to.clone());
                if !["Critical", "Major"].contains(&state) {
                    known.remove(&key);
                } else if paragraph.contains(&chiller.name) {
                    known.insert(key);
                }
            }
        }

        for message in
            crate::alarms::received(self.options.webhook).iter().filter(|message| message["site"] == *chiller.site)
        {
            let data = &message["data"];
            let key = (data["name"].as_str().unwrap_or_default().to_owned(), String::new());
            // The sink receives all site alarms regardless of the escalation policy, so count only `repeated` messages,
            // which are escalation steps.
            if data["change"] == "repeated" && data["details"].to_string().contains(&chiller.name) {
                known.insert(key);
            } else if data["change"] == "cleared" && data["ending"] != "superseded" {
                known.remove(&key);
            }
        }

        known.pop_first().map(|(alarm, _)| alarm)
    }

    fn pairs(&self, chiller: &Chiller) -> Vec<Value> {
        let pairs = self.office().attempt("GET", &format!("sites/{}/coverage", chiller.site), Value::Null);
        let is_own = |pair: &&Value| pair["deviceId"].as_str().is_some_and(|id| id.starts_with(&chiller.name));
        pairs.map_or_else(|_| Vec::new(), |pairs| items(&pairs["items"]).iter().filter(is_own).cloned().collect())
    }

    /// Drives every chiller's temperature past a limit and checks the first law. The latest probe, definition and mail
    /// faults stay in effect.
    pub fn spoil_all(&self, may_stop_heartbeat: bool) {
        note("all chillers go beyond a limit");
        self.chillers.iter().for_each(|chiller| self.spoil(chiller));
        self.is_measuring.store(true, Relaxed);

        let begun = Instant::now();
        let outcome = |chiller| {
            let may_stop_heartbeat = may_stop_heartbeat || self.careless.may_have_cut_a_route.load(Relaxed);
            let has_stopped = || may_stop_heartbeat && self.options.routes.has_stopped(begun);
            self.known_alarm(chiller).or_else(|| has_stopped().then(|| "a stopped heartbeat".to_owned()))
        };

        // Alarms for lapses that cluster faults have caused must not count, so require that all chillers stay noticed
        // long enough for such lapses to end.
        let mut all_known_since = begun;
        while all_known_since.elapsed() < QUIET {
            sleep(Duration::from_secs(1));
            let Some(chiller) = self.chillers.iter().find(|chiller| outcome(chiller).is_none()) else { continue };

            all_known_since = Instant::now();
            check("a chiller beyond its limit is noticed", begun.elapsed() < NOTICED_WITHIN, || {
                let state = (*chiller.celsius.lock(), *chiller.probe.lock());
                format!("nobody knows of {}, which is {state:?}: {}", chiller.id(), json!(self.pairs(chiller)))
            });
        }

        for alarm in self.chillers.iter().filter_map(outcome) {
            let kind = alarm.split(" (").next().unwrap_or_default();
            tally(
                &format!(
                    "spoilt chillers noticed by {}",
                    if kind.contains("chiller-") { "an own alarm" } else { kind }
                ),
                1,
            );
        }
        self.check_recoveries();
    }

    fn ensure_watched(&self) -> anyhow::Result<()> {
        for chiller in &self.chillers {
            let pairs = self.pairs(chiller);
            let is_watched =
                pairs.iter().any(|pair| pair["kind"] == "rule") && pairs.iter().all(|pair| pair["cause"].is_null());
            ensure!(is_watched, "{}: {}", chiller.id(), json!(pairs));
        }
        Ok(())
    }

    fn heal(&self) {
        note("all chillers are repaired");
        self.repair();
        let routes = self.options.routes;
        routes.monitor.take();
        settle("after a repair all chillers are watched, and the heartbeat resumes", || {
            let open = self.office().get("alarms?limit=1000").to_string();
            ensure!(!open.contains("chiller-") && routes.is_beating(), "{open}");
            self.ensure_watched()
        });

        sleep(Duration::from_secs(1));
        let earlier = routes.mailbox.received().len();
        sleep(QUIET);
        let mails = routes.mailbox.received();
        let is_alarm = |paragraph: &str| {
            ["Critical", "Major"].iter().any(|state| paragraph.starts_with(state)) && paragraph.contains("chiller-")
        };
        let told = mails[earlier..].iter().find(|mail| mail.text.replace('\r', "").split("\n\n").any(is_alarm));
        check("watched and cold chillers tell nobody", told.is_none(), || format!("{told:?}"));

        if self.options.is_alone {
            settle("after a repair all stores are healthy", || {
                let summary = self.office().get("sites:summary");
                ensure!(
                    items(&summary["sites"])
                        .iter()
                        .all(|site| site["twins"].is_object() && site["problems"] == json!([])),
                    "{summary}"
                );
                Ok(())
            });
        }
    }
}
