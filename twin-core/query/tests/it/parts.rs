//! Merged results of several cells must equal the result of one cell with all twins.

use proptest::prelude::*;
use twin_core::value::Members;
use twin_query::{GroupAggregator, OptionalValue, PartialGroup, QueryResultError, ResultShape, TopRows};

use crate::fleet::{Twin, answer, json, query};

/// Runs the query in each of `cells`, and merges the results. Partial groups are encoded and decoded, as they are when
/// sent between nodes.
fn together(cells: &[Vec<&Twin>], text: &str) -> Result<Vec<Members>, QueryResultError> {
    let query = query(text);
    if query.wants() == ResultShape::Groups {
        let mut all = GroupAggregator::new(&query);
        for cell in cells {
            let mut groups = GroupAggregator::new(&query);
            for twin in cell.iter().filter(|twin| query.holds(**twin).unwrap()) {
                groups.add(*twin).unwrap()?;
            }
            let sent = rmp_serde::to_vec(&groups.into_parts()).unwrap();
            for part in rmp_serde::from_slice::<Vec<PartialGroup>>(&sent).unwrap() {
                all.add_part(part)?;
            }
        }
        return all.finish();
    }
    let mut rows: Vec<(String, Vec<OptionalValue>, Members)> = Vec::new();
    for cell in cells {
        let mut ranking = TopRows::new(&query);
        for twin in cell.iter().filter(|twin| query.holds(**twin).unwrap()) {
            let id = twin.0.as_object().unwrap()["id"].as_str().unwrap().to_owned();
            let row = || Ok::<_, !>(((id, query.fields_of(*twin)?.unwrap()), 100));
            ranking.add(&query, *twin, row).unwrap()?;
        }
        rows.extend(ranking.finish_ranked().into_iter().map(|(values, (id, row))| (id, values, row)));
    }
    rows.sort_by(|a, b| a.0.cmp(&b.0));
    let mut all = TopRows::new(&query);
    for (_, values, row) in rows {
        all.add_ranked(values, row, 100)?;
    }
    Ok(all.finish())
}

const QUERIES: [&str; 9] = [
    "SELECT COUNT() AS n, SUM(tags.v) AS sum, AVG(tags.v) AS avg, MIN(tags.v) AS min, MAX(tags.v) AS max FROM devices",
    "SELECT site, AVG(tags.v) AS avg, COUNT() AS n FROM devices GROUP BY site",
    "SELECT tags.v, COUNT() AS n FROM devices GROUP BY tags.v ORDER BY n DESC",
    "SELECT TOP 2 tags.v, MAX(deviceId) AS last FROM devices GROUP BY tags.v ORDER BY last DESC",
    "SELECT COUNT() AS n FROM devices WHERE tags.v > 100",
    "SELECT SUM(tags.v) AS sum FROM devices WHERE tags.v > 100 GROUP BY site",
    "SELECT TOP 3 deviceId, tags.v FROM devices ORDER BY tags.v",
    "SELECT TOP 5 deviceId FROM devices ORDER BY tags.v DESC, site",
    "SELECT TOP 100 deviceId FROM devices WHERE tags.v = 1 ORDER BY site DESC",
];

proptest! {
    #[test]
    fn merged_results_of_cells_equal_the_result_of_a_single_cell(
        twins in prop::collection::vec((0..3_usize, 0..4_u8, 0..8_usize), 0..40),
    ) {
        // The numbers are multiples of 0.25, so their sums are exact in any order.
        let values = ["1", "0.5", "2.25", "-3", "\"low\"", "true", "[1, 2]", "7"];
        let twins: Vec<(usize, Twin)> = twins.iter().enumerate().map(|(at, (cell, site, value))| {
            let (site, value) = (format!("{cell}-{site}"), values[*value]);
            (*cell, Twin(json(&format!(r#"{{"id": "{at:03}", "site": "{site}", "tags": {{"v": {value}}}}}"#))))
        }).collect();
        let cells: Vec<Vec<&Twin>> =
            (0..3).map(|cell| twins.iter().filter(|(of, _)| *of == cell).map(|(_, twin)| twin).collect()).collect();
        let together: Vec<_> = QUERIES.iter().map(|text| together(&cells, text)).collect();
        let all: Vec<Twin> = twins.into_iter().map(|(_, twin)| twin).collect();
        for (text, together) in QUERIES.iter().zip(together) {
            prop_assert_eq!(together, answer(&all, text), "{}", text);
        }
    }
}

#[test]
fn merging_enforces_the_group_limit_and_refuses_parts_of_another_query() {
    let by_id = query("SELECT deviceId, COUNT() AS n FROM devices GROUP BY deviceId");
    let count = |range: std::ops::Range<usize>| {
        let mut groups = GroupAggregator::new(&by_id);
        for at in range {
            groups.add(&Twin(json(&format!(r#"{{"id": "{at}"}}"#)))).unwrap().unwrap();
        }
        groups.into_parts()
    };
    let mut all = GroupAggregator::new(&by_id);
    let parts = count(0..6000).into_iter().chain(count(6000..12_000));
    assert_eq!(parts.map(|part| all.add_part(part)).find(Result::is_err), Some(Err(QueryResultError::Groups)));
    let other = query("SELECT deviceId, COUNT() AS n, MAX(site) FROM devices GROUP BY deviceId");
    assert_eq!(
        count(0..1).into_iter().map(|part| GroupAggregator::new(&other).add_part(part)).next(),
        Some(Err(QueryResultError::Part))
    );
}
