//! `Idempotency-Key`: makes a write take effect once, however often it is sent.

use actix_web::http::header::{HeaderMap, HeaderName, HeaderValue};
use actix_web::{HttpRequest, HttpResponse};
use ring::digest::{Context, SHA256};
use twin_core::command::{ChangeKind, Precondition, SectionChange, TwinCommand};
use twin_core::credentials::{AuthenticationMethod, DeviceCredentials};
use twin_core::ids::{IdempotencyKey, SiteId};
use twin_core::json::to_compact;
use twin_core::once::{IdempotentAnswer, IdempotentChange, IdempotentOutcome, RequestFingerprint};
use twin_core::used_keys::KeyedChange;
use twin_core::value::Value;
use twin_transports::auth::hex;

use super::problem::HttpProblem;

/// The request header that carries a write's idempotency key.
pub(crate) const KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The request header that a client sets to `true` if the outcome of its earlier attempt is unknown.
pub(crate) const RETRY: HeaderName = HeaderName::from_static("idempotency-retry");
/// The response header that is `true` if the write had already been applied.
const REPLAYED: HeaderName = HeaderName::from_static("idempotency-replayed");
/// The response header that reports the write's original outcome, as an RFC 9651 dictionary.
const OUTCOME: HeaderName = HeaderName::from_static("idempotency-outcome");

const BAD_KEY: &str = "bad-idempotency-key";

/// Parses an idempotency key from text, such as a member of a body.
pub(crate) fn key_of_text(text: &str) -> Result<IdempotencyKey, HttpProblem> {
    IdempotencyKey::new(text).map_err(|error| HttpProblem::bad_request(BAD_KEY, error.to_string()))
}

/// Parses the request's idempotency key, with or without the quotes that RFC 9651 puts around a string.
pub(crate) fn key(headers: &HeaderMap) -> Result<Option<IdempotencyKey>, HttpProblem> {
    let mut given = headers.get_all(KEY);
    let Some(value) = given.next() else { return Ok(None) };
    if given.next().is_some() {
        return Err(HttpProblem::bad_request(BAD_KEY, "header Idempotency-Key must be given only once"));
    }
    let Ok(text) = value.to_str() else {
        return Err(HttpProblem::bad_request(
            BAD_KEY,
            "header Idempotency-Key must contain only visible ASCII characters",
        ));
    };
    let bare = text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text);
    key_of_text(bare).map(Some)
}

/// Whether the `Idempotency-Retry` header says that an earlier attempt has an unknown outcome, and so may still arrive.
pub(crate) fn is_retry(headers: &HeaderMap) -> Result<bool, HttpProblem> {
    match headers.get(RETRY).map(HeaderValue::as_bytes) {
        None | Some(b"false") => Ok(false),
        Some(b"true") if headers.contains_key(KEY) => Ok(true),
        Some(b"true") => {
            Err(HttpProblem::bad_request(BAD_KEY, "a retry needs the Idempotency-Key of its first attempt"))
        }
        Some(_) => Err(HttpProblem::bad_request(BAD_KEY, "header Idempotency-Retry must be true or false")),
    }
}

/// Refuses an idempotency key on a route that would not store it. Ignoring it would falsely promise that a retry is
/// safe.
pub(crate) fn refuse_key(request: &HttpRequest, what: &str) -> Result<(), HttpProblem> {
    if !request.headers().contains_key(KEY) {
        return Ok(());
    }
    let detail = format!("header Idempotency-Key is not supported for {what}; remove the header");
    Err(HttpProblem::bad_request("idempotency-key-not-taken", detail))
}

/// Wraps a command with its idempotency key and fingerprint, if there is a key.
pub(crate) fn once(change: TwinCommand, key: Option<IdempotencyKey>) -> TwinCommand {
    match key {
        None => change,
        Some(key) => TwinCommand::Once(Box::new(IdempotentChange { key, fingerprint: fingerprint(&change), change })),
    }
}

/// Returns the request's idempotency key, if any, with a fingerprint of `kind` and of the arguments in `asked`. Used
/// for writes that are not twin commands.
pub(crate) fn keyed(request: &HttpRequest, kind: &str, asked: &[&str]) -> Result<Option<KeyedChange>, HttpProblem> {
    let Some(key) = key(request.headers())? else { return Ok(None) };
    let mut parts = FingerprintHasher(Context::new(&SHA256));
    parts.add(kind);
    for part in asked {
        parts.add(part);
    }
    Ok(Some(KeyedChange { key, fingerprint: parts.finish() }))
}

