//! Chillers whose true temperatures the workload owns, under faulty probes, careless edits and a failing mail server.
//!
//! 1. **A warm chiller is noticed:** a receiver has accepted its alarm or its lapse, and no end of that, or the heartbeat has stopped. This also
//!    holds after a restore.
//! 2. **No alarm ends as `recovered` during its warm spell.**
//! 3. **After a repair all chillers are watched, the heartbeat resumes, and nobody is told anything.**

mod chiller;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use parking_lot::Mutex;
use rand::{random_bool, random_range};
use serde_json::{Value, json};
use tokio::time::Instant;
use twin_wires::receiver::Receiver;

use self::chiller::{COLD, Chiller, EXPECT, Probe};
use crate::agent::Agent;
use crate::escalations::delivery::Routes;
use crate::json::items;
use crate::ledger::{check, note, settle, tally};
use crate::office::Office;
use crate::testbed::{Testbed, pick};

/// Longer than a lapse's delay and its e-mail take.
const QUIET: Duration = Duration::from_secs(9);

/// The surroundings of the workload.
pub struct Options {
    /// The mail server and the heartbeat's monitor, which no other workload may use.
    pub routes: &'static Routes,
    /// The fallback of another workload's policy.
    pub webhook: &'static Receiver,
    /// A box of the first store.
    pub agent: Agent,
    /// A node whose clock has jumped cannot order posted readings, so the second law spares them.
    pub has_clock_jumps: bool,
    /// No other workload gives the stores problems.
    pub is_alone: bool,
}

struct Chain {
    options: Options,
    chillers: Vec<Chiller>,
    /// Changes with a restore.
    office: Mutex<Office>,
    spell: AtomicU64,
    is_measuring: AtomicBool,
}

/// The definitions, each with its path and a careless edit of one member.
fn definitions() -> [(&'static str, Value, (&'static str, Value)); 4] {
    let tags = json!({"kind": "chiller", "limit": 8});
    let messages = json!({"twin": "{/id}", "time": "/at", "reported": {"celsius": "/celsius", "battery": "/battery"}, "expect": EXPECT});
    let rule = json!({
        "where": "tags.kind = 'chiller'", "when": "properties.reported.celsius > tags.limit", "for": "PT1S",
        "until": "properties.reported.celsius < 6", "alarm": {"severity": "critical"},
    });
    let policy = json!({"alarms": ["thaw"], "steps": [{"to": {"role": "manager"}}], "fallback": {"address": "office@chain.example"}});
    let wrong_pointer = json!({"twin": "{/id}", "time": "/at", "reported": {"celsius": "/celcius", "battery": "/battery"}, "expect": EXPECT});
    [
        ("templates/chiller-boxed", json!({"id": "chiller-b*", "tags": tags}), ("title", json!("Chillers"))),
        (
            "templates/chiller-posted",
            json!({"id": "chiller-p*", "tags": tags, "messages": messages}),
            ("messages", pick(&[Value::Null, wrong_pointer])),
        ),
        (
            "rules/thaw",
            rule,
            pick(&[
                ("until", json!("properties.reported.celsius > 6")),
                ("when", json!("properties.reported.celsius > tags.max")),
                ("for", json!("PT2S")),
            ]),
        ),
        ("policies/thaw", policy, ("alarms", json!(["thwa"]))),
    ]
}

