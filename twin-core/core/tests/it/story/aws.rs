//! Tests of AWS's named shadows and jobs, as members of a twin's sections.

use twin_core::aws::{JobExecution, JobStatus};
use twin_core::command::{ChangeKind, DeviceNote, Precondition, SectionChange, TwinCommand};
use twin_core::fleet_change::{FleetChangeAction, FleetChangeStep, FleetChangedProperty};
use twin_core::history::Author;
use twin_core::ids::SiteId;
use twin_core::numbers::{Floor, WallTime};
use twin_core::once::OwnerTime;
use twin_core::op::Op;
use twin_core::refusal::Refusal;
use twin_core::twin::{HookedTurn, StepContext};
use twin_core::value::Value;
use twin_core::view::ViewAudience;

use super::recovered::restored;
use super::{Stored, json, path, sender, set};

fn site() -> SiteId {
    SiteId::new("store-1").unwrap()
}

fn job(id: &str, url: &str) -> Value {
    json(&format!(r#"{{"aws:job": {{"id": "{id}", "document": "{{\"a.url\": \"{url}\"}}"}}}}"#))
}

fn execution(twin: &Stored) -> Option<JobExecution> {
    JobExecution::read(twin.twin.desired().unwrap(), &twin.twin.reported().unwrap())
}

fn status(twin: &Stored) -> Option<(String, JobStatus)> {
    execution(twin).map(|job| (job.id.into(), job.status))
}

fn write(twin: &mut Stored, desired: Option<ChangeKind>, reported: Option<ChangeKind>) {
    let [desired, reported] = [desired, reported].map(|kind| kind.map(|kind| SectionChange { at: path(""), kind }));
    let command = TwinCommand::ChangeBoth { site: site(), may_create: false, desired, reported, state_version: None };
    twin.step(command).answer.unwrap();
}

fn report(twin: &mut Stored, status: JobStatus, details: Option<&str>) {
    let patch = execution(twin).unwrap().updated(status, details.map(json), WallTime::new(twin.now)).to_patch();
    write(twin, None, Some(ChangeKind::Merge(patch).again()));
}

fn fleet_step(twin: &mut Stored, work: FleetChangeAction) -> Vec<FleetChangedProperty> {
    let step = FleetChangeStep { change: 1, order: None, site: site(), work };
    twin.step(TwinCommand::FleetStep(Box::new(step))).fleet_step.unwrap().touched
}

fn roll_out(twin: &mut Stored, patch: Value) -> Vec<FleetChangedProperty> {
    fleet_step(twin, FleetChangeAction::Merge { tags: None, desired: Some(patch) })
}

fn rule(refusal: Refusal) -> String {
    let Refusal::Rule(violation) = refusal else { panic!("{refusal}") };
    violation.code
}

#[test]
fn convergence_follows_the_status_of_a_job() {
    let mut twin = Stored::registered();
    roll_out(&mut twin, job("a", "1"));
    assert_eq!(twin.convergence("/aws:job/id"), "pending");
    report(&mut twin, JobStatus::InProgress, Some(r#"{"step": "reboot"}"#));
    assert_eq!(twin.convergence("/aws:job/id"), "delivered");
    report(&mut twin, JobStatus::Succeeded, None);
    let done = execution(&twin).unwrap();
    assert_eq!(
        (done.status, done.version_number, done.details),
        (JobStatus::Succeeded, 3, Some(json(r#"{"step": "reboot"}"#)))
    );
    assert_eq!([twin.convergence("/aws:job/id"), twin.convergence("/aws:job/document")], ["applied", "applied"]);
}

#[test]
fn a_failed_job_is_rejected_until_its_id_or_document_changes() {
    for (id, url) in [("b", "1"), ("a", "2")] {
        let mut twin = Stored::registered();
        roll_out(&mut twin, job("a", "1"));
        report(&mut twin, JobStatus::Failed, Some(&format!(r#"{{"log": "{}"}}"#, "ü".repeat(2000))));
        assert_eq!(twin.convergence("/aws:job/id"), "rejected");
        roll_out(&mut twin, job("a", "1"));
        twin.patch("", ChangeKind::Replace(job("a", "1")).again()).answer.unwrap();
        assert_eq!(status(&twin), Some(("a".into(), JobStatus::Failed)), "the same job does not run again");
        roll_out(&mut twin, job(id, url));
        let next = execution(&twin).unwrap();
        assert_eq!((next.status, next.details), (JobStatus::Queued, None));
        assert!(["id", "document"].iter().all(|key| twin.convergence(&format!("/aws:job/{key}")) != "rejected"));
    }
}

#[test]
fn a_job_does_not_mark_desired_as_delivered_to_a_gateway() {
    let mut twin = Stored::registered();
    twin.attach(&sender("g", 1, 1), 0).unwrap();
    twin.patch("/price", ChangeKind::Replace(2.into())).answer.unwrap();
    roll_out(&mut twin, job("a", "1"));
    report(&mut twin, JobStatus::InProgress, None);
    assert_eq!(twin.convergence("/price"), "pending");
}

#[test]
fn a_malformed_job_is_refused() {
    let mut twin = Stored::registered();
    for malformed in [
        r#"{"id": "a"}"#,
        r#"{"id": "a b", "document": "{}"}"#,
        r#"{"id": 7, "document": "{}"}"#,
        r#"{"id": "a", "document": {}}"#,
        r#"{"id": "a", "document": "[]"}"#,
        r#"{"id": "a", "document": "{"}"#,
        r#"{"id": "a", "document": "{}", "timeout": 5}"#,
        r#""reboot""#,
    ] {
        let section = format!(r#"{{"aws:job": {malformed}}}"#);
        for step in [
            twin.patch("", ChangeKind::Merge(json(&section))),
            twin.put("{}", &section),
            Stored::new().put("{}", &section),
        ] {
            assert_eq!(rule(step.answer.unwrap_err()), "aws-job", "{malformed}");
        }
    }
    roll_out(&mut twin, job("a", "1"));
    assert_eq!(rule(twin.patch("/aws:job/id", ChangeKind::Remove).answer.unwrap_err()), "aws-job");
}

#[test]
fn a_caller_limited_to_a_site_can_keep_or_cancel_a_job_but_not_set_one() {
    let mut twin = Stored::registered();
    roll_out(&mut twin, job("a", "1"));
    let in_site = |command| TwinCommand::InSite { site: site(), command: Box::new(command) };
    let put = |desired| TwinCommand::put(Some(site()), json("{}"), desired);
    let patch = |at, kind| {
        let desired = Some(SectionChange { at: path(at), kind });
        TwinCommand::SteerBriefly { tags: None, desired, precondition: Precondition::None }
    };
    for command in [
        put(job("b", "1")),
        patch("", ChangeKind::Merge(job("a", "2")).again()),
        patch("/aws:job/document", ChangeKind::Replace("{}".into())).by(twin_core::history::Writer::default()),
    ] {
        assert_eq!(rule(twin.step(in_site(command)).answer.unwrap_err()), "aws-job-scope");
    }
    assert_eq!(rule(Stored::new().step(in_site(put(job("b", "1")))).answer.unwrap_err()), "aws-job-scope");
    let context = StepContext::new(WallTime::new(0), Floor::new(0));
    let by_hook = HookedTurn::new(&mut twin.twin, context, &OwnerTime::default, false).patch_desired(
        job("b", "1"),
        Author::default(),
        None,
    );
    assert_eq!(rule(by_hook.unwrap_err()), "aws-job-scope");
    twin.step(in_site(put(job("a", "1")))).answer.unwrap();
    twin.step(in_site(patch("/aws:job", ChangeKind::Remove))).answer.unwrap();
    assert_eq!(status(&twin), None);
}

#[test]
fn a_revert_cancels_its_own_job_and_restores_no_earlier_one() {
    for (id, url) in [("b", "2"), ("b", "1"), ("a", "2")] {
        let mut twin = Stored::registered();
        let first = roll_out(&mut twin, job("a", "1"));
        let second = roll_out(&mut twin, job(id, url));
        fleet_step(&mut twin, FleetChangeAction::Undo(first));
        assert_eq!(twin.twin.desired().unwrap().to_value(), job(id, url), "a later job is not the reverted change's");
        fleet_step(&mut twin, FleetChangeAction::Undo(second));
        assert_eq!(twin.twin.desired().unwrap().to_value(), json("{}"));
    }
    let mut twin = Stored::registered();
    roll_out(&mut twin, job("a", "1"));
    let cancelled = roll_out(&mut twin, json(r#"{"aws:job": null}"#));
    fleet_step(&mut twin, FleetChangeAction::Undo(cancelled));
    assert_eq!(status(&twin), None);
}

#[test]
fn a_restore_removes_the_job() {
    let mut twin = Stored::registered();
    roll_out(&mut twin, job("a", "1"));
    roll_out(&mut twin, json(r#"{"price": 2}"#));
    assert_eq!(restored(&twin).twin.desired().unwrap().to_value(), json(r#"{"price": 2}"#));
}

#[test]
fn deleting_one_shadow_keeps_the_others_and_leaves_no_empty_object() {
    let mut twin = Stored::registered();
    let merge = |text: &str| Some(ChangeKind::Merge(json(text)).again());
    let desired = |twin: &Stored| twin.twin.desired().unwrap().to_value();
    write(&mut twin, merge(r#"{"on": true, "aws:shadows": {"a": {"x": 1}, "b": {"x": 2}, "c": {}}}"#), None);
    write(&mut twin, Some(ChangeKind::Remove), Some(ChangeKind::Remove));
    assert_eq!(desired(&twin), json(r#"{"aws:shadows": {"a": {"x": 1}, "b": {"x": 2}}}"#));
    write(&mut twin, merge(r#"{"aws:shadows": {"a": {"x": null}}}"#), merge(r#"{"aws:shadows": {"a": null}}"#));
    assert_eq!(desired(&twin), json(r#"{"aws:shadows": {"b": {"x": 2}}}"#));
    write(&mut twin, merge(r#"{"aws:shadows": {"b": null}}"#), None);
    assert_eq!((desired(&twin), twin.twin.reported().unwrap().to_value()), (json("{}"), json("{}")));
}

/// The versions of the classic shadow, and of the shadows `a` and `b`.
fn versions(twin: &Stored) -> [u64; 3] {
    let view = twin.twin.view(&ViewAudience::Site(site())).unwrap();
    let shared = view.state_version().unwrap();
    let own = view.shadow_versions().unwrap();
    [None, Some("a"), Some("b")].map(|name| own.as_ref().map_or(shared, |own| own.of(name, shared)))
}

#[test]
fn each_shadow_counts_its_own_updates_and_no_version_goes_back() {
    let mut twin = Stored::registered();
    let merge = |text: &str| Some(ChangeKind::Merge(json(text)).again());
    let gateway = sender("gw-1", 1, 1);
    twin.attach(&gateway, 0).unwrap();
    write(&mut twin, merge(r#"{"on": true}"#), merge(r#"{"aws:shadows": {"a": {"x": 1}}}"#));
    twin.step(TwinCommand::Note(DeviceNote::OwnShadowVersions)).answer.unwrap();
    assert_eq!(versions(&twin), [2, 2, 2]);

    roll_out(&mut twin, job("j", "1"));
    report(&mut twin, JobStatus::InProgress, None);
    assert_eq!(versions(&twin), [2, 2, 2], "a job changes no shadow");
    write(&mut twin, merge(r#"{"on": false}"#), merge(r#"{"on": false}"#));
    assert_eq!(versions(&twin), [3, 2, 2]);
    write(&mut twin, merge(r#"{"aws:shadows": {"b": {"x": 1}}}"#), merge(r#"{"aws:shadows": {"b": {"x": 1}}}"#));
    assert_eq!(versions(&twin), [3, 2, 3]);
    twin.report(&gateway, 1, vec![set("/aws:shadows/a/x", 2)]).unwrap();
    twin.report(&gateway, 2, vec![set("/on", true)]).unwrap();
    assert_eq!(versions(&twin), [4, 3, 3], "a gateway's reports count too");

    write(&mut twin, merge(r#"{"aws:shadows": {"b": null}}"#), merge(r#"{"aws:shadows": {"b": null}}"#));
    let [classic, a, deleted] = versions(&twin);
    write(&mut twin, merge(r#"{"aws:shadows": {"b": {"x": 1}}}"#), None);
    assert!(deleted > 3 && [classic, a] == [4, 3]);
    assert_eq!(versions(&twin), [4, 3, deleted + 1]);

    let after = versions(&restored(&twin));
    assert!(after.iter().zip(versions(&twin)).all(|(after, before)| *after > before), "{after:?}");
}

#[test]
fn a_report_keeps_the_outcome_of_a_finished_job_and_applies_its_other_values() {
    for outcome in [JobStatus::Succeeded, JobStatus::Failed] {
        let mut twin = Stored::registered();
        let gateway = sender("gw-1", 1, 1);
        twin.attach(&gateway, 0).unwrap();
        roll_out(&mut twin, job("j", "1"));
        report(&mut twin, outcome, None);

        let remove = |pointer| Op::Remove { path: path(pointer) };
        let reports = [
            vec![Op::Replace { path: path(""), value: json(r#"{"n": 1}"#) }],
            vec![remove("/aws:job"), remove("/aws:jobStatus"), set("/n", 2)],
            vec![set("/aws:jobStatus/status", "IN_PROGRESS"), set("/n", 3)],
        ];
        for (number, ops) in (1..).zip(reports) {
            twin.report(&gateway, number, ops).unwrap();
            let reported = twin.twin.reported().unwrap();
            assert_eq!(reported.get(&path("/n")), Some(number.cast_signed().into()));
            assert_eq!(reported.get(&path("/aws:jobStatus/status")), Some(outcome.name().into()));
            assert_eq!(status(&twin), Some(("j".to_owned(), outcome)));
        }
    }
}
