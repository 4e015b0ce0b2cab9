//! Compares JSON values as AWS does: objects member by member, and arrays as a whole.

use twin_core::value::{Members, Value};

/// The members of `to` that are missing or different in `from`, as in a shadow's delta; `None` if there are none.
/// Members that only `from` has are ignored.
pub(crate) fn lacking(from: &Value, to: &Value) -> Option<Value> {
    differing(from, to, false)
}

/// The merge patch that turns `from` into `to`, with `null` for removals; `None` if they are equal.
pub(crate) fn patch(from: &Value, to: &Value) -> Option<Value> {
    differing(from, to, true)
}

fn differing(from: &Value, to: &Value, with_removals: bool) -> Option<Value> {
    let (Value::Object(from), Value::Object(to)) = (from, to) else { return (from != to).then(|| to.clone()) };
    let mut difference = Members::new();
    for (key, value) in to {
        let differs = match from.get(key) {
            Some(known) => differing(known, value, with_removals),
            None => Some(value.clone()),
        };
        difference.extend(differs.map(|differs| (key.clone(), differs)));
    }
    if with_removals {
        difference.extend(from.keys().filter(|key| !to.contains_key(*key)).map(|key| (key.clone(), Value::Null)));
    }
    (!difference.is_empty()).then_some(Value::Object(difference))
}

#[cfg(test)]
mod tests {
    use twin_core::json::parse;
    use twin_core::merge::merge_patch;

    use super::*;

    fn json(text: &str) -> Value {
        parse(text.as_bytes(), "test").unwrap()
    }

    #[test]
    fn delta_has_the_desired_values_that_differ_from_reported() {
        for (reported, desired, delta) in [
            (r#"{"a":1,"own":1}"#, r#"{"a":1}"#, None),
            (r#"{"a":{"b":1,"c":2}}"#, r#"{"a":{"b":1,"c":3}}"#, Some(r#"{"a":{"c":3}}"#)),
            (r#"{"a":[1,2]}"#, r#"{"a":[1,3]}"#, Some(r#"{"a":[1,3]}"#)),
            (r#"{"a":1}"#, r#"{"a":{"b":1}}"#, Some(r#"{"a":{"b":1}}"#)),
            ("{}", r#"{"a":{"b":1}}"#, Some(r#"{"a":{"b":1}}"#)),
            (r#"{"a":1.0}"#, r#"{"a":1}"#, None),
        ] {
            assert_eq!(lacking(&json(reported), &json(desired)), delta.map(json), "{reported} {desired}");
        }
    }

    #[test]
    fn merging_the_patch_yields_the_target_value() {
        let values = ["{}", r#"{"a":1,"b":{"c":2,"d":[1]}}"#, r#"{"b":{"c":3},"e":{}}"#, r#"{"a":{"x":1}}"#];
        for (from, to) in values.iter().flat_map(|from| values.iter().map(move |to| (json(from), json(to)))) {
            let mut merged = from.clone();
            match patch(&from, &to) {
                Some(patch) => merge_patch(&mut merged, patch),
                None => assert_eq!(from, to),
            }
            assert_eq!(merged, to);
        }
    }
}
