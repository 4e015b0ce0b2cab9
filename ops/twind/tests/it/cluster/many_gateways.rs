//! Tests a failover with many connected gateways.

use serde_json::json;
use tokio::task::JoinSet;
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options};
use twin_testkit::blocking::wait_for;

use super::reporting::addresses;
use super::three::{Three, answer};

const GATEWAYS: usize = 200;
/// Maximum number of test attempts. Retries are needed because on a busy machine nodes miss heartbeats even without
/// load from the gateways.
const ATTEMPTS: usize = 5;

/// Gateways with one device each.
struct Crowd {
    gateways: Vec<(Gateway, TwinId)>,
    _state: tempfile::TempDir,
}

impl Crowd {
    fn open(three: &Three) -> Self {
        let state = tempfile::tempdir().unwrap();
        let open = |number: usize| {
            let name = format!("g{number}");
            let credentials = three.admit_gateway(&name);
            let gateway = Gateway::open(Options::new(addresses(three), credentials, state.path().join(&name))).unwrap();
            let device = TwinId::new(&format!("d{number}")).unwrap();
            gateway.attach(&device).unwrap();
            (gateway, device)
        };
        Self { gateways: (0..GATEWAYS).map(open).collect(), _state: state }
    }

    /// Sends a report from every gateway, and waits for all acknowledgements.
    async fn report(&self, value: usize) {
        let mut reports = JoinSet::new();
        for (gateway, device) in self.gateways.clone() {
            reports.spawn(async move {
                let receipt = gateway.report(&device, &json!({ "n": value })).await.unwrap();
                receipt.acked().await.unwrap();
            });
        }
        while let Some(report) = reports.join_next().await {
            report.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a siege: `.ci/run long` runs it"]
async fn mass_reconnect_of_gateways_causes_no_further_election() {
    let mut three = Three::start();
    let crowd = Crowd::open(&three);
    crowd.report(0).await;
    for attempt in 1..=ATTEMPTS {
        let lost = three.active();
        three.members[lost].kill();
        let term = || answer(three.any(), "GET", "nodes", None).1["nodes"][(lost + 1) % 3]["groups"][0]["term"].clone();
        wait_for("another node is active", || three.active(), |active| *active != lost);
        let elected = term();
        crowd.report(attempt).await;
        if elected == term() {
            return;
        }
        three.start_again(lost);
        three.wait_until_healthy();
    }
    panic!("in all {ATTEMPTS} attempts, the reconnect of {GATEWAYS} gateways caused an election");
}
