//! The settings of a map that define how a message's values become reported properties.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::time_text::rfc3339;

use crate::expect::Expectation;
use crate::freshness::plausible;
use crate::limits::EACH_MAX;
use crate::patch::{Object, is_same};
use crate::payload::{parse_number, parse_time};
use crate::storable;
use crate::validity::{Gap, GapKind, Validity};

/// The prefix of the error for a message that the map does not apply to.
pub const NO_FIELDS: &str = "the payload has none of the mapped fields";

/// The error message for a payload that has a reading outside the `each` list. The map does not read such a reading.
pub const NOT_READ: &str = "the reading beside the list of `each` is not read: name the list in `history` to read both";

/// The placeholder in `reported` for a property name that is taken from a level of the MQTT topic.
const PROPERTY: &str = "{property}";

#[derive(Default, Deserialize)]
#[serde(default)]
struct MapBody {
    reported: BTreeMap<String, String>,
    except: Vec<String>,
    values: BTreeMap<String, Value>,
    invalid: Option<Value>,
    valid: Option<Value>,
    time: Option<String>,
    zone: Option<String>,
    each: Option<String>,
    history: Option<HistoryBody>,
    expect: Option<Value>,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "history takes a JSON pointer, false, or `each`, `time` and `reported`"
)]
enum HistoryBody {
    Off(bool),
    List(String),
    Own { each: String, time: Option<String>, reported: Option<BTreeMap<String, String>> },
}

/// Extracts property values from a device's messages.
#[derive(Clone, Debug)]
pub struct ValueMap {
    /// JSON pointers into the payload, by property name. The name `*` selects all members of an object, and
    /// `{property}` takes the name from a level of the topic.
    pub reported: BTreeMap<String, String>,
    /// The timeouts for the device's messages and for its numeric values.
    pub expect: Expectation,
    /// Members of the payload that the wildcard `*` in `reported` skips.
    except: Vec<String>,
    /// Translates strings in payloads, such as `ON`, to the values to report (the map's `values` setting).
    words: BTreeMap<String, Value>,
    pub(crate) validity: Validity,
    /// A JSON pointer to the time of the measurement.
    time: Option<String>,
    /// Whether a timestamp without a time zone is interpreted as UTC.
    is_utc: bool,
    /// A JSON pointer to a list of readings.
    each: Option<String>,
    /// The map for the list of past readings that accompanies a live reading. Its `each` and `time` are always set.
    history: Option<Box<Self>>,
}

/// The values of one reading.
#[derive(Debug, Default)]
pub struct Sample {
    /// The valid values.
    pub values: Object,
    /// The properties for which the reading has no valid value.
    pub gaps: Vec<Gap>,
    /// The reading's own time, or why it is unreadable.
    pub time: Option<Result<WallTime, String>>,
    /// The reading comes from the list of past readings that accompanied a live reading, so it counts as history
    /// regardless of its timestamp.
    pub is_stored: bool,
}

impl Sample {
    /// Returns true if the reading has no values, either valid or invalid.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty() && self.gaps.is_empty()
    }

    /// The reading's own time, if it is readable.
    pub fn measured_at(&self) -> Option<WallTime> {
        self.time.as_ref()?.as_ref().ok().copied()
    }

    /// The reason why the reading's timestamp is unusable, or `None` if it is plausible or absent.
    pub fn clock_fault(&self, now: WallTime) -> Option<String> {
        match self.time.as_ref()? {
            Ok(time) if plausible(Some(*time), now).is_some() => None,
            Ok(time) => Some(format!("the device's clock is wrong: it dates a reading {}", rfc3339(*time))),
            Err(reason) => Some(reason.clone()),
        }
    }

    /// Error messages for the invalid and unreadable parts of the reading. Gaps of kind `Null` give no message.
    pub fn problems(&self) -> impl Iterator<Item = String> {
        let gaps = self.gaps.iter().filter(|gap| gap.kind != GapKind::Null);
        gaps.map(|gap| format!("{}: {}", gap.path, gap.reason)).chain(self.time.clone().and_then(Result::err))
    }

    /// Nests the values under the property `name`, such as a component's name.
    #[must_use]
    pub fn below(mut self, name: &str) -> Self {
        let name = property_name(name);
        for gap in &mut self.gaps {
            gap.path = Path::from_keys([name.as_str()].into_iter().chain(gap.path.keys().iter().map(AsRef::as_ref)));
        }
        let values = Some(self.values).filter(|values| !values.is_empty());
        Self { values: values.map(|values| (name, values.into())).into_iter().collect(), ..self }
    }
}