/// Installs two chillers on the box and two in each store, and starts the faults.
pub fn start(testbed: &'static Testbed, options: Options) {
    let chiller = |id, site: &String, agent| Chiller {
        id,
        site: site.clone(),
        agent,
        celsius: COLD.into(),
        probe: Probe::Working.into(),
        last_cold: Mutex::default(),
    };
    let boxed = (0..2).map(|at| chiller(format!("chiller-b{at}"), &testbed.stores[0], Some(options.agent.clone())));
    let posted =
        (0..2 * testbed.stores.len()).map(|at| chiller(format!("chiller-p{at}"), &testbed.stores[at / 2], None));
    let chillers = boxed.chain(posted).collect();
    let chain: &'static Chain = Box::leak(Box::new(Chain {
        options,
        chillers,
        office: testbed.office.clone().into(),
        spell: 10.into(),
        is_measuring: true.into(),
    }));
    let routes = chain.options.routes;
    testbed
        .office
        .put("sinks/heartbeat", json!({"format": "heartbeat", "url": format!("http://{}/", routes.monitor.addr)}));
    chain.repair();
    for chiller in &chain.chillers {
        std::thread::spawn(move || {
            loop {
                if chain.is_measuring.load(Relaxed) {
                    drop(chiller.measure(&chain.office()));
                }
                sleep(Duration::from_millis(random_range(700..1300)));
            }
        });
    }
    settle("new chillers are watched", || chain.ensure_watched());

    let has_mail_faults = random_bool(0.5);
    if has_mail_faults {
        testbed.repeat(3000, || routes.disturb(&testbed.office));
    }
    testbed.repeat(1000, || chain.disturb());
    testbed.repeat(2000, || chain.check_recoveries());
    testbed.add_phase(move || chain.warm_all(has_mail_faults));
    testbed.add_phase(|| {
        chain.heal();
        // Replicas are compared next, which needs twins at rest.
        chain.is_measuring.store(false, Relaxed);
    });
    testbed.after_restore(|restored| {
        *chain.office.lock() = restored.clone();
        routes.repair(restored);
        for sink in ["mail", "webhook"] {
            drop(restored.call("POST", &format!("sinks/{sink}/resume"), Value::Null));
        }
        chain.warm_all(false);
    });
}

impl Chain {
    fn office(&self) -> Office {
        self.office.lock().clone()
    }

    fn warm(&self, chiller: &Chiller) {
        let mut celsius = chiller.celsius.lock();
        if *celsius == COLD {
            *celsius = self.spell.fetch_add(1, Relaxed);
        }
    }

    /// Changes a temperature, or breaks or repairs one link of the chain.
    fn disturb(&self) {
        let chiller = &self.chillers[random_range(0..self.chillers.len())];
        match random_range(0..10) {
            0..=1 => self.warm(chiller),
            2 => *chiller.celsius.lock() = COLD,
            3..=6 => {
                let probe = pick(&[Probe::Working, Probe::Dead, Probe::Omitting, Probe::Garbling, Probe::Odd]);
                note(format_args!("the probe of {} is {probe:?}", chiller.id));
                *chiller.probe.lock() = probe;
            }
            7 => {
                let tags =
                    pick(&[json!({"kind": "freezer"}), json!({"limit": null}), json!({"kind": "chiller", "limit": 8})]);
                note(format_args!("{} gets the tags {tags}", chiller.id));
                drop(self.office().attempt("PATCH", &format!("twins/{}", chiller.id), json!({ "tags": tags })));
            }
            _ => {
                let (path, mut body, (member, mistake)) = pick(&definitions());
                if random_bool(0.3) {
                    body[member] = mistake;
                }
                note(format_args!("{path} gets the {member} {}", body[member]));
                drop(self.office().attempt("PUT", path, body));
            }
        }
    }

    fn repair(&self) {
        let office = self.office();
        self.options.routes.repair(&office);
        office.must("POST", "sinks/mail/resume", Value::Null);
        for (path, body, _) in definitions() {
            office.put(path, body);
        }
        for chiller in &self.chillers {
            *chiller.celsius.lock() = COLD;
            *chiller.probe.lock() = Probe::Working;
            office.put(
                &format!("twins/{}", chiller.id),
                json!({"site": chiller.site, "tags": {"kind": "chiller", "limit": 8}}),
            );
        }
    }

