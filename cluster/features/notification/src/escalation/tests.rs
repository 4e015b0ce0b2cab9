use twin_automation::AlarmSource;
use twin_automation_engine::QueueProgress;
use twin_core::alarm::Severity;

use super::*;
use crate::limits::FALLBACK_MS;
use crate::policy::Target;

mod delivery;

const MINUTE_MS: u64 = 60_000;
const POLICY: &str = r#"{"fallback": {"address": "office@chain.example"}, "steps": [
    {"to": {"role": "manager"}},
    {"after": "PT15M", "to": {"role": "area"}},
    {"after": "PT45M", "to": {"sink": "on-call"}, "every": "PT30M", "count": 2}]}"#;

fn policy(text: &str) -> Policy {
    Policy::parse(&twin_core::json::parse(text.as_bytes(), "a policy").unwrap()).unwrap()
}

/// Simulates one fridge's alarm, with a mail server and a sink that accept everything immediately unless they are down.
/// A role's address is its name.
struct AlarmModel {
    policy: Policy,
    row: Option<Escalation>,
    open: Option<Alarm>,
    ended: Option<Alarm>,
    minute: u64,
    is_muted: bool,
    is_mail_down: bool,
    /// The addresses that the mail server rejects.
    unknown: Vec<&'static str>,
    /// The addresses of the role `manager`.
    managers: Vec<&'static str>,
    /// The sink's number, and whether it is paused.
    sink: Option<(u64, bool)>,
    is_sink_down: bool,
    /// The changes in the sink's queue.
    queue: Vec<AlarmChange>,
    progress: QueueProgress,
    log: Vec<String>,
}

impl Routes for AlarmModel {
    fn resolve(&self, target: &Target) -> Addressees {
        let addresses = match target {
            Target::Role(role) if role.as_str() == "empty" => Vec::new(),
            Target::Role(role) if role.as_str() == "manager" => self.managers.iter().map(ToString::to_string).collect(),
            Target::Role(role) => vec![role.to_string()],
            Target::Address(address) => vec![address.clone()],
            Target::Sink(_) => {
                let (sink, is_blocked) = self.sink.unzip();
                return Addressees { addresses: Vec::new(), sink, is_blocked: is_blocked == Some(true) };
            }
        };
        Addressees { addresses, ..Addressees::default() }
    }

    fn progress(&self, sink: u64) -> Option<QueueProgress> {
        self.sink.filter(|(number, _)| *number == sink).map(|_| self.progress)
    }

    fn queued(&self, _: u64) -> Option<u64> {
        self.queue.len().checked_sub(1).map(|last| self.progress.first + last as u64)
    }
}

impl AlarmModel {
    fn new() -> Self {
        Self {
            policy: policy(POLICY),
            row: None,
            open: None,
            ended: None,
            minute: 0,
            is_muted: false,
            is_mail_down: false,
            unknown: Vec::new(),
            managers: vec!["manager"],
            sink: Some((7, false)),
            is_sink_down: false,
            queue: Vec::new(),
            progress: QueueProgress { first: 1, last_dropped: 0 },
            log: Vec::new(),
        }
    }

    fn wall(&self) -> WallTime {
        WallTime::new((self.minute * MINUTE_MS).cast_signed())
    }

    fn raise(&mut self) -> &mut Self {
        self.open =
            Some(Alarm::new(self.minute, AlarmSource::Rule, "warm".to_owned(), Severity::Critical, self.wall()));
        self
    }

    fn acknowledge(&mut self) -> &mut Self {
        self.open.as_mut().unwrap().acknowledged = Some(Stamp { at: self.wall(), by: Some("anna".to_owned()) });
        self
    }

    fn clear(&mut self) -> &mut Self {
        self.ended = Some(Alarm { cleared: Some(Stamp { at: self.wall(), by: None }), ..self.open.take().unwrap() });
        self
    }

    /// Simulates up to `minute`. Like the real escalation loop, runs a pass now, and then only at deadlines and after a
    /// delivery is accepted or rejected.
    fn until(&mut self, minute: u64) -> &mut Self {
        while self.minute < minute {
            self.run_pass();
            while self.deliver() {
                self.run_pass();
            }
            let deadline = self.row.as_ref().and_then(|row| row.deadline(&[&self.policy], FALLBACK_MS));
            let deadline = deadline.map_or(minute, |at| at.0 / MINUTE_MS);
            assert!(deadline > self.minute, "a deadline that has passed would be a busy loop");
            self.minute = deadline.min(minute);
        }
        self
    }

