//! Accepts other twin formats wherever twins are written (PUT, PATCH, batch update and import). The formats are this
//! service's `GET` response, Azure IoT Hub twins, and AWS IoT shadows.
//!
//! Members other than the id, the site, `tags` and `desired` are ignored, and their names are returned to the caller.
//! The ignored members include `reported`, which only the device may write. Only an import uses a device's credentials.
//! A member that belongs to none of the formats is refused as unknown.

use actix_web::HttpResponse;
use actix_web::http::header::{HeaderName, HeaderValue};
use twin_core::command::Precondition;
use twin_core::ids::TwinId;
use twin_core::value::{Members, Value};

use crate::request::conditional::precondition_of_text;
use crate::request::problem::HttpProblem;
use crate::routing::authentication::{self, DeviceAuthentication};

/// The ignored members of a `GET` response, an Azure twin or export, or an AWS shadow. The members in
/// [`IdentityMembers`] are handled separately.
const IGNORED_MEMBERS: [&str; 22] = [
    "availability",
    "capabilities",
    "cloudToDeviceMessageCount",
    "configurations",
    "connectionState",
    "connectionStateUpdatedTime",
    "convergence",
    "deviceEtag",
    "deviceScope",
    "eTag",
    "etag",
    "generationId",
    "incarnation",
    "lastActivityTime",
    "modelId",
    "parentScopes",
    "statusReason",
    "statusUpdateTime",
    "twinETag",
    "version",
    // These two members are ignored because they describe a whole AWS shadow, including its reported state.
    "metadata",
    "timestamp",
];

/// The members of an Azure bulk export or twin that describe the device's identity, rather than its twin.
const IDENTITY: [&str; 4] = ["authentication", "authenticationType", "status", "x509Thumbprint"];

/// The members of a document that are listed in [`IDENTITY`].
#[derive(Debug, PartialEq)]
pub(crate) struct IdentityMembers(Members);

impl IdentityMembers {
    /// The device's means of authentication; `None` if the document does not specify it.
    pub(crate) fn authentication(&self) -> Result<Option<DeviceAuthentication>, HttpProblem> {
        if let Some(Value::Object(given)) = self.0.get("authentication") {
            return DeviceAuthentication::read(given);
        }
        // An Azure twin, unlike a bulk export, has these members at the top level, and contains no keys.
        let of_twin = [("type", "authenticationType"), ("x509Thumbprint", "x509Thumbprint")];
        let given = of_twin.iter().filter_map(|(name, here)| Some(((*name).into(), self.0.get(*here)?.clone())));
        DeviceAuthentication::read(&given.collect())
    }

    /// The names of the members that are present.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        IDENTITY.into_iter().filter(|name| self.0.contains_key(*name))
    }

    /// Whether the document marks the device as disabled. An invalid `status` is ignored.
    pub(crate) fn is_disabled(&self) -> bool {
        authentication::is_disabled(&self.0).is_ok_and(|is_disabled| is_disabled == Some(true))
    }
}

/// A twin converted to the format that the write routes parse.
pub(crate) struct NormalizedTwin {
    /// The converted body, with `id`, `site`, `tags` and `desired` if the document had them.
    pub(crate) value: Value,
    /// The document's etag, if the document came from this service.
    pub(crate) etag: Option<String>,
    /// The device's identity, if the document has one.
    pub(crate) identity: Option<IdentityMembers>,
    /// The names of the members that are ignored.
    pub(crate) ignored: Vec<&'static str>,
}

/// Converts a document in one of the other formats. Any other value is returned unchanged.
pub(crate) fn normalize_twin(value: Value) -> NormalizedTwin {
    let mut members = match value {
        Value::Object(members) if needs_conversion(&members) => members,
        value => return NormalizedTwin { value, etag: None, identity: None, ignored: Vec::new() },
    };

    // Only this service's documents have `incarnation`. Another service's etag is meaningless here.
    let is_ours = members.contains_key("incarnation");
    let etag = members.get("etag").filter(|_| is_ours).and_then(Value::as_str).map(str::to_owned);
    let mut ignored: Vec<&'static str> =
        IGNORED_MEMBERS.into_iter().filter(|name| members.remove(*name).is_some()).collect();
    let identity: Members =
        IDENTITY.into_iter().filter_map(|name| Some((name.into(), members.remove(name)?))).collect();

    for name in ["properties", "state"] {
        let Some(Value::Object(sections)) = members.get_mut(name) else { continue };
        let desired = sections.remove("desired");
        ignored.extend(["reported", "delta"].into_iter().filter(|name| sections.remove(*name).is_some()));
        // If unknown members remain, keep the object, so that later validation refuses it as an unknown member.
        let is_read = sections.is_empty();
        if let Some(desired) = desired
            && !members.contains_key("desired")
        {
            members.insert("desired".into(), desired);
        }
        if is_read {
            members.remove(name);
        }
    }

    for name in ["deviceId", "thingName"] {
        if !members.contains_key("id")
            && let Some(id) = members.remove(name)
        {
            members.insert("id".into(), id);
        }
    }

    let identity = (!identity.is_empty()).then_some(IdentityMembers(identity));
    NormalizedTwin { value: Value::Object(members), etag, identity, ignored }
}

