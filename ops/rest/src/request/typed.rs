//! Decodes a request's body into its type from `twin-api`. An error has the JSON pointer of the invalid member, and
//! says in the API's terms what the member must be.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::web::Payload;
use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use twin_core::json::to_compact;
use twin_core::path::Path;
use twin_core::value::{Number, Value};

use super::body::{AcceptedContentType, read_json};
use super::problem::HttpProblem;

/// Reads a JSON body, and decodes it.
pub(crate) async fn read_body<T: DeserializeOwned>(request: &HttpRequest, payload: Payload) -> Result<T, HttpProblem> {
    decode(&read_json(request, payload, AcceptedContentType::Json).await?.value)
}

/// Decodes a body. Unknown members are refused, even if the type ignores them in a response.
pub(crate) fn decode<T: DeserializeOwned>(body: &Value) -> Result<T, HttpProblem> {
    T::deserialize(Member(body)).map_err(Mismatch::into_problem)
}

/// Decodes the value of a body's member `name`.
pub(crate) fn decode_member<T: DeserializeOwned>(name: &str, value: &Value) -> Result<T, HttpProblem> {
    T::deserialize(Member(value)).map_err(|mismatch| mismatch.within(name).into_problem())
}

/// Parses the id or name at `pointer`.
pub(crate) fn id_at<T: FromStr<Err: Display>>(pointer: &str, text: &str) -> Result<T, HttpProblem> {
    text.parse().map_err(|error: T::Err| HttpProblem::bad_request("bad-id", error.to_string()).at(pointer))
}

/// Checks that the member `name`, if present, is within `range`.
pub(crate) fn in_range(name: &str, given: Option<u64>, range: RangeInclusive<u64>) -> Result<Option<u64>, HttpProblem> {
    let Some(outside) = given.filter(|given| !range.contains(given)) else { return Ok(given) };
    Err(out_of_range(name, outside, range))
}

/// Converts the member `name`, a number of seconds, which must be within `range`.
pub(crate) fn seconds(
    name: &str,
    given: Option<f64>,
    range: RangeInclusive<Duration>,
) -> Result<Option<Duration>, HttpProblem> {
    let convert = |given: f64| {
        let time = Duration::try_from_secs_f64(given).ok().filter(|time| range.contains(time));
        time.ok_or_else(|| out_of_range(name, given, range.start().as_secs()..=range.end().as_secs()))
    };
    given.map(convert).transpose()
}

/// Like [`seconds`], for a body that is parsed by hand.
pub(crate) fn member_seconds(
    name: &str,
    given: Option<Value>,
    range: RangeInclusive<Duration>,
) -> Result<Option<Duration>, HttpProblem> {
    seconds(name, decode_member(name, &given.unwrap_or_default())?, range)
}

fn out_of_range(name: &str, given: impl Display, range: RangeInclusive<u64>) -> HttpProblem {
    let detail = format!("{name} must be from {} to {}, not {:.40}", range.start(), range.end(), given.to_string());
    HttpProblem::rule("out-of-range", format!("/{name}"), detail).with_limit(*range.end())
}

/// A member that does not fit its type.
#[derive(Debug, thiserror::Error)]
#[error("{complaint}")]
struct Mismatch {
    rule: &'static str,
    /// The keys that lead from the body to the member.
    keys: Vec<String>,
    /// Completes a sentence that begins with the member's name.
    complaint: String,
}

impl Mismatch {
    fn new(rule: &'static str, complaint: impl Into<String>) -> Self {
        Self { rule, keys: Vec::new(), complaint: complaint.into() }
    }

    fn within(mut self, key: impl Display) -> Self {
        self.keys.insert(0, key.to_string());
        self
    }

    fn into_problem(self) -> HttpProblem {
        let name = if self.keys.is_empty() { "the body".to_owned() } else { self.keys.join(".") };
        HttpProblem::rule(self.rule, Path::from_keys(self.keys).to_string(), format!("{name:.200} {}", self.complaint))
    }
}

impl de::Error for Mismatch {
    fn custom<T: Display>(cause: T) -> Self {
        Self::new("invalid", format!("is invalid: {cause}"))
    }

