//! A model-based test: runs random replacements, id reuses, moves, tag changes, deletions, outages and restores, and
//! compares the site report with the readings taken.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::random_range;
use serde_json::{Value, json};
use twin_automation::store::{BoxRequest, FEATURE_NAME};
use twin_core::clock::Clock as _;
use twin_core::time_text::{parse_time, rfc3339};
use twin_gateway::{Credentials, Gateway, Observation, Options, Report, WallTime};
use twin_node::NodeOptions;
use twin_node::restore::{RestoreOptions, restore};
use twin_node_harness::start_node;

use crate::automation::series::FastClock;
use crate::cells::answered;
use crate::polling::until;
use crate::temp_node::TempNode;

const DEVICES: [&str; 3] = ["a", "b", "c"];
const STEPS: usize = 300;

/// The expected state. A place is one entry of the site's report, which continues when its device is replaced. Each
/// place has a unique title.
#[derive(Clone, Default)]
struct Model {
    /// Each device's place, and whether the series selects the device.
    devices: BTreeMap<&'static str, (String, bool)>,
    /// The place, time and value of each reading that the series should record.
    readings: Vec<(String, WallTime, f64)>,
}

struct Run {
    world: TempNode,
    clock: Arc<FastClock>,
    credentials: Credentials,
    model: Model,
    /// The readings queued on the box.
    backlog: Vec<Observation>,
    /// The timestamps of acknowledged readings that were lost by restoring a backup.
    lost: Vec<WallTime>,
    backup: Option<(Vec<u8>, Model)>,
}

impl Run {
    async fn start() -> Self {
        let clock = Arc::<FastClock>::default();
        let world = TempNode::start_with_clock(clock.clone()).await;
        let admin = world.client();
        for site in ["sites/store", "sites/other"] {
            admin.put(site, json!({"enrolment": "registered"})).expect(201);
        }
        let series =
            json!({"where": "tags.fridge = true", "path": "properties.reported.t", "step": "PT1M", "keep": "P200D"});
        admin.put("series/t", series).expect(201);
        let credentials =
            Credentials::from_json(&admin.post("sites/store/gateways", json!({"name": "g"})).expect(201).text())
                .unwrap();
        Self { world, clock, credentials, model: Model::default(), backlog: Vec::new(), lost: Vec::new(), backup: None }
    }

    fn measure(&mut self) {
        for (device, (place, is_fridge)) in &self.model.devices {
            let value = f64::from(random_range(0..1000));
            self.model.readings.extend(is_fridge.then(|| (place.clone(), self.clock.wall(), value)));
            let patch = twin_gateway::Value::Object([("t".into(), value.into())].into());
            self.backlog
                .push(Observation::new(Report::new(device.parse().unwrap(), patch)).with_time(self.clock.wall()));
        }
    }

    fn operate(&mut self, step: usize) {
        let admin = self.world.client();
        let [device, other] = [(); 2].map(|()| DEVICES[random_range(0..DEVICES.len())]);
        let path = format!("twins/{device}");
        let devices = &mut self.model.devices;
        match (devices.get_mut(device), random_range(0..8)) {
            (None, _) => {
                let place = format!("place {step}");
                answered(|| admin.delete(&path), &[204, 404]);
                answered(
                    || admin.put(&path, json!({"site": "store", "tags": {"title": place, "fridge": true}})),
                    &[201],
                );
                devices.insert(device, (place, true));
            }
            (Some(_), 0) => {
                answered(|| admin.delete(&path), &[204]);
                devices.remove(device);
            }
            (Some(_), 1) => {
                answered(|| admin.post(&format!("{path}/move"), json!({"site": "other", "keepDesired": true})), &[200]);
                devices.remove(device);
            }
            (Some((place, is_fridge)), 2 | 3) => {
                *is_fridge = !*is_fridge;
                answered(|| admin.put(&path, json!({"tags": {"title": place, "fridge": is_fridge}})), &[200]);
            }
            (Some(_), _) => {
                // Replacing a device with itself, or with a device in the other site, is refused.
                if answered(|| admin.post(&format!("{path}/replace"), json!({"by": other})), &[200, 409, 422])["code"]
                    .is_null()
                {
                    let place = devices.remove(device).unwrap();
                    devices.insert(other, place);
                }
            }
        }
    }

