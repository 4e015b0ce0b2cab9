//! Edits of definitions that would overwrite or lose something by mistake.

use serde_json::{Value, json};

use super::warm_rule;
use crate::temp_node::TempNode;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_definition_is_written_only_if_its_condition_holds() {
    let world = TempNode::start().await;
    let client = world.client();
    let series = json!({"path": "properties.reported.temperature"});

    for (path, body) in [("rules/warm", warm_rule()), ("series/temperature", series)] {
        let send = |method, header: (&str, &str), body: &Value| client.json(method, path, &[header], body.clone());
        let delete = |etag: &str| client.send("DELETE", path, &[("If-Match", etag)], None);
        let mut edited = body.clone();
        edited["where"] = "tags.kind = 'oven'".into();

        send("PUT", ("If-Match", "*"), &body).expect(412);
        let revision = send("PUT", ("If-None-Match", "*"), &body).expect(201).json()["revision"].take();
        let etag = client.get(path).header("etag").unwrap().to_owned();
        assert_eq!(etag, format!("\"{revision}\""));
        send("PUT", ("If-None-Match", "*"), &edited).expect(412);
        send("PUT", ("If-Match", &etag), &edited).expect(200);

        send("PUT", ("If-Match", &etag), &body).expect(412);
        delete(etag.as_str()).expect(412);
        assert_eq!(client.get(path).json()["where"], edited["where"]);
        delete("*").expect(204);
    }
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_write_that_cannot_honour_a_condition_refuses_it() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("twins/fridge", json!({})).expect(201);

    let mute = json!({"for": "1h", "reason": "cleaning"});
    for header in [("If-Match", "\"old\""), ("If-None-Match", "*")] {
        assert_eq!(client.json("PUT", "twins/fridge/mute", &[header], mute.clone()).problem(400), "bad-condition");
        assert_eq!(client.send("DELETE", "tokens/admin", &[header], None).problem(400), "bad-condition");
    }
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_series_refuses_a_keep_that_may_mean_months() {
    let world = TempNode::start().await;
    let put = |keep| world.client().put("series/temperature", json!({"path": "properties.reported.t", "keep": keep}));
    assert!(put("6m").expect(422).text().contains("186d"));
    put("PT6M").expect(201);
    world.node.shutdown().await;
}
