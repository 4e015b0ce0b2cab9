//! Checks that `twin-agent try` validates maps as the node does.

use std::process::Command;

use serde_json::{Value, json};
use twin_client::{ApiPath, Method, Request};

use crate::store::{AGENT, AgentSite, BOX};

#[test]
fn try_refuses_the_maps_that_the_node_refuses_and_names_the_same_rule() {
    let store = AgentSite::start(&[]);
    let map = json!({"topic": "doors/{name}", "twin": "{name}", "reported": {"open": "/contact", "other": "/b"}});
    let good = json!({"desired": {"mqtt": {"doors": map}}}).to_string();
    let many = |count: usize, text: &str| {
        let members: Vec<String> = (0..count).map(|number| format!(r#""p{number}":"/{text}""#)).collect();
        good.replace(r#""other":"/b""#, &members.join(","))
    };
    let tried = |text: &[u8]| {
        let file = store.dir.path().join("maps.json");
        std::fs::write(&file, text).unwrap();
        String::from_utf8(Command::new(AGENT).arg("try").arg(file).output().unwrap().stderr).unwrap()
    };
    for text in [
        good.replace("other", "open"),
        good.replace(r#""doors":"#, r#""front doors":"#),
        good.replace("other", "a.b"),
        good.replace(r#""reported""#, r#""values":{"ON":9007199254740993},"reported""#),
        good.replacen('{', r#"{"comment":"x","#, 1),
        good.replacen('{', r#"{"tags":{"a b":1},"#, 1),
        many(1, &"x".repeat(9000)),
        many(5, &"x".repeat(8000)),
        many(1100, "x"),
    ] {
        let request = Request::new(Method::PATCH, ApiPath::new("twins").segment(BOX).unwrap());
        let problem: Value = store.client().exchange(&request.json(&text)).unwrap().json().unwrap();
        let code = problem["rule"].as_str().or(problem["code"].as_str()).unwrap();
        let said = tried(text.as_bytes());
        assert!(said.contains(&format!("[{code}]")), "{problem}\n{said}");
    }
    let bare = json!({"mqtt": {"doors": map, "removed": null}}).to_string();
    let utf_16 = format!("\u{feff}{good}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for text in [good.into_bytes(), bare.into_bytes(), utf_16] {
        assert!(tried(&text).contains("--broker is required"), "{text:x?}");
    }
}
