//! Tests of message acceptance, fallbacks, and changing targets.

use twin_cluster::rows::{decode, encode};

use super::*;

const OFFICE: &str = "office@chain.example";

impl AlarmModel {
    fn with_step(to: &str) -> Self {
        let policy = policy(&format!(r#"{{"fallback": {{"address": "{OFFICE}"}}, "steps": [{{"to": {to}}}]}}"#));
        Self { policy, ..Self::new() }
    }

    fn by_mail() -> Self {
        Self::with_step(r#"{"role": "manager"}"#)
    }

    fn by_sink() -> Self {
        Self::with_step(r#"{"sink": "on-call"}"#)
    }

    /// Asserts the minute since which each undelivered step has been waiting.
    #[track_caller]
    fn undelivered_since(&mut self, expected: &[u64]) -> &mut Self {
        let since = self.row.iter().flat_map(Escalation::undelivered).map(|step| step.since.0 / MINUTE_MS);
        assert_eq!(since.collect::<Vec<_>>(), expected);
        self
    }

    /// Removes the receipts and waits from the stored row.
    fn store_without_receipts(&mut self) -> &mut Self {
        let row = self.row.take().unwrap();
        let ladders: Vec<_> =
            row.ladders.iter().map(|own| (own.policy, own.revision, own.since, own.fired_ms)).collect();
        let recipients: Vec<_> =
            row.recipients.iter().map(|own| (&own.address, &own.role, own.is_first, own.is_told, own.is_due)).collect();
        let earlier = (&row.alarm, ladders, row.stopped_at, row.acknowledged_at, row.ended_at, recipients, &row.sinks);
        self.row = Some(decode("escalation", &encode(&earlier)).unwrap());
        self
    }
}

#[test]
fn a_rejected_address_falls_back_at_once_and_is_retried_while_the_alarm_is_open() {
    let mut world = AlarmModel { unknown: vec!["manager"], ..AlarmModel::by_mail() };
    world.raise().until(3000).told(&["0 office@chain.example open"]).undelivered_since(&[]).unknown.clear();
    world.until(3001).told(&["3000 manager open"]);
}

#[test]
fn one_accepted_member_suffices_and_a_rejected_one_is_not_notified_of_the_end() {
    let mut world = AlarmModel { managers: vec!["anna", "ben"], unknown: vec!["anna"], ..AlarmModel::by_mail() };
    world.raise().until(30).clear().until(60).told(&["0 ben open", "30 ben cleared"]);
    assert_eq!(world.row, None);
}

#[test]
fn a_step_is_undelivered_until_a_corrected_role_accepts_it() {
    let mut world = AlarmModel { unknown: vec!["manager", OFFICE], ..AlarmModel::by_mail() };
    world.raise().until(20).told(&[]).undelivered_since(&[0]).managers = vec!["anna"];
    world.until(21).told(&["20 anna open"]).undelivered_since(&[]);
    assert_eq!(world.row.as_ref().unwrap().recipients.len(), 1, "the rejected addresses are still retried");
    // The step's message was already accepted, so only a new member of the role is notified.
    world.managers = Vec::new();
    world.until(40).told(&[]).undelivered_since(&[]).managers = vec!["ben"];
    world.until(41).told(&["40 ben open"]);
}

#[test]
fn no_step_is_undelivered_while_its_alarm_is_muted_acknowledged_or_over() {
    let mut world = AlarmModel { is_mail_down: true, ..AlarmModel::by_mail() };
    world.raise().until(10).undelivered_since(&[0]).is_muted = true;
    world.until(20).undelivered_since(&[]).is_muted = false;
    world.until(30).undelivered_since(&[20]).acknowledge().until(40).undelivered_since(&[]);
    world.until(280).undelivered_since(&[270]).clear().until(281).undelivered_since(&[]);
}

#[test]
fn a_silent_sink_falls_back_after_five_minutes_and_a_paused_or_deleted_one_at_once() {
    let mut world = AlarmModel { is_sink_down: true, ..AlarmModel::by_sink() };
    world.raise().until(5).told(&[]).undelivered_since(&[0]);
    world.until(60).told(&["5 office@chain.example open"]).undelivered_since(&[]).is_sink_down = false;
    world.until(61).told(&["60 sink opened"]);
    for sink in [Some((7, true)), None] {
        let mut world = AlarmModel { is_sink_down: true, ..AlarmModel::by_sink() };
        world.raise().until(1).sink = sink;
        world.until(2).told(&["1 office@chain.example open"]);
    }
}

#[test]
fn a_sink_that_replaces_another_is_notified() {
    let mut world = AlarmModel::by_sink();
    world.raise().until(10).told(&["0 sink opened"]).sink = None;
    world.until(20).told(&[]).sink = Some((8, false));
    world.until(21).told(&["20 sink opened"]);
}

#[test]
fn a_dropped_message_falls_back_and_is_queued_again() {
    let mut world = AlarmModel { is_sink_down: true, ..AlarmModel::by_sink() };
    world.raise().until(1).queue.clear();
    world.progress = QueueProgress { first: 2, last_dropped: 1 };
    world.is_sink_down = false;
    world.until(60).told(&["1 office@chain.example open", "6 sink opened"]);
}

#[test]
fn an_alarm_that_ends_undelivered_still_falls_back() {
    let mut world = AlarmModel { unknown: vec!["manager"], ..AlarmModel::by_mail() };
    world.raise().clear().until(60).told(&["0 office@chain.example cleared"]);
    assert_eq!(world.row, None);
    world.policy = policy(r#"{"fallback": {"sink": "on-call"}, "steps": [{"to": {"role": "manager"}}]}"#);
    world.raise().clear().until(120).told(&["60 sink opened", "60 sink cleared"]);
}

#[test]
fn steps_without_receipts_count_as_accepted_unless_they_are_still_queued() {
    for new in [AlarmModel::by_mail, AlarmModel::by_sink] {
        let mut world = new();
        world.raise().until(1).log.clear();
        world.store_without_receipts().until(60).told(&[]).undelivered_since(&[]);

        let mut world = AlarmModel { is_mail_down: true, is_sink_down: true, ..new() };
        world.raise().until(1).store_without_receipts().until(60).undelivered_since(&[1]);
    }
}