/// Converts a merge patch that may be a whole document in another format, or a line of this service's export. A patch
/// cannot move a twin, so the `site` of such a document is ignored. See [`export_precondition`] for the etag of
/// an export line.
pub(crate) fn as_patch(mut value: Value) -> NormalizedTwin {
    let passed_over: &[&'static str] = match &value {
        Value::Object(members) if needs_conversion(members) => &["site"],
        Value::Object(members) if is_export_line(members) => &EXPORT_IGNORED,
        _ => &[],
    };
    let mut passed_over = passed_over.to_vec();
    if let Value::Object(members) = &mut value {
        passed_over.retain(|name| members.remove(*name).is_some() && *name != "etag");
    }
    let mut written = normalize_twin(value);
    written.ignored.extend(passed_over);
    written
}

/// The precondition of a patch that names none: a line of an export must not undo a later write.
pub(crate) fn export_precondition(value: &Value) -> Precondition {
    let etag = match value {
        Value::Object(members) if is_export_line(members) => members.get("etag").and_then(Value::as_str),
        _ => None,
    };
    etag.map_or(Precondition::None, |etag| Precondition::ExportedAt(etag.to_owned()))
}

/// Every line of an export has all of these members, whereas an ordinary patch has none.
fn is_export_line(members: &Members) -> bool {
    ["etag", "reported", "site", "version"].iter().all(|name| members.contains_key(*name))
}

/// The members that are not written when a line of an export is used as a patch.
const EXPORT_IGNORED: [&str; 5] = ["etag", "history", "reported", "site", "version"];

/// Members that identify a document from Azure IoT Hub. `properties` is not enough, because a bulk export omits it for
/// an empty twin.
const AZURE_MARKERS: [&str; 4] = ["deviceId", "authentication", "eTag", "twinETag"];

fn needs_conversion(members: &Members) -> bool {
    let is_object = |name| matches!(members.get(name), Some(Value::Object(_)));
    is_object("properties") || is_object("state") || AZURE_MARKERS.into_iter().any(|name| members.contains_key(name))
}

/// The response header that lists the ignored members of the request body.
const IGNORED: HeaderName = HeaderName::from_static("twinmesh-ignored");

/// The body of a request for one twin.
pub(crate) struct TwinRequestBody {
    /// The body in this service's own request format.
    pub(crate) value: Value,
    /// The precondition from the request's headers or, if there is none, from the body's etag.
    pub(crate) precondition: Precondition,
    /// The names of the members that are ignored.
    pub(crate) ignored: Vec<&'static str>,
}

/// Adds the header that lists the ignored members, if there are any.
pub(crate) fn tell_ignored(mut answer: HttpResponse, ignored: &[&str]) -> HttpResponse {
    if let Some(names) = HeaderValue::from_str(&ignored.join(", ")).ok().filter(|names| !names.is_empty()) {
        answer.headers_mut().insert(IGNORED, names);
    }
    answer
}

/// Checks that the id in the body, if any, matches `twin`. Uses the etag in the body as the precondition, unless the
/// request headers specify a precondition (`asked`).
pub(crate) fn of_twin(
    twin: &TwinId,
    written: NormalizedTwin,
    asked: Precondition,
) -> Result<TwinRequestBody, HttpProblem> {
    let NormalizedTwin { mut value, etag, identity, mut ignored } = written;
    ignored.extend(identity.iter().flat_map(IdentityMembers::names));
    if let Value::Object(members) = &mut value
        && let Some(named) = members.remove("id")
        && named.as_str() != Some(twin.as_str())
    {
        let detail = format!("the id in the body does not match twin {twin} in the URL");
        return Err(HttpProblem::rule("other-twin", "/deviceId", detail));
    }
    let precondition = match (asked, etag) {
        (Precondition::None, Some(etag)) => {
            ignored.retain(|name| *name != "etag");
            precondition_of_text(&etag).map_err(|problem| problem.at("/etag"))?
        }
        (asked, _) => asked,
    };
    Ok(TwinRequestBody { value, precondition, ignored })
}

#[cfg(test)]
mod tests {
    use super::*;
    use twin_core::json::{parse, to_compact};

    fn read(text: &str) -> (String, Option<String>) {
        let NormalizedTwin { value, etag, .. } = normalize_twin(parse(text.as_bytes(), "x").unwrap());
        (to_compact(&value), etag)
    }