    fn missing_field(name: &'static str) -> Self {
        Self::new("missing-member", "is required").within(name)
    }
}

/// Deserializes one value of a body. Each method checks the value's type itself, so that serde's wording never shows.
#[derive(Clone, Copy)]
struct Member<'a>(&'a Value);

impl<'de> Member<'de> {
    fn expect<V: Visitor<'de>>(
        self,
        fits: bool,
        rule: &'static str,
        what: &str,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        if fits { self.deserialize_any(visitor) } else { Err(self.mismatch(rule, what)) }
    }

    fn mismatch(self, rule: &'static str, what: &str) -> Mismatch {
        // An object or a long string may hold a secret.
        let found = match self.0 {
            Value::Array(_) => "an array".to_owned(),
            Value::Object(_) => "an object".to_owned(),
            Value::String(text) if text.len() > 16 => "a string".to_owned(),
            scalar => to_compact(scalar),
        };
        Mismatch::new(rule, format!("must be {what}, not {found}"))
    }

    fn whole_number<V: Visitor<'de>>(self, most: i64, visitor: V) -> Result<V::Value, Mismatch> {
        match self.0 {
            Value::Number(Number::Integer(..0)) => Err(Mismatch::new("out-of-range", "must not be negative")),
            Value::Number(Number::Integer(number)) if *number > most => {
                Err(Mismatch::new("out-of-range", "is too large"))
            }
            value => {
                self.expect(matches!(value, Value::Number(Number::Integer(_))), "not-a-number", "an integer", visitor)
            }
        }
    }
}

impl<'de> Deserializer<'de> for Member<'de> {
    type Error = Mismatch;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.0 {
            Value::Null => visitor.visit_unit(),
            Value::Bool(flag) => visitor.visit_bool(*flag),
            Value::Number(Number::Integer(number)) => visitor.visit_i64(*number),
            Value::Number(Number::Float(number)) => visitor.visit_f64(*number),
            Value::String(text) => visitor.visit_str(text),
            Value::Array(items) => visitor.visit_seq(Items(items.iter().enumerate())),
            Value::Object(members) => visitor.visit_map(Members(members.iter().peekable())),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        if *self.0 == Value::Null { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.expect(matches!(self.0, Value::Bool(_)), "not-a-boolean", "true or false", visitor)
    }

    fn deserialize_u32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.whole_number(u32::MAX.into(), visitor)
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.whole_number(i64::MAX, visitor)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.expect(matches!(self.0, Value::Number(_)), "not-a-number", "a number", visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.expect(matches!(self.0, Value::String(_)), "not-a-string", "a string", visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.expect(matches!(self.0, Value::Array(_)), "not-an-array", "an array", visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, known: &[&str], visitor: V) -> Result<V::Value, Mismatch> {
        let members = self.0.as_object().ok_or_else(|| self.mismatch("not-an-object", "a JSON object"))?;
        if let Some(unknown) = members.keys().find(|key| !known.contains(&&***key)) {
            let complaint = format!("is an unknown member; allowed members: {}", known.join(", "));
            return Err(Mismatch::new("unknown-member", complaint).within(unknown));
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, words: &[&str], visitor: V) -> Result<V::Value, Mismatch> {
        let Some(word) = self.0.as_str().filter(|word| words.contains(word)) else {
            return Err(self.mismatch("unknown-value", &format!("\"{}\"", words.join("\" or \""))));
        };
        visitor.visit_enum(StrDeserializer::new(word))
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 u8 u16 f32 char str bytes byte_buf unit unit_struct newtype_struct tuple tuple_struct map
        identifier ignored_any
    }
}

struct Items<'a>(std::iter::Enumerate<std::slice::Iter<'a, Value>>);

impl<'de> SeqAccess<'de> for Items<'de> {
    type Error = Mismatch;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Mismatch> {
        let decode = |(at, item)| seed.deserialize(Member(item)).map_err(|mismatch| mismatch.within(at));
        self.0.next().map(decode).transpose()
    }
}

struct Members<'a>(std::iter::Peekable<std::collections::btree_map::Iter<'a, Box<str>, Value>>);

