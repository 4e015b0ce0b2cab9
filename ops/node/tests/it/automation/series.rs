//! Series with `keep`: ranges, edits, deleted twins and expiry.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use twin_core::clock::Clock;
use twin_core::numbers::WallTime;
use twin_core::time_text::rfc3339;
use twin_storage::families::RowType;

use super::report;
use crate::gateway::Store;
use crate::looks::until;
use crate::world::{AheadClock, World};

/// With steps of ten seconds, a block has 48 minutes.
const HOUR: Duration = Duration::from_secs(3600);

/// A clock whose wall time advances with its monotonic time.
#[derive(Default)]
struct FastClock(AheadClock);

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

fn minima(store: &Store, range: &str) -> Vec<f64> {
    let series = store.client.get(&format!("twins/fridge/series/t{range}")).expect(200).json();
    series["points"].as_array().unwrap().iter().map(|point| point[1].as_f64().unwrap()).collect()
}

fn stored_blocks(store: &Store) -> usize {
    let cell = store.world.node.cluster().feature_context();
    let blocks = RowType::SERIES_BLOCK;
    cell.reader().scan(blocks.family, blocks.prefix, None, usize::MAX).unwrap().rows.len()
}

/// A store whose fridge has reported 1.04, 2.04, 3.04 and 4.04 an hour apart. The first step was completed before the series got `keep`.
async fn with_readings(clock: &Arc<FastClock>) -> Store {
    let store = Store::open_in(World::start_by(clock.clone()).await);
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

    store.client.send("DELETE", "twins/fridge", &[], None).expect(204);
    store.client.put("twins/fridge", json!({"site": "store"})).expect(201);
    assert_eq!(minima(&store, "?from=1970-01-01"), [0.0; 0], "the next twin of the id");
    // An edit begins a round of expiry.
    store.client.put("series/t", definition("P2D")).expect(200);
    until(|| stored_blocks(&store), |blocks| *blocks == 0);
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn blocks_go_when_they_are_older_than_keep_and_with_their_series() {
    let store = with_readings(&Arc::default()).await;
    store.client.put("series/t", definition("PT30M")).expect(200);
    until(|| stored_blocks(&store), |blocks| *blocks == 1);
    assert_eq!(minima(&store, "?from=1970-01-01"), [3.0, 4.0]);
    store.client.send("DELETE", "series/t", &[], None).expect(204);
    until(|| stored_blocks(&store), |blocks| *blocks == 0);
    store.world.node.shutdown().await;
}