    fn run_pass(&mut self) {
        let ended = self.ended.take();
        let facts = Facts {
            now: SiteTime(self.minute * MINUTE_MS),
            wall: self.wall(),
            is_muted: self.is_muted,
            policies: &[&self.policy],
            routes: self,
            fallback_ms: FALLBACK_MS,
        };
        let (row, output) = follow(self.row.clone(), ended.as_ref(), self.open.as_ref(), &facts);
        self.row = row;
        for SinkMessage { sink, change, .. } in output.messages {
            if matches!(change, AlarmChange::Opened | AlarmChange::Repeated) {
                self.row.as_mut().unwrap().note_queued(sink, self.progress.first + self.queue.len() as u64);
            }
            self.queue.push(change);
        }
    }

    /// Delivers the due messages. Returns whether any was accepted or rejected.
    fn deliver(&mut self) -> bool {
        let before = (self.row.clone(), self.progress);
        if !self.is_sink_down && self.sink.is_some_and(|(_, is_paused)| !is_paused) {
            self.progress.first += self.queue.len() as u64;
            self.log.extend(self.queue.drain(..).map(|change| format!("{} sink {}", self.minute, change.name())));
        }
        if let Some(row) = self.row.as_mut().filter(|_| !self.is_mail_down) {
            let alarm = row.alarm.clone();
            for Recipient { address, is_told, .. } in row.recipients.clone().iter().filter(|recipient| recipient.is_due)
            {
                if self.unknown.contains(&address.as_str()) {
                    row.note_rejected(address, *is_told);
                } else {
                    self.log.push(format!(
                        "{} {address} {}",
                        self.minute,
                        if alarm.is_open() { "open" } else { "cleared" }
                    ));
                    row.note_sent(address, &alarm);
                }
            }
        }
        before != (self.row.clone(), self.progress)
    }

    #[track_caller]
    fn told(&mut self, expected: &[&str]) -> &mut Self {
        assert_eq!(std::mem::take(&mut self.log), expected);
        self
    }
}

#[test]
fn steps_fire_in_time_and_all_recipients_are_notified_of_the_end() {
    let mut world = AlarmModel::new();
    world.raise().until(200).told(&[
        "0 manager open",
        "15 area open",
        "45 sink opened",
        "75 sink repeated",
        "105 sink repeated",
    ]);
    world.clear().until(300).told(&["200 sink cleared", "200 manager cleared", "200 area cleared"]);
    assert_eq!(world.row, None);
}

#[test]
fn an_acknowledgement_stops_the_steps_for_four_hours() {
    let mut world = AlarmModel::new();
    world.raise().until(10).acknowledge().until(260).told(&["0 manager open", "250 manager open"]);
    world.acknowledge().until(400).clear().until(401).told(&["400 manager cleared"]);
}

#[test]
fn an_alarm_that_reopens_soon_continues_and_a_later_one_restarts() {
    let mut world = AlarmModel::new();
    world.raise().until(10).clear().until(20).raise().until(30).told(&[
        "0 manager open",
        "10 manager cleared",
        "20 manager open",
        "25 area open",
    ]);
    world.clear().until(50).raise().until(60).told(&["30 manager cleared", "30 area cleared", "50 manager open"]);
}

#[test]
fn a_muted_alarm_is_notified_at_the_end_of_the_mute() {
    let mut world = AlarmModel { is_muted: true, ..AlarmModel::new() };
    world.raise().until(30).clear().until(31).raise().until(100).told(&[]).is_muted = false;
    world.until(120).told(&["100 manager open", "115 area open"]);
}

#[test]
fn waiting_mail_is_cancelled_by_an_acknowledgement_and_only_the_first_step_and_its_fallback_hear_of_a_past_alarm() {
    let mut world = AlarmModel { is_mail_down: true, ..AlarmModel::new() };
    world.raise().until(20).acknowledge().until(21).is_mail_down = false;
    world.until(30).clear().until(60).told(&[]).is_mail_down = true;
    world.raise().until(80).clear().until(200).is_mail_down = false;
    world.until(300).told(&["200 manager cleared", "200 office@chain.example cleared"]);
    world.raise().clear().until(301).told(&["300 manager cleared"]);
}

#[test]
fn an_edited_policy_reaches_only_new_recipients_and_an_empty_role_falls_back() {
    let mut world = AlarmModel::new();
    world.raise().until(20).told(&["0 manager open", "15 area open"]);
    world.policy = policy(&POLICY.replace("area", "empty"));
    world.policy.revision = 1;
    world.until(30).told(&["20 office@chain.example open"]);
}

#[test]
fn a_restored_alarm_is_sent_again_unless_it_was_acknowledged() {
    let mut world = AlarmModel::new();
    world.raise().until(5).told(&["0 manager open"]);
    world.row = world.row.take().map(Escalation::restored);
    world.until(10).told(&["5 manager open"]).acknowledge().until(11);
    world.row = world.row.take().map(Escalation::restored);
    world.until(100).told(&[]);
}