impl ValueMap {
    /// The members that [`Self::take`] reads.
    pub const MEMBERS: [&str; 10] =
        ["reported", "except", "values", "invalid", "valid", "time", "zone", "each", "history", "expect"];

    /// Removes [`Self::MEMBERS`] from a map's body, and parses them.
    pub fn take(body: &mut Object) -> Result<Self, String> {
        let own: Object = Self::MEMBERS.iter().filter_map(|name| body.remove_entry(*name)).collect();
        let body = MapBody::deserialize(Value::Object(own)).map_err(|error| error.to_string())?;
        for (name, pointer) in &body.reported {
            if name != PROPERTY {
                check_property(name)?;
            }
            check_pointer(name, pointer)?;
        }
        body.time.iter().try_for_each(|pointer| check_pointer("time", pointer))?;
        body.each.iter().try_for_each(|pointer| check_pointer("each", pointer))?;
        let has_time = body.time.is_some() || body.history.is_some();
        if let Some(zone) = body.zone.as_ref().filter(|zone| *zone != "UTC" || !has_time) {
            return Err(format!("zone: {zone:?} is not supported; with `time`, it may be \"UTC\""));
        }

        let map = Self {
            reported: body.reported,
            expect: Expectation::parse(body.expect)?,
            except: body.except,
            words: body.values,
            validity: Validity::parse(body.invalid, body.valid)?,
            time: body.time,
            is_utc: body.zone.is_some(),
            each: body.each,
            history: None,
        };
        let history = match body.history {
            None | Some(HistoryBody::Off(false)) => return Ok(map),
            Some(HistoryBody::Off(true)) => return Err("history needs a JSON pointer to the list".to_owned()),
            Some(HistoryBody::List(each)) => map.for_history(each, None, None),
            Some(HistoryBody::Own { each, time, reported }) => map.for_history(each, time, reported),
        };
        Ok(Self { history: Some(Box::new(history?)), ..map })
    }

    /// Builds the map for the history list at `each`. By default, its items have the same layout as the object that
    /// holds the list, with `timestamp` as the fallback time field.
    fn for_history(
        &self,
        each: String,
        time: Option<String>,
        reported: Option<BTreeMap<String, String>>,
    ) -> Result<Self, String> {
        let parent = each.rsplit_once('/').map_or("", |(parent, _)| parent);
        let in_item = |pointer: &String| {
            pointer.strip_prefix(parent).filter(|rest| rest.is_empty() || rest.starts_with('/')).map(str::to_owned)
        };
        let like_parent = self.reported.iter().filter_map(|(name, pointer)| Some((name.clone(), in_item(pointer)?)));
        let reported = reported.unwrap_or_else(|| like_parent.collect());
        let time = time.or_else(|| in_item(self.time.as_ref()?)).unwrap_or_else(|| "/timestamp".to_owned());

        reported.values().chain([&each, &time]).try_for_each(|pointer| check_pointer("history", pointer))?;
        if let Some(name) = reported.keys().find(|name| *name != "*" && !self.reports(name)) {
            return Err(format!("`history` names {name}, which the map does not report"));
        }

        let except = self.except.iter().map(String::as_str).chain(time.get(1..)).map(str::to_owned).collect();
        Ok(Self { reported, except, time: Some(time), each: Some(each), ..self.clone() })
    }

    /// Disables this map's `history` if `other`, a map for the same messages, already reads the same list with `each`.
    pub fn leave_history_to(&mut self, other: &Self) {
        self.history.take_if(|history| history.each == other.each);
    }

