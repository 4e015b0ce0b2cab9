//! An escalation policy whose mail server and chat webhook fail, and whose roles and sinks are edited while messages
//! are queued.
//!
//! **For each step of an open alarm, the step's receiver or the fallback accepts a message, or else the heartbeat
//! stops.** Once the routes are repaired, every step is accepted and the heartbeat resumes.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use tokio::time::Instant;
use twin_wires::mailbox::Mailbox;
use twin_wires::receiver::Receiver;

use crate::json::text;
use crate::ledger::{retry, settle, tally};
use crate::office::Office;
use crate::testbed::{Testbed, pick};

/// The factor by which the nodes must shorten their notification delays, so that a minute takes a second.
pub const SPEEDUP: u32 = 60;
/// The heartbeat counts as stopped if no beat has arrived for this long.
const SILENCE: Duration = Duration::from_secs(5);
/// The time allowed for the heartbeat to resume once all cells are responding.
const RECOVERY: Duration = Duration::from_secs(4);
/// The losses that injected mistakes accept, so that they take effect.
pub(crate) const LOSSES_OF_FAULTS: &str = "coverage,queues";
/// Number of twins. Each twin's alarm opens when the twin is created.
const TWINS: u32 = 12;
const MAIL_SINKS: [&str; 2] = ["sinks/mail", "sinks/relay"];
const COMMANDS: [&str; 6] = ["MAIL", "RCPT TO:<manager-1", "RCPT TO:<manager", "RCPT TO:<area", "RCPT TO:<office", "."];

/// The servers outside the cluster.
pub struct Routes {
    /// The mail server.
    pub mailbox: Mailbox,
    chat: Receiver,
    /// The receiver of the heartbeat.
    pub monitor: Receiver,
}

impl Routes {
    /// Starts the servers.
    pub fn start() -> io::Result<Self> {
        Ok(Self { mailbox: Mailbox::start()?, chat: Receiver::start()?, monitor: Receiver::start()? })
    }

    /// The servers' addresses, to which the nodes must be allowed to connect.
    pub const fn hosts(&self) -> [SocketAddr; 3] {
        [self.mailbox.addr, self.chat.addr, self.monitor.addr]
    }

    fn mail_sink(&self) -> Value {
        json!({"format": "email", "url": format!("smtp://{}", self.mailbox.addr), "from": "twinmesh@chain.example"})
    }

    fn chat_sink(&self) -> Value {
        json!({"format": "webhook", "url": format!("http://{}/", self.chat.addr), "send": []})
    }

    /// Randomly breaks, edits or repairs one part of a delivery route.
    pub(crate) fn disturb(&self, office: &Office) {
        let request = |method, path: &str, body| drop(office.attempt(method, path, body));
        match rand::random_range(0..10) {
            0 => self.mailbox.set_down(rand::random_bool(0.5)),
            1..=3 => self.mailbox.answer(pick(&COMMANDS), pick(&[None, Some("450 later"), Some("550 never")])),
            4 => request(
                "PUT",
                "roles/manager",
                role(pick(&[&[][..], &["unknown"], &["manager-1"], &["manager-2", "unknown"]])),
            ),
            5 => {
                request("DELETE", pick(&MAIL_SINKS), Value::Null);
                request("PUT", pick(&MAIL_SINKS), self.mail_sink());
            }
            6 => self.chat.answer_with(pick(&[200, 400, 410, 500])),
            7 => request("DELETE", pick(&["sinks/chat", "sinks/mail"]), Value::Null),
            8 => request("PUT", "sinks/chat", self.chat_sink()),
            _ => request("POST", "sinks/chat/resume", Value::Null),
        }
    }

    pub(crate) fn repair(&self, office: &Office) {
        self.mailbox.set_down(false);
        for command in COMMANDS {
            self.mailbox.answer(command, None);
        }
        self.chat.answer_with(200);
        drop(office.call("DELETE", "sinks/relay", Value::Null));
        office.put("sinks/mail", self.mail_sink());
        office.put("sinks/chat", self.chat_sink());
        office.must("POST", "sinks/chat/resume", Value::Null);
        office.put("roles/manager", role(&["manager-2"]));
        office.put("roles/area", role(&["area"]));
    }