impl<'de> MapAccess<'de> for Members<'de> {
    type Error = Mismatch;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Mismatch> {
        self.0.peek().map(|(key, _)| seed.deserialize(StrDeserializer::new(key))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Mismatch> {
        let (key, value) = self.0.next().expect("serde asks for a value only after its key");
        seed.deserialize(Member(value)).map_err(|mismatch| mismatch.within(key))
    }
}

#[cfg(test)]
mod tests {
    use twin_api::changes::ChangeInput;
    use twin_api::sites::{GatewayPatch, SitePut};
    use twin_api::{Patch, fleet};

    use super::*;

    fn decoded<T: DeserializeOwned>(body: &str) -> Result<T, HttpProblem> {
        decode(&twin_core::json::parse(body.as_bytes(), "the body").unwrap())
    }

    /// Returns the error's pointer and detail.
    fn refusal<T: DeserializeOwned + std::fmt::Debug>(body: &str) -> String {
        let problem = decoded::<T>(body).unwrap_err();
        assert_eq!((problem.status().as_u16(), problem.code()), (422, "document-rule"));
        format!("{}: {}", problem.pointer().unwrap(), problem.detail())
    }

    #[test]
    fn an_error_points_to_the_member_and_says_what_it_must_be() {
        let (site, change, invitation) =
            (refusal::<SitePut>, refusal::<ChangeInput>, refusal::<fleet::BoxInvitationPost>);
        for (found, expected) in [
            (site("[]"), ": the body must be a JSON object, not an array"),
            (site(r#"{"title": 5}"#), "/title: title must be a string, not 5"),
            (site(r#"{"place": {"auto": "yes"}}"#), r#"/place/auto: place.auto must be true or false, not "yes""#),
            (site(r#"{"uplink": {"mode": "two"}}"#), r#"/uplink/mode: uplink.mode must be "each" or "one", not "two""#),
            (
                site(r#"{"uplink": {"a/b": 1}}"#),
                "/uplink/a~1b: uplink.a/b is an unknown member; allowed members: mode, proxy",
            ),
            (change("{}"), "/id: id is required"),
            (
                change(r#"{"waves": [{}, {"percent": "5"}]}"#),
                r#"/waves/1/percent: waves.1.percent must be a number, not "5""#,
            ),
            (change(r#"{"waves": "whsec_0123456789abcdef"}"#), "/waves: waves must be an array, not a string"),
            (invitation(r#"{"count": 1.5}"#), "/count: count must be an integer, not 1.5"),
            (invitation(r#"{"count": -1}"#), "/count: count must not be negative"),
            (invitation(r#"{"count": 4294967296}"#), "/count: count is too large"),
            (refusal::<GatewayPatch>("{}"), "/title: title is required"),
        ] {
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn null_differs_from_absence_only_in_a_patch() {
        let site: SitePut = decoded(r#"{"title": null, "enrolment": null}"#).unwrap();
        assert_eq!((&site.title, &site.tags, site.enrolment), (&Patch::Set(None), &Patch::Keep, None));
        assert_eq!(serde_json::to_string(&site).unwrap(), r#"{"title":null}"#);
    }

    #[test]
    fn seconds_may_have_a_fraction_and_must_be_in_their_range() {
        let timeout = |given| seconds("timeout", given, Duration::from_secs(1)..=Duration::from_secs(300));
        assert_eq!(timeout(None).unwrap(), None);
        assert_eq!(timeout(Some(1.0)).unwrap(), Some(Duration::from_secs(1)));
        assert_eq!(timeout(Some(2.5)).unwrap(), Some(Duration::from_millis(2500)));
        for bad in [0.0, 301.0, -1.0, 0.5, 1e300] {
            assert_eq!(timeout(Some(bad)).unwrap_err().pointer(), Some("/timeout"), "{bad}");
        }
        assert_eq!(timeout(Some(0.5)).unwrap_err().detail(), "timeout must be from 1 to 300, not 0.5");
    }
}