    /// Refuses settings that name a property which the map does not report, so that a typo does not disable a
    /// safeguard.
    pub fn check_named(&self, reports: impl Fn(&str) -> bool) -> Result<(), String> {
        let is_reported = |name: &str| name.contains('*') || reports(name);
        let is_missing = |path: &&str| !is_reported(path) && !path.split('/').next().is_some_and(is_reported);
        if let Some(path) = self.validity.properties().find(is_missing) {
            return Err(format!("`invalid` or `valid` names {path}, which the map does not report"));
        }
        match self.expect.properties().find(is_missing) {
            Some(path) => Err(format!("`expect` names {path}, which the map does not report")),
            None => Ok(()),
        }
    }

    /// Can the map report this property?
    pub fn reports(&self, property: &str) -> bool {
        self.reported.contains_key(property)
            || self.reported.contains_key(PROPERTY)
            || self.reported.contains_key("*") && self.except.iter().all(|other| other != property)
    }

    /// Returns whether the map reads timestamps from messages.
    pub const fn has_time(&self) -> bool {
        self.time.is_some() || self.history.is_some()
    }

    /// The value that the map's `values` setting assigns to this payload string.
    pub fn meaning(&self, word: &str) -> Option<&Value> {
        self.words.get(word)
    }

    /// The payload string that the map's `values` setting translates to this value.
    pub fn word(&self, value: &Value) -> Option<&str> {
        self.words.iter().find(|(_, meaning)| is_same(meaning, value)).map(|(word, _)| word.as_str())
    }