/// Hashes a command's effect and precondition, independently of its JSON formatting. Fingerprints are stored with
/// twins, so any change to the hashed input must also change the version number at its start, as in `"steer 1"`.
fn fingerprint(change: &TwinCommand) -> RequestFingerprint {
    let mut parts = FingerprintHasher(Context::new(&SHA256));
    match change {
        TwinCommand::Put { site, tags, desired, precondition } => {
            let empty = Value::empty_object();
            parts.put(site.as_ref(), [tags, desired].map(|section| section.as_ref().or(Some(&empty))), precondition);
        }
        TwinCommand::PutBriefly { site, tags, desired, precondition, .. } => {
            parts.put(site.as_ref(), [tags.as_ref(), desired.as_ref()], precondition);
        }
        TwinCommand::Steer { tags, desired, precondition }
        | TwinCommand::SteerBriefly { tags, desired, precondition } => {
            parts.add("steer 1");
            parts.section(tags.as_ref());
            parts.section(desired.as_ref());
            parts.condition(precondition);
        }
        // No other command accepts an idempotency key: the twin refuses such a command.
        _ => {}
    }
    if let TwinCommand::PutBriefly { credentials: Some(credentials), .. } = change {
        parts.credentials(credentials);
    }
    parts.finish()
}

struct FingerprintHasher(Context);

impl FingerprintHasher {
    /// Adds a part, prefixed with its length, so that different lists of parts never give the same input.
    fn add(&mut self, part: &str) {
        self.0.update(&(part.len() as u64).to_be_bytes());
        self.0.update(part.as_bytes());
    }

    fn finish(self) -> RequestFingerprint {
        let digest = self.0.finish();
        let half = |from: usize| {
            digest.as_ref().iter().skip(from).take(8).fold(0_u64, |number, byte| number << 8 | u64::from(*byte))
        };
        RequestFingerprint(half(0), half(8))
    }

    fn put(&mut self, site: Option<&SiteId>, sections: [Option<&Value>; 2], precondition: &Precondition) {
        // The fingerprint format `put 1` cannot distinguish an omitted section from an empty one. A request that omits
        // a section leaves that section unchanged, so it uses the format `put 2`.
        let has_both = sections.iter().all(Option::is_some);
        self.add(if has_both { "put 1" } else { "put 2" });
        self.add(site.map_or("", |site| site.as_str()));
        for section in sections {
            self.add(&section.map_or_else(|| "as it is".to_owned(), to_compact));
        }
        self.condition(precondition);
    }

    fn section(&mut self, change: Option<&SectionChange>) {
        let Some(SectionChange { at, kind }) = change else { return self.add("none") };
        let kind = match kind {
            ChangeKind::Again(kind) => {
                self.add("again");
                &**kind
            }
            kind => kind,
        };
        let (kind, value) = match kind {
            ChangeKind::Merge(value) => ("merge", to_compact(value)),
            ChangeKind::Replace(value) => ("replace", to_compact(value)),
            ChangeKind::Remove | ChangeKind::Again(_) => ("remove", String::new()),
        };
        self.add(kind);
        self.add(&at.to_string());
        self.add(&value);
    }

    fn credentials(&mut self, DeviceCredentials { proof, is_disabled }: &DeviceCredentials) {
        self.add(if *is_disabled { "disabled" } else { "enabled" });
        let (kind, parts) = match proof {
            AuthenticationMethod::DerivedKey => ("derived key", &[][..]),
            AuthenticationMethod::Keys(keys) => ("keys", &keys[..]),
            AuthenticationMethod::Certificate(sha256) => ("certificate", &[sha256.to_vec()][..]),
            AuthenticationMethod::Thumbprints(thumbprints) => ("thumbprints", &thumbprints[..]),
        };
        self.add(kind);
        for part in parts {
            self.add(&hex(part));
        }
    }

    fn condition(&mut self, precondition: &Precondition) {
        match precondition {
            Precondition::None | Precondition::ExportedAt(_) => self.add("any"),
            Precondition::Exists => self.add("exists"),
            Precondition::Absent => self.add("absent"),
            Precondition::LastServedBy(gateway) => self.add(&format!("served by {gateway}")),
            Precondition::AnyOf(etags) => {
                self.add("etags");
                for etag in etags {
                    self.add(etag);
                }
            }
        }
    }
}

/// Sets the outcome and replay headers for a twin's write. The outcome is identical on every retry.
pub(crate) fn tell(response: &mut HttpResponse, once: &IdempotentAnswer) {
    let IdempotentOutcome { version, desired_version, steering_etag, .. } = &once.outcome;
    tell_outcome(
        response,
        &format!("version={version}, desired-version={desired_version}, etag=\"{steering_etag}\""),
        once.replayed,
    );
}

/// Sets the outcome and replay headers from an outcome that is already formatted. Also used for writes to resources
/// other than twins.
pub(crate) fn tell_outcome(response: &mut HttpResponse, outcome: &str, replayed: bool) {
    let headers = response.headers_mut();
    if let Ok(outcome) = HeaderValue::from_str(outcome) {
        headers.insert(OUTCOME, outcome);
    }
    mark_replayed(response, replayed);
}

