//! Tests the gates between a change's waves: soak time and approval.

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::Availability;

use crate::firmware::upload;
use crate::gateway::LiveSite;
use crate::http::Response;

/// A connected pilot device, and one twin in each of two further sites.
struct Fleet(LiveSite);

impl Fleet {
    async fn open() -> Self {
        let fleet = Self(LiveSite::open().await);
        // A desired value counts as delivered only once the gateway's application has received it, so keep receiving.
        let changes = fleet.0.gateway.desired();
        tokio::spawn(async move { while changes.recv().await.is_some() {} });
        fleet.report("factory").await;
        for site in ["near", "far"] {
            fleet.0.client.put(&format!("sites/{site}"), json!({})).expect(201);
            fleet.0.client.put(&format!("twins/{site}"), json!({"site": site})).expect(201);
        }
        fleet
    }

    /// Starts a firmware rollout whose second wave is empty, and makes the pilot device confirm the firmware.
    async fn start(&self, id: &str, mut plan: Value) -> String {
        let firmware = upload(&self.0, id);
        plan["id"] = id.into();
        plan["where"] = "true".into();
        plan["desired"] = json!({"firmware": firmware});
        plan["waves"] = json!([{"sites": ["store"]}, {"percent": 1}, {"sites": ["near"]}, {"percent": 100}]);
        self.0.client.post("changes", plan).expect(201);
        self.0.client.wait_for(&format!("changes/{id}"), |change| change["counts"]["delivered"] == 1);
        self.report(&firmware).await;
        firmware
    }

    async fn report(&self, firmware: &str) {
        let pilot = TwinId::new("pilot").unwrap();
        self.0.gateway.report(&pilot, &json!({"firmware": firmware})).await.unwrap().acked().await.unwrap();
    }

    fn steer(&self, path: &str) -> Response {
        self.0.client.send("POST", &format!("changes/{path}"), &[("Content-Length", "0")], None)
    }

    fn paused(&self, id: &str) -> Value {
        self.0.client.wait_for(&format!("changes/{id}"), |change| change["state"] == "paused")
    }

    fn desired(&self, twin: &str) -> Value {
        self.0.client.get(&format!("twins/{twin}")).expect(200).json()["properties"]["desired"]["firmware"].clone()
    }

    async fn close(self) {
        self.0.gateway.shutdown().await;
        self.0.world.node.shutdown().await;
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn pilot_device_that_reverts_its_firmware_during_the_soak_time_halts_the_rollout() {
    let fleet = Fleet::open().await;
    fleet.start("fw", json!({"soak": "PT1H", "halt": {"rejectedPercent": 2}})).await;
    let soaking = fleet.0.client.wait_for("changes/fw", |change| change["soaking"] == true);
    assert_eq!(json!([soaking["state"], soaking["wave"], soaking["soak"]]), json!(["running", 1, "PT1H"]));
    assert_eq!(fleet.steer("fw/approve").problem(409), "no-approval-pending");

    fleet.report("factory").await;
    let halted = fleet.paused("fw");
    assert!(halted["why"].as_str().unwrap().starts_with("after wave 1 had passed, 1 of 1"), "{halted}");
    assert_eq!(fleet.desired("near"), Value::Null);
    fleet.steer("fw/cancel").expect(200);
    assert_eq!(fleet.0.client.get("changes/fw").expect(200).json()["counts"]["rejected"], 1);
    fleet.close().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn pilot_going_offline_during_the_soak_halts_the_rollout_and_resume_continues_the_soak() {
    let fleet = Fleet::open().await;
    fleet.start("fw", json!({"soak": "PT1H", "halt": {"rejectedPercent": 2}})).await;
    fleet.0.client.wait_for("changes/fw", |change| change["soaking"] == true);
    fleet.0.gateway.declare(&TwinId::new("pilot").unwrap(), Availability::offline("no response")).unwrap();
    let halted = fleet.paused("fw");
    assert_eq!(json!([halted["counts"]["rejected"], halted["late"][0]["deviceId"]]), json!([1, "pilot"]));
    assert_eq!(fleet.steer("fw/resume").expect(200).json()["soaking"], true);
    fleet.close().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn approval_follows_the_soak_time_and_does_not_override_the_applied_percentage() {
    let fleet = Fleet::open().await;
    let plan = json!({"soak": "PT1S", "approve": true, "next": {"appliedPercent": 98}});
    let firmware = fleet.start("fw", plan).await;
    let held = fleet.paused("fw");
    assert_eq!(json!([held["awaitingApproval"], held["wave"], held["nextWave"]["wave"]]), json!([true, 1, 3]));
    assert_eq!(fleet.steer("fw/approve?wave=2").problem(409), "no-approval-pending");

    fleet.report("factory").await;
    fleet.steer("fw/approve?wave=1").expect(200);
    let halted = fleet.paused("fw");
    assert!(halted["why"].as_str().unwrap().contains("0 of 1 devices applied"), "{halted}");
    assert_eq!(fleet.steer("fw/approve?wave=1").problem(409), "no-approval-pending");
    assert_eq!(fleet.desired("near"), Value::Null);

    fleet.steer("fw/resume").expect(200);
    fleet.0.client.wait_for("twins/near", |twin| twin["properties"]["desired"]["firmware"] == firmware);
    assert_eq!(fleet.desired("far"), Value::Null);
    fleet.close().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn each_wave_with_twins_needs_its_own_approval() {
    let fleet = Fleet::open().await;
    let waves =
        json!([{"sites": ["store"]}, {"percent": 1}, {"sites": ["near"]}, {"sites": ["far"]}, {"percent": 100}]);
    let plan = json!({"id": "fw", "where": "true", "desired": {"firmware": 7}, "settle": "PT0S", "waves": waves, "approve": true,
        "next": {"appliedPercent": 0}});
    fleet.0.client.post("changes", plan).expect(201);
    for (wave, next, verb) in [(1, "near", "approve"), (3, "far", "resume")] {
        let held = fleet.paused("fw");
        assert_eq!(json!([held["awaitingApproval"], held["wave"], fleet.desired(next)]), json!([true, wave, null]));
        fleet.steer("fw/pause").expect(200);
        assert_eq!(fleet.steer("fw/resume").expect(200).json()["awaitingApproval"], true);
        fleet.steer(&format!("fw/{verb}")).expect(200);
    }
    fleet.0.client.wait_for("changes/fw", |change| change["state"] == "completed");
    assert_eq!(fleet.desired("far"), 7);
    fleet.close().await;
}