    #[test]
    fn tags_and_desired_are_extracted_from_azure_and_aws_documents() {
        let exported = r#"{"id":"valve-07","eTag":"MTIz","status":"enabled","authentication":{"type":"sas"},"twinETag":"AA=",
            "tags":{"hall":"north"},"properties":{"desired":{"pollSecs":30},"reported":{"fw":"1.0.3"}},"capabilities":{"iotEdge":false}}"#;
        assert_eq!(read(exported).0, r#"{"desired":{"pollSecs":30},"id":"valve-07","tags":{"hall":"north"}}"#);
        let shown = r#"{"deviceId":"v","etag":"AA=","version":15,"connectionState":"Disconnected","properties":{"desired":{}}}"#;
        assert_eq!(read(shown), (r#"{"desired":{},"id":"v"}"#.to_owned(), None));
        let shadow = r#"{"thingName":"lamp","state":{"desired":{"on":true},"reported":{"on":false},"delta":{"on":true}},
            "metadata":{},"version":4,"timestamp":1}"#;
        assert_eq!(read(shadow).0, r#"{"desired":{"on":true},"id":"lamp"}"#);
    }

    #[test]
    fn credentials_are_read_from_azure_exports_and_twins() {
        let written = |text: &str| normalize_twin(parse(text.as_bytes(), "x").unwrap());
        let exported = r#"{"id":"v","eTag":"MQ==","status":"disabled","authentication":{"type":"sas","symmetricKey":
            {"primaryKey":"Zmlyc3Qga2V5IG9mIGEgaHVi"}},"properties":{"desired":{},"reported":{}}}"#;
        let NormalizedTwin { identity, ignored, .. } = written(exported);
        let identity = identity.unwrap();
        assert!(matches!(identity.authentication(), Ok(Some(DeviceAuthentication::Sas(keys))) if keys.len() == 1));
        assert_eq!((identity.is_disabled(), ignored), (true, vec!["eTag", "reported"]));
        let shown = format!(
            r#"{{"deviceId":"v","status":"enabled","authenticationType":"selfSigned","x509Thumbprint":{{"primaryThumbprint":"{}"}}}}"#,
            "0a".repeat(32)
        );
        let identity = written(&shown).identity.unwrap();
        let thumbprints = DeviceAuthentication::SelfSigned(vec![vec![10; 32]]);
        assert_eq!((identity.authentication().ok(), identity.is_disabled()), (Some(Some(thumbprints)), false));
        assert_eq!(written(r#"{"thingName":"t","state":{"desired":{}}}"#).identity, None);
    }

    #[test]
    fn document_from_this_service_keeps_its_etag() {
        let ours = r#"{"deviceId":"t","etag":"1-1-1","incarnation":1,"site":"s","tags":{},"properties":{"desired":{},"reported":{}}}"#;
        assert_eq!(
            read(ours),
            (r#"{"desired":{},"id":"t","site":"s","tags":{}}"#.to_owned(), Some("1-1-1".to_owned()))
        );
    }

    #[test]
    fn patch_lists_its_ignored_members() {
        let ignored = |text: &str| {
            let written = as_patch(parse(text.as_bytes(), "x").unwrap());
            of_twin(&TwinId::new("t").unwrap(), written, Precondition::None).unwrap().ignored
        };
        let shown = r#"{"deviceId":"t","etag":"AA=","status":"enabled","configurations":{},"properties":{"desired":{},"reported":{}}}"#;
        assert_eq!(ignored(shown), ["configurations", "etag", "reported", "status"]);
        let ours = r#"{"deviceId":"t","etag":"1-1-1","incarnation":1,"site":"s","properties":{"desired":{}}}"#;
        assert_eq!(ignored(ours), ["incarnation", "site"], "its etag is a condition");
        let exported = r#"{"id":"t","site":"s","version":3,"etag":"1-1-1","tags":{},"desired":{},"reported":{}}"#;
        assert_eq!(ignored(exported), ["reported", "site", "version"]);
        assert_eq!(ignored(r#"{"desired":{}}"#), [""; 0]);
    }

    #[test]
    fn unknown_members_and_native_bodies_are_left_unchanged() {
        for text in [r#"{"desired":{"a":1},"id":"t","version":3}"#, r#"{"propertis":{},"tags":{}}"#, "[1]"] {
            assert_eq!(read(text), (text.to_owned(), None));
        }
        // Unknown members are kept, so that later validation refuses the body.
        assert_eq!(read(r#"{"properties":{"desird":{}}}"#).0, r#"{"properties":{"desird":{}}}"#);
        assert_eq!(read(r#"{"deviceId":"t","importMode":"delete"}"#).0, r#"{"id":"t","importMode":"delete"}"#);
        let by_hand = parse(br#"{"site":"s","tags":{}}"#, "x").unwrap();
        assert_eq!(as_patch(by_hand.clone()).value, by_hand);
    }

    #[test]
    fn document_with_another_twins_id_is_refused() {
        let twin = TwinId::new("a").unwrap();
        let of = |text: &str| of_twin(&twin, normalize_twin(parse(text.as_bytes(), "x").unwrap()), Precondition::None);
        assert_eq!(of(r#"{"deviceId":"b","properties":{}}"#).err().unwrap().code(), "document-rule");
        assert_eq!(of(r#"{"deviceId":"a","properties":{}}"#).unwrap().precondition, Precondition::None);
    }
}