/// Sets `Idempotency-Replayed: true` if `replayed`.
pub(crate) fn mark_replayed(response: &mut HttpResponse, replayed: bool) {
    if replayed {
        response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::test::TestRequest;
    use twin_core::json::parse;
    use twin_core::path::Path;

    fn read(values: &[&str]) -> Result<Option<String>, &'static str> {
        let request = values.iter().fold(TestRequest::put(), |request, value| request.append_header((KEY, *value)));
        let key = key(request.to_http_request().headers()).map_err(|problem| problem.code())?;
        Ok(key.map(|key| key.to_string()))
    }

    #[test]
    fn idempotency_key_is_accepted_with_or_without_quotes_and_validated() {
        assert_eq!(read(&[]), Ok(None));
        assert_eq!(read(&["\"8e03978e-40d5\""]), Ok(Some("8e03978e-40d5".to_owned())));
        assert_eq!(read(&["!a:b/c~"]), Ok(Some("!a:b/c~".to_owned())));
        assert_eq!(read(&[&"k".repeat(64)]).map(|key| key.map(|key| key.len())), Ok(Some(64)));
        for bad in ["", "\"\"", "a b", "a\"b", "\"a", "\\", "\u{e9}", ".", &"k".repeat(65)] {
            assert_eq!(read(&[bad]), Err(BAD_KEY), "{bad:?}");
        }
        assert_eq!(read(&["a", "a"]), Err(BAD_KEY));
    }

    #[test]
    fn fingerprint_distinguishes_changes_but_ignores_json_formatting() {
        let json = |text: &str| parse(text.as_bytes(), "x").unwrap();
        let steer = |at: &str, kind, precondition| {
            let desired = Some(SectionChange { at: Path::from_pointer(at).unwrap(), kind });
            TwinCommand::Steer { tags: None, desired, precondition }
        };
        let merge = |text: &str| ChangeKind::Merge(json(text));
        let first = fingerprint(&steer("", merge(r#"{"a": 1, "b": 2}"#), Precondition::None));
        assert_eq!(first, fingerprint(&steer("", merge(r#"{"b":2,"a":1}"#), Precondition::None)));
        let TwinCommand::Steer { tags, desired, precondition } =
            steer("", merge(r#"{"a":1,"b":2}"#), Precondition::None)
        else {
            unreachable!()
        };
        assert_eq!(
            first,
            fingerprint(&TwinCommand::SteerBriefly { tags: tags.clone(), desired: desired.clone(), precondition })
        );
        let put = |site: Option<&str>, tags: &str| {
            TwinCommand::put(site.map(|site| SiteId::new(site).unwrap()), json(tags), Value::empty_object())
        };
        let briefly = |tags: Option<&str>, desired: Option<&str>| TwinCommand::PutBriefly {
            site: None,
            tags: tags.map(json),
            desired: desired.map(json),
            precondition: Precondition::None,
            credentials: None,
        };
        assert_eq!(fingerprint(&put(None, "{}")), fingerprint(&briefly(Some("{}"), Some("{}"))));
        let others = [
            briefly(None, Some("{}")),
            briefly(Some("{}"), None),
            steer("", merge(r#"{"a": 1}"#), Precondition::None),
            steer("/a", merge(r#"{"a": 1, "b": 2}"#), Precondition::None),
            steer("", ChangeKind::Replace(json(r#"{"a": 1, "b": 2}"#)), Precondition::None),
            steer("", ChangeKind::Remove, Precondition::None),
            steer("", merge(r#"{"a": 1, "b": 2}"#), Precondition::Exists),
            steer("", merge(r#"{"a": 1, "b": 2}"#), Precondition::AnyOf(vec!["1-1-1".into()])),
            TwinCommand::Steer { tags: desired, desired: tags, precondition: Precondition::None },
            put(None, "{}"),
            put(Some("s"), "{}"),
            put(None, r#"{"a":1}"#),
        ];
        let mut all: Vec<RequestFingerprint> = others.iter().map(fingerprint).collect();
        all.push(first);
        for (at, one) in all.iter().enumerate() {
            assert!(!all[..at].contains(one), "{at}");
        }
    }

    /// Fingerprints are persisted, so they must not change between releases.
    #[test]
    fn fingerprint_of_a_put_matches_its_pinned_value() {
        let put = TwinCommand::put(None, Value::empty_object(), Value::empty_object());
        assert_eq!(fingerprint(&put), RequestFingerprint(0x3180_ba96_eb24_9b16, 0x1d7c_b739_2f6e_c199));
    }
}