    /// Describes an escalation step that neither its receiver nor the fallback has accepted, if there is one.
    fn undelivered(&self, twins: &[String]) -> Option<String> {
        let mails = self.mailbox.received();
        let chats = self.chat.received();
        twins.iter().find_map(|twin| {
            let headline = format!("mailed on {twin} in");
            let has_mail = |to: &str| mails.iter().any(|mail| mail.to.starts_with(to) && mail.text.contains(&headline));
            let steps = [has_mail("manager"), chats.iter().any(|chat| chat.body.contains(&headline)), has_mail("area")];
            let step = steps.iter().position(|is_accepted| !is_accepted).filter(|_| !has_mail("office"))?;
            Some(format!("step {} of {twin}", step + 1))
        })
    }

    /// Whether the heartbeat has stopped even though all cells have been responding since `up_at`.
    pub(crate) fn has_stopped(&self, up_at: Instant) -> bool {
        up_at.elapsed() > SILENCE + RECOVERY && !self.is_beating()
    }

    pub(crate) fn is_beating(&self) -> bool {
        self.monitor.received().last().is_some_and(|beat| beat.at.elapsed() < SILENCE)
    }
}

fn role(people: &[&str]) -> Value {
    let members: Vec<String> = people.iter().map(|name| format!("{name}@chain.example")).collect();
    json!({"scope": "read", "sites": "all", "members": members})
}

/// Defines the policy, and starts the alarms and the faults.
pub fn start(testbed: &'static Testbed, routes: &'static Routes) {
    let office: &'static Office = Box::leak(Box::new(testbed.office.discarding(LOSSES_OF_FAULTS)));
    routes.repair(office);
    office.put("sinks/heartbeat", json!({"format": "heartbeat", "url": format!("http://{}/", routes.monitor.addr)}));

    office.put(
        "rules/mailed",
        json!({"where": "STARTSWITH(deviceId, 'mailed-')", "when": "tags.warm = true", "alarm": {}}),
    );
    let steps = json!([{"to": {"role": "manager"}}, {"after": "PT2S", "to": {"sink": "chat"}}, {"after": "PT4S", "to": {"role": "area"}}]);
    office.put(
        "policies/mailed",
        json!({"alarms": ["mailed"], "steps": steps, "fallback": {"address": "office@chain.example"}}),
    );

    let twin = |number: u32| {
        let site = &testbed.stores[number as usize % testbed.stores.len()];
        (format!("twins/mailed-{number}"), json!({"site": site, "tags": {"warm": true}}))
    };
    testbed.repeat(3000, move || {
        let (path, body) = twin(rand::random_range(0..TWINS));
        drop(office.attempt("PUT", &path, body));
    });
    testbed.repeat(1000, move || routes.disturb(office));

    testbed.at_end(move || {
        // Randomly either keep the current faults or replace them with two new faults. Then open one more alarm.
        if rand::random_bool(0.5) {
            routes.repair(office);
            routes.disturb(office);
            routes.disturb(office);
        }
        let (path, body) = twin(TWINS);
        office.put(&path, body);

        let open = retry("listing the alarms", || office.attempt("GET", "alarms?limit=1000", Value::Null));
        let up_at = Instant::now();
        let open = open["items"].as_array().expect("a list has items").iter().filter(|alarm| alarm["name"] == "mailed");
        let twins: Vec<String> = open.map(|alarm| text(&alarm["deviceId"]).to_owned()).collect();
        settle("each step is accepted, or its fallback is, or the heartbeat stops", || {
            let undelivered = routes.undelivered(&twins).filter(|_| !routes.has_stopped(up_at));
            ensure!(undelivered.is_none(), "the heartbeat continues despite {undelivered:?}");
            Ok(())
        });
        tally("stopped heartbeats", routes.undelivered(&twins).is_some().into());

        routes.repair(office);
        routes.monitor.take();
        settle("after a repair each step is accepted, and the heartbeat resumes", || {
            let undelivered = routes.undelivered(&twins);
            ensure!(undelivered.is_none() && routes.is_beating(), "undelivered: {undelivered:?}");
            Ok(())
        });
        tally("mailed alarms", twins.len() as u64);
    });
}