    /// Splits a payload into its messages, oldest first. The messages are the items of the `each` list. If the payload
    /// is itself an array, they are its items, unless one of the map's pointers points into that array.
    ///
    /// If the map has `time`, a list item without a timestamp is an error, since it would count as a current reading
    /// and could end an alarm.
    pub fn items<'a>(&self, payload: &'a Value) -> Result<Vec<Result<&'a Value, String>>, String> {
        let mut items = Vec::new();
        match (self.list_in(payload), payload.as_array().filter(|_| !self.reads_list(payload))) {
            (Some(list), _) => {
                items.extend(self.has_unread_reading(payload, list).then(|| Err(NOT_READ.to_owned())));
                items.extend(self.by_time(list)?);
            }
            (None, Some(list)) if list.len() == 1 && list[0].is_object() => return self.items(&list[0]),
            (None, Some(list)) if list.len() <= EACH_MAX && list.iter().any(|one| self.list_in(one).is_some()) => {
                for message in list {
                    items.extend(self.items(message)?);
                }
            }
            (None, Some(list)) if list.first().is_some_and(Value::is_object) => items = self.by_time(list)?,
            (None, _) => items.push(Ok(payload)),
        }
        Ok(items)
    }

    fn list_in<'a>(&self, payload: &'a Value) -> Option<&'a Vec<Value>> {
        payload.pointer(self.each.as_ref()?)?.as_array()
    }

    fn reads_list(&self, list: &Value) -> bool {
        let mut pointers = self.reported.iter().filter(|(name, pointer)| *name != "*" || !pointer.is_empty());
        pointers.any(|(_, pointer)| list.pointer(pointer).is_some())
    }

    fn by_time<'a>(&self, list: &'a [Value]) -> Result<Vec<Result<&'a Value, String>>, String> {
        if list.len() > EACH_MAX {
            return Err(format!("the list has {} readings; the limit is {EACH_MAX}", list.len()));
        }

        let mut dated: Vec<_> = list.iter().map(|item| (self.time_of(item), item)).collect();
        dated.sort_by_key(|(time, _)| time.clone().and_then(Result::ok));
        let checked = dated.into_iter().map(|(time, item)| match (time, &self.time) {
            (None, Some(pointer)) => Err(format!("a reading in the list has no time at {pointer}")),
            _ => Ok(item),
        });
        Ok(checked.collect())
    }

    /// Returns whether the object that holds `list` has a numeric reading of its own, which `each` would leave unread.
    fn has_unread_reading(&self, payload: &Value, list: &[Value]) -> bool {
        let parent = self.each.as_ref().and_then(|each| payload.pointer(each.rsplit_once('/')?.0));
        let Some(beside) = parent.and_then(|parent| self.read(parent, None).ok()) else { return false };

        let in_item = list.first().and_then(|item| self.read(item, None).ok()).unwrap_or_default();
        let is_reading = |name: &String| {
            self.reported.contains_key(name)
                || in_item.values.contains_key(name)
                    && self.time.as_ref().is_none_or(|time| time.get(1..) != Some(name))
        };
        beside.values.iter().any(|(name, value)| value.is_number() && is_reading(name))
    }

    /// Reads all readings of a payload, oldest first. A message's past readings (its `history` list) precede its live
    /// reading. The callback `check` returns an error for a live reading that the map does not apply to.
    pub fn samples(
        &self,
        payload: &Value,
        property: Option<&str>,
        check: &dyn Fn(&Value) -> Result<(), String>,
    ) -> Vec<Result<Sample, String>> {
        let mut samples = Vec::new();

        for item in self.items(payload).unwrap_or_else(|error| vec![Err(error)]) {
            let live =
                item.clone().and_then(|item| self.read(item, property).and_then(|own| check(item).map(|()| own)));
            let Some((history, list)) = self.history.as_ref().zip(item.ok().and_then(|item| self.history_in(item)))
            else {
                samples.push(live);
                continue;
            };

            let is_absent = live.as_ref().map_or_else(|error| error.starts_with(NO_FIELDS), Sample::is_empty);
            let read = |item| {
                history.check_fields(item, [].iter())?;
                Ok(Sample { is_stored: !is_absent, ..history.read(item, property)? })
            };
            let stored = history.by_time(list).unwrap_or_else(|error| vec![Err(error)]);
            samples.extend(stored.into_iter().map(|item| item.and_then(read)));
            samples.extend((!is_absent).then_some(live));
        }
        samples
    }

    /// The message's list of past readings, if any. The list is treated as an ordinary value instead if it contains no
    /// objects, or if its items have no timestamps and the map's `reported` has the wildcard `*`.
    fn history_in<'a>(&self, message: &'a Value) -> Option<&'a Vec<Value>> {
        let history = self.history.as_ref()?;
        let is_reading =
            |item: &Value| history.time_of(item).is_some() || item.is_object() && !self.reported.contains_key("*");
        history.list_in(message).filter(|list| list.iter().any(is_reading))
    }

    /// Fails with [`NO_FIELDS`] if a reading has none of the fields that the map's pointers or `others` refer to.
    pub fn check_fields<'a>(&'a self, item: &Value, others: impl Iterator<Item = &'a String>) -> Result<(), String> {
        let pointers: Vec<&str> = self.reported.values().chain(others).map(String::as_str).collect();
        if pointers.iter().all(|pointer| item.pointer(pointer).is_none()) {
            return Err(format!("{NO_FIELDS}: {}", pointers.join(", ")));
        }
        Ok(())
    }

    /// Reads one reading. `property` is the value of the placeholder `{property}`.
    fn read(&self, item: &Value, property: Option<&str>) -> Result<Sample, String> {
        let history = self.history_in(item);
        let is_history =
            |value: &Value| value.as_array().zip(history).is_some_and(|(one, other)| std::ptr::eq(one, other));

        let mut found = Vec::new();
        for (name, pointer) in &self.reported {
            match (name.as_str(), item.pointer(pointer)) {
                ("*", Some(Value::Object(members))) => {
                    let kept = members.iter().filter(|(key, value)| !self.except.contains(key) && !is_history(value));
                    found.extend(kept.map(|(key, value)| (property_name(key), value)));
                }
                ("*", Some(_)) => return Err("the payload is not a JSON object".to_owned()),
                (_, None) if !(item.is_object() || item.is_array()) => {
                    return Err("the payload is not a JSON object".to_owned());
                }
                (_, value) => found.extend(value.map(|value| (Self::name_of(name, property), value))),
            }
        }
        Ok(Sample { time: self.time_of(item), ..self.sample_of(found) })
    }

    /// Validates and converts raw values, given as pairs of property name and value, into a sample.
    pub fn sample_of(&self, found: Vec<(String, &Value)>) -> Sample {
        let mut sample = Sample::default();
        for (name, value) in found {
            let value = self.convert(&Path::from_keys([name.as_str()]), value, &mut sample.gaps);
            sample.values.extend(value.map(|value| (name, value)));
        }
        sample
    }

    /// Returns a `Gap` (a property without a valid value) for each property that is mapped to the whole payload, unless
    /// its default validity checks are disabled. Used when the payload is unreadable.
    pub fn unreadable(&self, error: &str, property: Option<&str>) -> Vec<Gap> {
        let whole = self.reported.iter().filter(|(name, pointer)| pointer.is_empty() && *name != "*");
        let paths = whole.map(|(name, _)| Path::from_keys([Self::name_of(name, property)]));
        let gap = |path| Gap { path, reason: error.to_owned(), kind: GapKind::Unreadable };
        paths.filter(|path| self.validity.has_defaults(path)).map(gap).collect()
    }

    /// Resolves a property name: `{property}` is replaced with the sanitized `property`, if given. Other names are
    /// returned unchanged.
    pub fn name_of(name: &str, property: Option<&str>) -> String {
        property.filter(|_| name == PROPERTY).map_or_else(|| name.to_owned(), property_name)
    }

    fn time_of(&self, item: &Value) -> Option<Result<WallTime, String>> {
        let time = item.pointer(self.time.as_ref()?).filter(|time| !time.is_null())?;
        Some(parse_time(time, self.is_utc))
    }

    /// Converts a raw value to the value that the twin stores. Returns `None` if it is not valid.
    fn convert(&self, path: &Path, value: &Value, gaps: &mut Vec<Gap>) -> Option<Value> {
        if let Some(gap) = self.validity.check(path, value) {
            gaps.push(gap);
            return None;
        }
        let is_listed = || matches!(path.keys(), [name] if self.reported.contains_key(&**name));
        let converted = match value {
            Value::Null => None,
            Value::String(word) if self.words.contains_key(word) => self.words.get(word).cloned(),
            Value::String(text) if self.validity.is_number(path, is_listed()) => parse_number(text).or_else(|| {
                if !self.validity.is_number(path, false) || !self.validity.has_defaults(path) {
                    return Some(value.clone());
                }
                let reason = format!("the device reports {value}, which is not a number");
                gaps.push(Gap { path: path.clone(), reason, kind: GapKind::InvalidNumber });
                None
            }),
            Value::Object(members) => {
                let convert = |(key, value): (&String, &Value)| {
                    let name = property_name(key);
                    self.convert(&path.child(&name), value, gaps).map(|value| (name, value))
                };
                Some(members.iter().filter_map(convert).collect())
            }
            other => Some(other.clone()),
        }?;

        // Skip non-empty objects, whose members have already been checked individually.
        if !converted.is_null()
            && converted.as_object().is_none_or(Object::is_empty)
            && let Err(why) = storable::check(path, &converted)
        {
            gaps.push(Gap {
                path: path.clone(),
                reason: format!("the value is dropped: {why}"),
                kind: GapKind::Unreadable,
            });
            return None;
        }
        Some(converted)
    }
}

/// Refuses a text that is not a JSON pointer. `name` is the member that holds the text.
pub fn check_pointer(name: &str, pointer: &str) -> Result<(), String> {
    if !pointer.is_empty() && !pointer.starts_with('/') {
        return Err(format!(
            "{name}: {pointer:?} is not a JSON pointer such as \"/{pointer}\", or \"\" for the whole payload"
        ));
    }
    Ok(())
}

/// Refuses a text that cannot be a property's name.
pub fn check_property(name: &str) -> Result<(), String> {
    if name.is_empty() || !name.chars().all(is_name_char) {
        return Err(format!("{name:?} is not a property name: '.', '$' and spaces are not allowed"));
    }
    Ok(())
}

/// Replaces each character that a property's name cannot contain with `_`.
fn property_name(text: &str) -> String {
    text.replace(|c| !is_name_char(c), "_")
}

fn is_name_char(c: char) -> bool {
    !(c.is_control() || matches!(c, '.' | '$' | ' '))
}
