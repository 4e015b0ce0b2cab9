use LapseCause::{Offline, Outside, Pending, Silent, Unguarded, Unknown, Unreadable};
use twin_automation::CoveragePair;

use super::*;
use crate::lapses::{LapseCount, SystemAlarm};

/// Simulates the alarm of one lapse cause in a site that is audited once a minute. The severity is critical for
/// fridges, and warning for other twins.
struct Site {
    cause: LapseCause,
    timers: Timers,
    minute: u64,
    muted: BTreeSet<TwinId>,
    system_alarm: Option<SystemAlarm>,
    delay_ms: Option<u64>,
    others: Vec<Alarm>,
    /// The latest audit's findings. If `keeps_findings` is set, the next audit keeps the findings of other causes.
    found: SiteLapses,
    keeps_findings: bool,
    open: Option<Alarm>,
}

impl Site {
    fn new(cause: LapseCause) -> Self {
        Self {
            cause,
            timers: Timers::default(),
            minute: 0,
            muted: BTreeSet::new(),
            system_alarm: None,
            delay_ms: None,
            others: Vec::new(),
            found: SiteLapses::new(),
            keeps_findings: false,
            open: None,
        }
    }

    fn wall(&self) -> WallTime {
        WallTime::new(self.minute.cast_signed() * 60_000)
    }

