//! Rewrites the description into forms that client generators can use. `.ci/generators/run` tests the result.

use serde_json::{Map, Value, json};

use crate::request::body::{JSON, NDJSON};

/// Media types of the bodies that a generated client passes through as bytes.
const BINARY: [&str; 5] = [NDJSON, "application/octet-stream", "application/vnd.twinmesh.backup", "text/csv", "*/*"];

/// Applies the rules below to every object in a part of the description.
pub(super) fn normalise(part: &mut Value) {
    match part {
        Value::Array(items) => items.iter_mut().for_each(normalise),
        Value::Object(object) => {
            if let Some(body) = object.get_mut("requestBody") {
                list_only_json(body);
                mark_required(body);
            }
            describe_bytes(object);
            open_free_form_object(object);
            bound_tuple_by_length(object);
            object.values_mut().for_each(normalise);
        }
        _ => {}
    }
}

/// Removes all media types except JSON from a request body, and mentions the removed types in the body's description.
/// For a body with several media types, openapi-python-client writes code that fails on import or when called.
fn list_only_json(body: &mut Value) {
    let Some(content) = body["content"].as_object_mut().filter(|content| content.contains_key(JSON)) else { return };
    let others: Vec<String> = content.keys().filter(|media_type| *media_type != JSON).cloned().collect();
    content.retain(|media_type, _| media_type == JSON);
    if !others.is_empty() {
        let text = body["description"].as_str().map_or_default(|text| format!("{text}. "));
        body["description"] = format!("{text}Also accepted as `{}`", others.join("` or `")).into();
    }
}

/// Marks a request body as required, which utoipa omits for a referenced schema. An optional body loses the null
/// alternative that utoipa adds, since it may be absent but not null.
fn mark_required(body: &mut Value) {
    if let Some(schema) = body.pointer_mut("/content/application~1json/schema")
        && let Some([present, null]) = schema["oneOf"].as_array().map(Vec::as_slice)
        && null["type"] == "null"
    {
        *schema = present.clone();
    } else {
        body["required"] = true.into();
    }
}

/// Describes [`BINARY`] bodies as bytes. Routes declare NDJSON by the schema of one line, which generators would apply
/// to the whole body, so that schema moves to `contentSchema`.
fn describe_bytes(content: &mut Map<String, Value>) {
    for media_type in BINARY {
        let Some(schema) = content.get_mut(media_type).and_then(|media| media.get_mut("schema")) else { continue };
        let declared = std::mem::replace(schema, json!({"type": "string", "format": "binary"}));
        if media_type == NDJSON {
            schema["contentMediaType"] = NDJSON.into();
            schema["contentSchema"] = json!({"type": "array", "items": declared});
        }
    }
}

/// Sets `additionalProperties` explicitly to its default, `true`, on an object without declared members. Otherwise
/// openapi-typescript would type the object as empty.
fn open_free_form_object(schema: &mut Map<String, Value>) {
    let is_object = schema.get("type").is_some_and(|kind| kind == "object" || kind[0] == "object");
    if is_object && !schema.contains_key("properties") {
        schema.entry("additionalProperties").or_insert(true.into());
    }
}

/// Replaces a tuple's `"items": false`, which openapi-python-client cannot parse, with the tuple's length.
fn bound_tuple_by_length(schema: &mut Map<String, Value>) {
    if let Some(length) = schema.get("prefixItems").and_then(Value::as_array).map(Vec::len) {
        schema.remove("items");
        schema.extend(["minItems", "maxItems"].map(|bound| (bound.to_owned(), length.into())));
    }
}
