//! Tests that queries on Azure's port have the same size limits as those of the REST API.

use serde_json::json;

use super::hub::node;
use super::hub_by_hand::Office;

#[test]
fn oversized_query_result_is_refused_and_a_large_one_arrives_whole() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path());
    let office = Office::of_site(&node, "default");
    for n in 0..10 {
        assert_eq!(
            office.ask(&format!("PUT /devices/t{n}"), "", &json!({"deviceId": format!("t{n}")}).to_string()).0,
            200
        );
        let patch = json!({"tags": {"note": format!("{n}{}", "x".repeat(8000))}});
        assert_eq!(office.ask(&format!("PATCH /twins/t{n}"), "", &patch.to_string()).0, 200);
    }
    let query = |text: &str| office.ask("POST /devices/query", "", &json!({"query": text}).to_string());
    let aliases: Vec<String> = (0..400).map(|n| format!("tags.note AS a{n}")).collect();
    let (status, refused) = query(&format!("SELECT {} FROM devices GROUP BY tags.note", aliases.join(",")));
    assert_eq!(status, 400, "Azure has no 422");
    assert!(refused.to_string().contains("16777216"), "{refused}");
    let (status, twins) = query("SELECT * FROM devices");
    assert_eq!((status, twins.as_array().map(Vec::len)), (200, Some(10)));
}