    /// Ends an outage by sending the box's backlog. Like the agent, uses a separate request for the readings of devices
    /// that have left the site.
    async fn deliver(&mut self) {
        let folder = tempfile::tempdir().unwrap();
        let mut options =
            Options::new(self.world.node.quic_addr().to_string(), self.credentials.clone(), folder.path());
        options.clock = self.clock.clone();
        options.coalesce = false;
        let gateway = Gateway::open(options).unwrap();
        until(|| gateway.session(), Option::is_some);
        drop(gateway.report_observations(std::mem::take(&mut self.backlog)).await.unwrap());
        let progress = || (gateway.status().backlog_messages, gateway.stranded_devices().pop_first());
        while let (_, Some(twin)) = until(progress, |(backlog, stranded)| *backlog == 0 || stranded.is_some()) {
            let reports = gateway.stranded_reports(&twin, self.clock.wall(), 4);
            let ids: Vec<_> = reports.iter().map(|report| report.id).collect();
            assert!(!ids.is_empty(), "the reports of {twin} are stuck");
            let reports = reports.into_iter().map(|report| (report.measured_at, false, report.ops)).collect();
            gateway.ask_feature(FEATURE_NAME, BoxRequest::FormerReadings { twin, reports }.encode()).await.unwrap();
            gateway.discard_dead_letters(&ids).await.unwrap();
        }
        gateway.shutdown().await;
    }

    /// Takes a backup, or restores the previous backup if it has not been restored yet.
    async fn back_up_or_restore(&mut self) {
        let Some((backup, model)) = self.backup.take() else {
            self.backup =
                Some((self.world.client().send("POST", "backup", &[], None).expect(200).body, self.model.clone()));
            return;
        };
        self.lost.extend(self.model.readings[model.readings.len()..].iter().map(|(_, at, _)| *at));
        self.model = model;
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("backup");
        let data_dir = dir.path().join("data");
        std::fs::write(&from, backup).unwrap();
        let options = RestoreOptions::new(from, &data_dir);
        tokio::task::spawn_blocking(move || restore(&options, |_, _| {}).unwrap()).await.unwrap();
        let node = start_node(NodeOptions { clock: self.clock.clone(), ..NodeOptions::local(data_dir) }).await;
        std::mem::replace(&mut self.world, TempNode { dir, node }).node.shutdown().await;
    }

    fn check(&self) {
        let report = answered(|| self.world.client().get("sites/store/reports/t?from=2027-01-15"), &[200]);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mut expected = BTreeMap::new();
        for (place, at, value) in &self.model.readings {
            let (min, max) = expected.entry((place.clone(), rfc3339(*at)[..10].to_owned())).or_insert((*value, *value));
            *min = min.min(*value);
            *max = max.max(*value);
        }
        for device in report["devices"].as_array().unwrap() {
            let days = report["days"].as_array().unwrap().iter().zip(device["days"].as_array().unwrap());
            for (day, range) in days.filter(|(_, range)| !range.is_null()) {
                assert_eq!(*range, json!(expected.remove(&(text(&device["title"]), text(day)))), "{day} of {device}");
            }
        }
        assert!(expected.is_empty(), "missing: {expected:?}");
        for at in &self.lost {
            let covers = |lost: &Value| {
                (parse_time(&text(&lost["from"]))..parse_time(&text(&lost["until"]))).contains(&Some(*at))
            };
            assert!(report["restores"].as_array().unwrap().iter().any(covers), "{}", report["restores"]);
        }
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn each_reading_is_reported_for_its_place_and_day_or_lies_in_a_restores_gap() {
    let mut run = Run::start().await;
    for step in 1..=STEPS {
        // Ten seconds per iteration, so that several operations fall into the same one-minute step of the series.
        run.clock.0.advance(Duration::from_secs(10));
        match random_range(0..10) {
            _ if step % 60 == 0 || step % 60 == 45 => {
                run.deliver().await;
                run.check();
                run.back_up_or_restore().await;
                run.check();
            }
            0..3 => run.measure(),
            3..8 => run.operate(step),
            8 => run.clock.0.advance(Duration::from_hours(24)),
            _ => run.deliver().await,
        }
    }
    assert!(run.model.readings.len() > 20 && !run.lost.is_empty());
    run.world.node.shutdown().await;
}
