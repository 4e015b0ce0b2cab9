use twin_automation::AlarmSource;

use super::*;

const MINUTE_MS: u64 = 60_000;
const POLICY: &str = r#"{"fallback": {"address": "office@chain.example"}, "steps": [
    {"to": {"role": "manager"}},
    {"after": "PT15M", "to": {"role": "area"}},
    {"after": "PT45M", "to": {"sink": "on-call"}, "every": "PT30M", "count": 2}]}"#;

fn policy(text: &str) -> Policy {
    Policy::parse(&twin_core::json::parse(text.as_bytes(), "a policy").unwrap()).unwrap()
}

/// One fridge, with a mail server that takes everything at once unless it is down.
struct World {
    policy: Policy,
    row: Option<Escalation>,
    open: Option<Alarm>,
    ended: Option<Alarm>,
    minute: u64,
    is_muted: bool,
    is_mail_down: bool,
    log: Vec<String>,
}

impl World {
    fn new() -> Self {
        Self {
            policy: policy(POLICY),
            row: None,
            open: None,
            ended: None,
            minute: 0,
            is_muted: false,
            is_mail_down: false,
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

    /// Follows the alarm now, and then only at its deadlines, as the follower does.
    fn until(&mut self, minute: u64) -> &mut Self {
        let resolve = |target: &Target| match target {
            Target::Role(role) if role.as_str() == "empty" => Addressees::default(),
            Target::Role(role) => Addressees { addresses: vec![role.to_string()], sink: None },
            Target::Address(address) => Addressees { addresses: vec![address.clone()], sink: None },
            Target::Sink(_) => Addressees { addresses: Vec::new(), sink: Some(7) },
        };
        while self.minute < minute {
            let policies = [&self.policy];
            let facts = Facts {
                now: SiteTime(self.minute * MINUTE_MS),
                wall: self.wall(),
                is_muted: self.is_muted,
                policies: &policies,
                resolve: &resolve,
            };
            let (mut row, output) = follow(self.row.take(), self.ended.take().as_ref(), self.open.as_ref(), &facts);
            self.log
                .extend(output.messages.iter().map(|(_, change, _)| format!("{} sink {}", self.minute, change.name())));
            if let Some(row) = row.as_mut().filter(|_| !self.is_mail_down) {
                let alarm = row.alarm.clone();
                for recipient in row.recipients.clone().iter().filter(|recipient| recipient.is_due) {
                    self.log.push(format!(
                        "{} {} {}",
                        self.minute,
                        recipient.address,
                        if alarm.is_open() { "open" } else { "cleared" }
                    ));
                    row.note_sent(&recipient.address, &alarm);
                }
            }
            // A sent e-mail causes another look.
            let row = follow(row, None, self.open.as_ref(), &facts).0;
            let deadline = row.as_ref().and_then(|row| row.deadline(&policies)).map_or(minute, |at| at.0 / MINUTE_MS);
            assert!(deadline > self.minute, "a deadline that has passed would be a busy loop");
            self.minute = deadline.min(minute);
            self.row = row;
        }
        self
    }

    #[track_caller]
    fn told(&mut self, expected: &[&str]) -> &mut Self {
        assert_eq!(std::mem::take(&mut self.log), expected);
        self
    }
}

#[test]
fn steps_fire_in_time_and_all_who_were_told_hear_of_the_end() {
    let mut world = World::new();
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
    let mut world = World::new();
    world.raise().until(10).acknowledge().until(260).told(&["0 manager open", "250 manager open"]);
    world.acknowledge().until(400).clear().until(401).told(&["400 manager cleared"]);
}

#[test]
fn an_alarm_that_reopens_soon_continues_and_a_later_one_begins_anew() {
    let mut world = World::new();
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
    let mut world = World { is_muted: true, ..World::new() };
    world.raise().until(30).clear().until(31).raise().until(100).told(&[]).is_muted = false;
    world.until(120).told(&["100 manager open", "115 area open"]);
}

#[test]
fn waiting_mail_is_cancelled_by_an_acknowledgement_and_only_the_first_step_hears_of_a_past_alarm() {
    let mut world = World { is_mail_down: true, ..World::new() };
    world.raise().until(20).acknowledge().until(21).is_mail_down = false;
    world.until(30).clear().until(60).told(&[]).is_mail_down = true;
    world.raise().until(80).clear().until(200).is_mail_down = false;
    world.until(300).told(&["200 manager cleared"]);
    world.raise().clear().until(301).told(&["300 manager cleared"]);
}

#[test]
fn an_edited_policy_reaches_only_new_recipients_and_an_empty_role_falls_back() {
    let mut world = World::new();
    world.raise().until(20).told(&["0 manager open", "15 area open"]);
    world.policy = policy(&POLICY.replace("area", "empty"));
    world.policy.revision = 1;
    world.until(30).told(&["20 office@chain.example open"]);
}
