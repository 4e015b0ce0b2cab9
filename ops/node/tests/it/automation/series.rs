//! Series with `keep`: ranges, edits, deleted twins and expiry.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use twin_core::clock::Clock;
use twin_core::numbers::WallTime;
use twin_core::time_text::rfc3339;
use twin_node::NodeOptions;
use twin_node::restore::{RestoreOptions, restore};
use twin_node_harness::{client_of, start_node};
use twin_storage::families::RowType;
use twin_testkit::AheadClock;

use super::report;
use crate::gateway::LiveSite;
use crate::polling::until;
use crate::temp_node::TempNode;

/// One hour, which is longer than a stored block of the series: with ten-second steps, a block spans 48 minutes.
const HOUR: Duration = Duration::from_secs(3600);

/// A clock whose wall time advances with its monotonic time.
#[derive(Default)]
pub struct FastClock(pub AheadClock);

impl Clock for FastClock {
    fn wall(&self) -> WallTime {
        WallTime::new(1_800_000_000_000).plus(self.0.monotonic())
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }
}

fn definition(keep: &str) -> Value {
    json!({"path": "properties.reported.temperature", "step": "PT10S", "keep": keep, "decimals": 1})
}

fn minima(store: &LiveSite, range: &str) -> Vec<f64> {
    let series = store.client.get(&format!("twins/fridge/series/t{range}")).expect(200).json();
    series["points"].as_array().unwrap().iter().map(|point| point[1].as_f64().unwrap()).collect()
}

fn stored_blocks(store: &LiveSite) -> usize {
    let cell = store.world.node.cluster().feature_context();
    let blocks = RowType::SERIES_BLOCK;
    cell.reader().scan(blocks.family, blocks.prefix, None, usize::MAX).unwrap().rows.len()
}

/// Opens a store whose fridge has reported 1.04, 2.04, 3.04 and 4.04 at hourly intervals. The series' first step ended
/// before `keep` was set.
async fn with_readings(clock: &Arc<FastClock>) -> LiveSite {
    let store = LiveSite::open_in(TempNode::start_with_clock(clock.clone()).await);
    store.client.put("series/t", json!({"path": "properties.reported.temperature", "step": "PT10S"})).expect(201);
    for (hour, temperature) in [1.04, 2.04, 3.04, 4.04].into_iter().enumerate() {
        if hour == 2 {
            assert_eq!(stored_blocks(&store), 0);
            store.client.put("series/t", definition("P1D")).expect(200);
        }
        clock.0.advance(HOUR);
        report(&store.gateway, "fridge", temperature).await;
    }
    store
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn ranges_cover_old_points_blocks_and_the_current_step_until_the_twin_is_deleted() {
    let clock = Arc::<FastClock>::default();
    let store = with_readings(&clock).await;
    assert_eq!((minima(&store, ""), stored_blocks(&store)), (vec![1.04, 2.0, 3.0, 4.0], 2));
    let ago = |minutes: u64| rfc3339(clock.wall().minus_ms(minutes * 60_000));
    assert_eq!(minima(&store, &format!("?from={}&to={}", ago(150), ago(30))), [2.0, 3.0]);
    assert_eq!(minima(&store, "?from=1970-01-01&step=P3650D"), [1.04]);
    assert_eq!(store.client.get("twins/fridge/series?from=yesterday").problem(400), "bad-parameter");
    store.client.get("twins/fridge/series?step=PT15S").expect(400);
    store.client.put("series/t", json!({"path": "properties.reported.temperature", "step": "PT10S"})).expect(422);
    store.client.put("series/t", json!({"path": "properties.reported.temperature", "keep": "P1D"})).expect(422);
    assert_eq!(minima(&store, ""), [1.04, 2.0, 3.0, 4.0], "after the refused edits");

    store.client.send("DELETE", "twins/fridge", &[], None).expect(204);
    store.client.put("twins/fridge", json!({"site": "store"})).expect(201);
    assert_eq!(minima(&store, "?from=1970-01-01"), [0.0; 0], "the next twin of the id");
    // The deleted twin's blocks are kept for the site report until they expire. Editing the series triggers an expiry
    // pass.
    clock.0.advance(2 * HOUR);
    store.client.put("series/t?discard=readings", definition("PT30M")).expect(200);
    until(|| stored_blocks(&store), |blocks| *blocks == 0);
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn blocks_are_deleted_when_older_than_keep_or_with_their_series() {
    let store = with_readings(&Arc::default()).await;
    store.client.put("series/t?discard=readings", definition("PT30M")).expect(200);
    until(|| stored_blocks(&store), |blocks| *blocks == 1);
    assert_eq!(minima(&store, "?from=1970-01-01"), [3.0, 4.0]);
    store.client.send("DELETE", "series/t?discard=readings", &[], None).expect(204);
    until(|| stored_blocks(&store), |blocks| *blocks == 0);
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn restored_series_keeps_its_points_although_the_backup_is_older_than_keep() {
    let clock = Arc::<FastClock>::default();
    let store = with_readings(&clock).await;
    let folder = tempfile::tempdir().unwrap();
    let from = folder.path().join("all.twinbackup");
    let data_dir = folder.path().join("restored");
    std::fs::write(&from, store.client.send("POST", "backup", &[], None).expect(200).body).unwrap();
    store.world.node.shutdown().await;
    let options = RestoreOptions::new(from, &data_dir);
    tokio::task::spawn_blocking(move || restore(&options, |_, _| {}).unwrap()).await.unwrap();

    // By the time the restored node starts, the backup is older than `keep`.
    clock.0.advance(48 * HOUR);
    let node = start_node(NodeOptions { clock: clock.clone(), ..NodeOptions::local(data_dir) }).await;
    let client = client_of(&node);
    let points = || client.get("twins/fridge/series/t?from=1970-01-01").json()["points"].as_array().map(Vec::len);
    assert_eq!(until(points, Option::is_some), Some(4));
    // The edit triggers an expiry pass, in which only the older block expires. The point recorded before `keep` was set
    // is hidden immediately.
    client.put("series/t?discard=readings", definition("PT30M")).expect(200);
    assert_eq!(until(points, |points| *points < Some(3)), Some(2));
    node.shutdown().await;
}
