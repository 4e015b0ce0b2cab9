//! Queries over the rows of real cells. The language is tested in `twin-query`, and the routes in `twin-node`.

use std::sync::Arc;

use twin_cluster_harness::changes::json;
use twin_cluster_harness::world::World;
use twin_core::command::{Precondition, TwinCommand};
use twin_core::ids::TwinId;
use twin_core::json::to_compact;
use twin_core::value::Value;
use twin_query::ParsedQuery;
use twin_query_engine::{ExportQuery, MergedAnswer, MergedRow, QueryEngine, QueryError, QueryRequest, QueryRow};

/// Starts a cell with a twin `tN` for each number N. The twin's tag `n` is set to N.
async fn cell_with(numbers: &[u8]) -> World {
    let world = World::new().await;
    for n in numbers {
        let (tags, precondition) = (Some(json(&format!(r#"{{"n": {n}}}"#))), Precondition::None);
        let put = TwinCommand::PutBriefly { site: None, tags, desired: None, precondition, credentials: None };
        world.call(&format!("t{n}"), &put).await.unwrap();
    }
    world
}

fn engine(world: &World) -> QueryEngine {
    QueryEngine::new(world.cluster.feature_context())
}

/// A request for pages of two rows.
fn request(query: &str) -> QueryRequest {
    let query = Arc::new(ParsedQuery::parse(query).unwrap());
    QueryRequest { query, site: None, after: None, is_azure_form: false, limit: 2 }
}

/// Returns the value of a single-column row, as JSON.
fn value(row: &QueryRow) -> String {
    let QueryRow::Fields(fields) = row else { panic!("{row:?}") };
    fields.values().map(to_compact).collect()
}

/// Runs a query over `cells`, and returns the values from all pages of the merged answer.
async fn merged(cells: &[World], query: &str) -> Vec<Value> {
    let (mut request, mut values) = (request(query), Vec::new());
    loop {
        let mut answer = MergedAnswer::new(&request);
        for cell in cells {
            let part = engine(cell).query_part(request.clone(), false).await.unwrap();
            answer.add(&part.encode(&request, |row| Ok::<_, QueryError>(value(row))).unwrap()).unwrap();
        }
        let (rows, next) = answer.finish().unwrap();
        for row in rows {
            match row {
                MergedRow::Json(text) => values.push(json(&text)),
                MergedRow::Fields(fields) => values.extend(fields.into_values()),
            }
        }
        request.after = next;
        if request.after.is_none() {
            return values;
        }
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn queries_and_exports_read_stored_twins_without_activating_them() {
    let world = cell_with(&[1, 2, 3, 4]).await.restart().await;
    let request = request("SELECT tags.n FROM devices WHERE tags.n != 2");
    let first = engine(&world).query(request.clone()).await.unwrap();
    let second = engine(&world).query(QueryRequest { after: first.next, ..request }).await.unwrap();
    assert_eq!(first.rows.iter().chain(&second.rows).map(value).collect::<Vec<_>>(), ["1", "3", "4"]);
    assert_eq!(second.next, None);

    let export = engine(&world).export(ExportQuery { limit: 10, ..ExportQuery::default() }).await.unwrap();
    assert_eq!(export.twins.iter().map(|(id, _)| id.as_str()).collect::<Vec<_>>(), ["t1", "t2", "t3", "t4"]);
    assert_eq!(world.cluster.stats().activations, 0);
    world.cluster.node().shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn the_parts_of_two_cells_merge_into_one_answer() {
    let cells = [cell_with(&[1, 2, 3, 6]).await, cell_with(&[4, 5]).await];
    let cases: [(&str, &[i64]); 4] = [
        ("SELECT tags.n FROM devices", &[1, 2, 3, 4, 5, 6]),
        ("SELECT TOP 3 tags.n FROM devices", &[1, 2, 3]),
        ("SELECT TOP 3 tags.n FROM devices ORDER BY tags.n DESC", &[6, 5, 4]),
        ("SELECT COUNT() FROM devices WHERE tags.n > 2", &[4]),
    ];
    for (query, expected) in cases {
        let expected: Vec<Value> = expected.iter().copied().map(Value::from).collect();
        assert_eq!(merged(&cells, query).await, expected, "{query}");
    }
    for cell in cells {
        cell.cluster.node().shutdown().await;
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn columns_give_the_answers_of_full_scans_while_twins_change() {
    let world = World::new().await;
    let put = |id: String, n: u64| {
        let tags = Some(json(&format!(r#"{{"n": {n}}}"#)));
        let precondition = Precondition::None;
        let put = TwinCommand::PutBriefly { site: None, tags, desired: None, precondition, credentials: None };
        let cluster = world.cluster.clone();
        tokio::spawn(async move { cluster.call(&TwinId::new(&id).unwrap(), put, 10).await.unwrap() })
    };
    let puts: Vec<_> = (0..1400).map(|n| put(format!("t{n:04}"), n)).collect();
    for put in puts {
        put.await.unwrap();
    }
    let world = [world.restart().await];
    let memory = world[0].cluster.feature_context().grain_memory().clone();
    // The last pages come from the thread that reads ahead.
    assert_eq!(merged(&world, "SELECT SUM(tags.n) FROM devices").await, [Value::from(1399 * 700)]);
    let late = merged(&world, "SELECT TOP 2 tags.n FROM devices WHERE tags.n > 1100 OR tags.none = 1").await;
    assert_eq!(late, [1101, 1102].map(Value::from));
    for round in 0..4_u64 {
        for condition in ["tags.n >= 1390", "tags.n IN [3, 1391.0]", "tags.n > 5 AND 9 > tags.n", "tags.n > 100"] {
            // A condition inside an `OR` cannot use columns, which forces a full scan.
            let [narrowed, scanned] = ["", " OR tags.none = 1"]
                .map(|tail| format!("SELECT TOP 30 deviceId FROM devices WHERE ({condition}){tail}"));
            let expected = merged(&world, &scanned).await;
            assert_eq!(merged(&world, &narrowed).await, expected, "round {round}: {condition}");
        }
        assert!(memory.bytes() > 1400 * 56, "columns count as memory");
        // One twin enters the results, one leaves them, one is new and one is deleted.
        for (id, n) in [(round * 61, 1391), (1399 - round, 50), (2000 + round, 7)] {
            let tags = Some(json(&format!(r#"{{"n": {n}}}"#)));
            let precondition = Precondition::None;
            let put = TwinCommand::PutBriefly { site: None, tags, desired: None, precondition, credentials: None };
            world[0].call(&format!("t{id:04}"), &put).await.unwrap();
        }
        let delete = TwinCommand::Delete { precondition: Precondition::None };
        world[0].call(&format!("t{:04}", round + 1), &delete).await.unwrap();
    }
    world[0].cluster.node().shutdown().await;
}