    fn check_recoveries(&self) {
        let Ok(cleared) = self.office().attempt("GET", "alarms?state=cleared&limit=1000", Value::Null) else { return };
        for chiller in self.chillers.iter().filter(|chiller| chiller.agent.is_some() || !self.options.has_clock_jumps) {
            let celsius = *chiller.celsius.lock();
            let of_spell = |alarm: &&Value| {
                celsius != COLD && alarm["deviceId"] == *chiller.id && alarm["details"]["celsius"] == celsius
            };
            let wrong = items(&cleared["items"]).iter().filter(of_spell).find(|alarm| alarm["ending"] == "recovered");
            check("no alarm recovers during its warm spell", wrong.is_none(), || json!(wrong).to_string());
        }
    }

    /// An alarm that a receiver has got with the chiller's id, and believes to be open.
    fn known_alarm(&self, chiller: &Chiller) -> Option<String> {
        let mut known = BTreeSet::new();
        for mail in self.options.routes.mailbox.received() {
            // An e-mail lists ends after open alarms, although they came first.
            for paragraph in mail.text.replace('\r', "").rsplit("\n\n") {
                let Some((state, alarm)) = paragraph.lines().next().and_then(|line| line.split_once(": ")) else {
                    continue;
                };
                let key = (alarm.to_owned(), mail.to.clone());
                if state != "Critical" {
                    known.remove(&key);
                } else if paragraph.contains(&chiller.id) {
                    known.insert(key);
                }
            }
        }
        for message in
            crate::alarms::received(self.options.webhook).iter().filter(|message| message["site"] == *chiller.site)
        {
            let data = &message["data"];
            let key = (data["name"].as_str().unwrap_or_default().to_owned(), String::new());
            // The sink gets all alarms of sites, so only a step counts.
            if data["change"] == "repeated" && data["details"].to_string().contains(&chiller.id) {
                known.insert(key);
            } else if data["change"] == "cleared" && data["ending"] != "superseded" {
                known.remove(&key);
            }
        }
        known.pop_first().map(|(alarm, _)| alarm)
    }

    fn pair(&self, chiller: &Chiller) -> Value {
        let pairs = self.office().get(&format!("sites/{}/coverage", chiller.site));
        items(&pairs["items"])
            .iter()
            .find(|pair| pair["deviceId"] == *chiller.id && pair["name"] == "thaw")
            .cloned()
            .unwrap_or_default()
    }

    /// Warms all chillers, while the last faults of probes, definitions and mail stay.
    fn warm_all(&self, may_stop_heartbeat: bool) {
        note("all chillers get warm");
        self.chillers.iter().for_each(|chiller| self.warm(chiller));
        self.is_measuring.store(true, Relaxed);
        let up_at = Instant::now();
        // The lapses of the cluster's own faults must not count, and end meanwhile.
        sleep(QUIET);
        for chiller in &self.chillers {
            settle("a warm chiller is noticed", || {
                let outcome = match self.known_alarm(chiller) {
                    Some(alarm) => alarm.split(' ').next().unwrap_or_default().to_owned(),
                    None if may_stop_heartbeat && self.options.routes.has_stopped(up_at) => "heartbeat".to_owned(),
                    None => {
                        let pair = self.pair(chiller);
                        let probe = *chiller.probe.lock();
                        ensure!(
                            pair["cause"] == "pending",
                            "nobody knows of {}, whose probe is {probe:?}: {pair}",
                            chiller.id
                        );
                        "exempt as pending".to_owned()
                    }
                };
                tally(&format!("warm chillers: {outcome}"), 1);
                Ok(())
            });
        }
        self.check_recoveries();
    }

    fn ensure_watched(&self) -> anyhow::Result<()> {
        for chiller in &self.chillers {
            let pair = self.pair(chiller);
            ensure!(pair.is_object() && pair["cause"].is_null(), "{}: {pair}", chiller.id);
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
        let is_alarm = |paragraph: &str| paragraph.starts_with("Critical") && paragraph.contains("chiller-");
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
