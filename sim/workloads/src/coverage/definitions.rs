//! The chillers' definitions, and the mistaken edits that the workload injects into each definition. Excludes edits
//! that the manual documents as the user's responsibility.

use serde_json::{Value, json};

use crate::testbed::pick;

/// One definition of the chillers.
#[derive(Clone, Debug)]
pub(super) struct Definition {
    pub(super) path: &'static str,
    pub(super) body: Value,
    /// The possible careless edits. Each is an object with the members to replace, or `null` to delete the definition.
    mistakes: Vec<Value>,
}

impl Definition {
    /// Returns the body with the members of `mistake` replacing its own, or `null` if `mistake` is a deletion.
    pub(super) fn with(&self, mistake: &Value) -> Value {
        let (Some(members), Some(mut body)) = (mistake.as_object(), self.body.as_object().cloned()) else {
            return Value::Null;
        };
        body.extend(members.clone());
        body.into()
    }

    pub(super) fn mistake(&self) -> Value {
        pick(&self.mistakes)
    }
}

/// Returns all definitions. Chillers named `chiller-w…` have a watch. Chillers named `chiller-r…` have a maximum and a
/// hand-written rule.
pub(super) fn all() -> Vec<Definition> {
    let tags = json!({"kind": "chiller", "limit": 8});
    let ruled = json!({"unit": "°C", "min": 2, "max": 8, "maxTag": "limit", "limitRange": [2, 8]});
    let watch = |max_tag: &str| {
        let mut celsius = ruled.clone();
        celsius["maxTag"] = max_tag.into();
        celsius["watch"] = json!({"for": "1s", "critical": 4});
        json!({ "celsius": celsius })
    };
    let messages = |pointer: &str| {
        let reported = json!({"celsius": pointer, "battery": "/battery", "defrost": "/defrost"});
        json!({"twin": "{/id}", "time": "/at", "reported": reported})
    };
    let when = |rest: &str| json!({"when": format!("properties.reported.celsius {rest}")});
    let of_watch = ["high", "low", "very-high", "very-low"].map(|level| format!("chiller-watched.celsius.{level}"));

    let definition = |path, body, mistakes| Definition { path, body, mistakes };
    vec![
        // The simulation does not shorten a series' step.
        definition(
            "series/celsius",
            json!({"where": "STARTSWITH(deviceId, 'chiller-')", "path": "properties.reported.celsius", "step": "10s", "keep": "1h"}),
            vec![json!({"decimals": 1})],
        ),
        definition(
            "templates/chiller-watched",
            json!({"id": "chiller-w*", "tags": tags, "properties": watch("limit")}),
            vec![json!({"properties": watch("limt")})],
        ),
        definition(
            "templates/chiller-ruled",
            json!({"id": "chiller-r*", "tags": tags, "properties": {"celsius": ruled}}),
            vec![json!({"tags": {"kind": "chiler"}})],
        ),
        definition(
            "templates/chiller-posted",
            json!({"id": "chiller-*-posted", "messages": messages("/celsius")}),
            vec![json!({"messages": null}), json!({"messages": messages("/celcius")})],
        ),
        definition(
            "rules/thaw",
            json!({
                "where": "STARTSWITH(deviceId, 'chiller-r') AND tags.kind = 'chiller'", "for": "1s",
                "when": "properties.reported.celsius > tags.limit", "until": "properties.reported.celsius < 6",
                "alarm": {"severity": "critical"},
            }),
            vec![
                json!({"until": "properties.reported.celsius > 6"}),
                json!({"where": "tags.kind = 'chiler'"}),
                when("> tags.max"),
                when("> 80"),
                when("< 0"),
                when("> tags.limit AND properties.reported.defrost = false"),
                when("> tags.limit AND properties.reported.celsius < 8.5"),
                Value::Null,
            ],
        ),
        definition(
            "policies/thaw",
            json!({
                "alarms": of_watch.into_iter().chain(["thaw", "chiller-own.celsius.high"].map(str::to_owned)).collect::<Vec<_>>(),
                "steps": [{"to": {"role": "manager"}}], "fallback": {"address": "office@chain.example"},
            }),
            vec![json!({"alarms": ["thwa"]})],
        ),
    ]
}