    /// Simulates `minutes` audits that find `twins` with a lapse of `cause`, and returns the notifications.
    fn audit(&mut self, minutes: u64, cause: LapseCause, twins: &[&str]) -> Vec<String> {
        let pair =
            CoveragePair { name: "a".parse().unwrap(), severity: None, values: vec![], lapse: None, limit: None };
        let example = ("a".parse().unwrap(), pair);
        let mut count = LapseCount { twins: 0, example, unwatched: Vec::new() };
        for twin in twins {
            let severity = if twin.contains("fridge") { Severity::Critical } else { Severity::Warning };
            let system_alarm = self.system_alarm.clone();
            let stake = Stake { severity, system_alarm, delay_ms: self.delay_ms, ..Stake::default() };
            count.add(&twin.parse().unwrap(), Some(stake));
        }
        self.found.retain(|_, _| self.keeps_findings);
        self.found.insert(cause, count);
        let mut log = Vec::new();
        for _ in 0..minutes {
            let facts = LapseFacts {
                found: &self.found,
                now: SiteTime::START.plus(self.minute * 60_000),
                wall: self.wall(),
                speedup: 1,
                muted: &self.muted,
                alarms: &self.others.iter().chain(&self.open).map(|alarm| (None, alarm.clone())).collect::<Vec<_>>(),
            };
            let decision = self.timers.step(self.cause, &facts);
            self.timers = rmp_serde::from_slice(&rmp_serde::to_vec(&self.timers).unwrap()).unwrap();
            if let Some(alarm) = decision.alarm {
                let Value::Array(devices) = &alarm.details.as_object().unwrap()["devices"] else { panic!() };
                log.extend(
                    decision
                        .renews
                        .then(|| format!("{}: {} {}", self.minute, alarm.severity, devices[0].as_str().unwrap())),
                );
                self.open = Some(alarm);
            } else if decision.ends && self.open.take().is_some() {
                log.push(format!("{}: ended", self.minute));
            }
            self.minute += 1;
        }
        log
    }
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_lapse_must_last_for_its_delay_and_two_audits() {
    for (cause, minutes) in
        [(Pending, 1500), (Offline, 5), (Unknown, 5), (Unreadable, 1), (Unguarded, 5), (Outside, 120)]
    {
        let mut site = Site::new(cause);
        assert_eq!([site.audit(minutes, cause, &["fridge"]), site.audit(1, cause, &[])].concat(), NOTHING);
        assert_eq!(site.audit(2000, cause, &["fridge"]), [format!("{}: critical fridge", 2 * minutes + 1)]);
        assert_eq!(site.audit(1, cause, &[]), [format!("{}: ended", minutes + 2001)]);
        assert_eq!(site.timers, Timers::default());
    }
}

#[test]
fn a_value_that_is_too_old_waits_for_its_own_delay() {
    let mut site = Site { delay_ms: Some(75 * 60_000), ..Site::new(Silent) };
    assert_eq!(site.audit(100, Silent, &["fridge"]), ["75: critical fridge"]);
}

#[test]
fn a_device_gets_the_full_delay_after_its_first_message() {
    let mut site = Site { delay_ms: Some(25 * 3_600_000), ..Site::new(Pending) };
    assert_eq!(site.audit(600, Pending, &["fridge"]), NOTHING);

    site.delay_ms = Some(2 * 3_600_000);
    assert_eq!(site.audit(200, Pending, &["fridge"]), ["720: critical fridge"]);
}

#[test]
fn an_intermittently_garbled_or_offline_probe_does_not_delay_the_alarm_of_a_warm_fridge() {
    let mut site = Site::new(Outside);
    let causes = [Outside, Unreadable, Outside, Offline].repeat(2);
    let log = causes.into_iter().flat_map(|cause| site.audit(25, cause, &["fridge"]));
    assert_eq!(log.collect::<Vec<_>>(), ["120: critical fridge"]);
}

#[test]
fn another_twin_notifies_again_after_15_minutes_and_a_higher_severity_at_once() {
    let mut site = Site::new(Unreadable);
    assert_eq!(site.audit(2, Unreadable, &["label"]), ["1: warning label"]);
    assert_eq!(site.audit(2, Unreadable, &["fridge-1", "label"]), ["3: critical fridge-1"]);
    assert_eq!(site.audit(60, Unreadable, &["fridge-1", "fridge-2", "label"]), ["18: critical fridge-2"]);
    assert_eq!(site.audit(60, Unreadable, &["fridge-2"]), NOTHING);
}

#[test]
fn an_outage_neither_resets_nor_ends_another_lapse() {
    let mut site = Site::new(Unknown);
    let log = [Unknown, Offline].repeat(4).into_iter().flat_map(|cause| site.audit(3, cause, &["fridge"]));
    assert_eq!(log.collect::<Vec<_>>(), ["6: critical fridge"]);
}

#[test]
fn only_an_open_system_alarm_that_notified_people_replaces_the_alarm_of_a_lapse() {
    let name = "gateway-offline".to_owned();
    let expecting = || Site {
        system_alarm: Some(SystemAlarm { name: name.clone(), is_of_twin: false, severities: vec![Severity::Major] }),
        ..Site::new(Offline)
    };
    assert_eq!(expecting().audit(20, Offline, &["fridge"]), ["6: critical fridge"]);
    let mut site = expecting();
    site.audit(6, Offline, &["fridge-1"]);
    site.others.push(Alarm::new(1, AlarmSource::System, name.clone(), Severity::Major, site.wall()));
    assert_eq!(site.audit(14, Offline, &["fridge-1"]), NOTHING);
    site.others[0].count = 2;
    assert_eq!(site.audit(20, Offline, &["fridge-1", "fridge-2"]), ["26: critical fridge-2"]);
}

#[test]
fn a_muted_twin_notifies_nobody_until_its_mute_ends_and_silences_no_other() {
    let is_muted = |site: &Site| site.open.as_ref().unwrap().audience.as_ref().unwrap().is_muted;
    let mut site = Site { muted: ["fridge".parse().unwrap()].into(), ..Site::new(Unreadable) };
    assert!(site.audit(10, Unreadable, &["fridge"]).is_empty() && is_muted(&site));
    assert!(site.audit(10, Unreadable, &["fridge", "label"]) == ["11: warning label"] && !is_muted(&site));
    site.muted.clear();
    assert_eq!(site.audit(10, Unreadable, &["fridge", "label"]), ["20: critical fridge"]);
}

#[test]
fn a_fridge_behind_thousands_of_labels_notifies_and_a_recovery_does_not() {
    let labels: Vec<_> = (1000..4000).map(|number| format!("label-{number}")).collect();
    let mut twins: Vec<&str> = labels.iter().map(String::as_str).collect();
    let mut site = Site::new(Offline);
    assert_eq!(site.audit(30, Offline, &twins), ["5: warning label-1000"]);
    assert_eq!(site.audit(30, Offline, &twins[100..]), NOTHING);
    twins.push("wine-fridge");
    assert!(matches!(&site.audit(30, Offline, &twins[100..])[..], [only] if only.contains("critical")));
    assert_eq!(site.timers.twins.len(), LAPSE_TWINS_MAX);
}

#[test]
fn a_twin_behind_an_outage_stays_in_its_alarm() {
    let mut site = Site { keeps_findings: true, ..Site::new(Unreadable) };
    site.audit(2, Unreadable, &["fridge-1", "fridge-2"]);
    let before = site.open.clone().unwrap().details;
    site.audit(0, Offline, &["fridge-2"]);
    site.audit(2, Unreadable, &["fridge-1"]);
    assert_eq!(site.open.unwrap().details, before);
}
