//! Runs the example programs, each with its interpreter.

use std::process::Command;

use serde_json::json;
use twin_client::ConvergenceState;
use twin_visible_skip::skipped;

use crate::store::{AgentSite, Process, TIMEOUT};

#[test]
fn the_python_and_javascript_examples_show_a_price_and_blink() {
    for (interpreter, file) in [("python3", "label.py"), ("node", "label.mjs")] {
        if Command::new(interpreter).arg("--version").output().is_err() {
            skipped(&format!("the agent's example {file}: {interpreter} is not installed"));
            continue;
        }
        let store = AgentSite::start(&[]);
        let script = format!("{}/examples/{file}", env!("CARGO_MANIFEST_DIR"));
        let mut example =
            Process::start(Command::new(interpreter).arg(script).env("TWIN_AGENT_SOCKET", store.socket()));
        store.until_reported("label-7", |reported| reported["battery"] == 98);
        store.desire("label-7", json!({"price": 1.49}));
        assert_eq!(example.line(), "label-7 shows 1.49");
        store.until_state("label-7", "/price", ConvergenceState::Applied);
        let answer = store.client().call_method("label-7", "blink", &json!({}), TIMEOUT).unwrap();
        assert_eq!((answer.status, answer.payload), (200, json!("blink done")));
    }
}
