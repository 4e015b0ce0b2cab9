//! A device's authentication in the form that Azure IoT Hub uses in its registry and its exports.

use twin_core::credentials::AuthenticationMethod;
use twin_core::value::{Members, Value};
use twin_mqtt::DeviceKey;

use crate::request::problem::HttpProblem;

const ENABLED: &str = "enabled";
const DISABLED: &str = "disabled";

/// The means of authentication that a document specifies for a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DeviceAuthentication {
    /// Any of these keys. If the list is empty, the service generates a key.
    Sas(Vec<DeviceKey>),
    /// A certificate with one of these thumbprints. The list is empty if the document names none.
    SelfSigned(Vec<Vec<u8>>),
}

impl DeviceAuthentication {
    /// Parses a document's `authentication`. Returns `None` if it specifies no authentication.
    pub(crate) fn read(given: &Members) -> Result<Option<Self>, HttpProblem> {
        let named = given.get("type").and_then(Value::as_str);
        let keys = texts(given, "symmetricKey");
        let thumbprints = texts(given, "x509Thumbprint");
        let has_thumbprints = thumbprints.iter().any(|(_, text)| !text.is_empty());

        match named {
            Some(named) if named.eq_ignore_ascii_case("selfSigned") => {}
            None if has_thumbprints => {}
            None if keys.is_empty() => return Ok(None),
            named if named.is_none_or(|named| named.eq_ignore_ascii_case("sas")) => {
                let read = |(name, text): &(&str, &str)| {
                    DeviceKey::from_base64(text).ok_or_else(|| {
                        let detail = format!("{name} must be a base64 key of 16 to 64 bytes, or empty to generate one");
                        HttpProblem::rule("bad-key", format!("/authentication/symmetricKey/{name}"), detail)
                    })
                };
                let given = keys.iter().filter(|(_, text)| !text.is_empty());
                return given.map(read).collect::<Result<_, _>>().map(|keys| Some(Self::Sas(keys)));
            }
            Some(named) if named.eq_ignore_ascii_case("none") => return Ok(None),
            Some(named) if named.eq_ignore_ascii_case("certificateAuthority") => {
                let detail = "authentication type \"certificateAuthority\" is not stored for a device: it can sign in only while a group \
                              credential has its CA (`twinctl azure group put`)";
                return Err(HttpProblem::rule("not-served", "/authentication/type", detail));
            }
            other => {
                let other = other.unwrap_or_default();
                let detail = format!(
                    "authentication type {other:?} is not supported; use keys (\"sas\") or a registered certificate (\"selfSigned\")"
                );
                return Err(HttpProblem::rule("not-served", "/authentication/type", detail));
            }
        }

        let read = |(name, text): &(&str, &str)| {
            thumbprint(text).ok_or_else(|| {
                let detail =
                    format!("{name} must be a certificate's SHA-1 or SHA-256 thumbprint: 40 or 64 hexadecimal digits");
                HttpProblem::rule("bad-thumbprint", format!("/authentication/x509Thumbprint/{name}"), detail)
            })
        };
        let given = thumbprints.iter().filter(|(_, text)| !text.is_empty());
        given.map(read).collect::<Result<_, _>>().map(|thumbprints| Some(Self::SelfSigned(thumbprints)))
    }

    /// Whether the thumbprints are all-zero placeholders, which match no certificate.
    pub(crate) fn is_placeholder(&self) -> bool {
        match self {
            Self::SelfSigned(thumbprints) => {
                !thumbprints.is_empty() && thumbprints.iter().flatten().all(|byte| *byte == 0)
            }
            Self::Sas(_) => false,
        }
    }

    /// Converts to the authentication method to store; `None` if the document lists no keys or thumbprints, and so
    /// leaves the credentials to the service.
    pub(crate) fn proof(self) -> Option<AuthenticationMethod> {
        match self {
            Self::Sas(keys) if !keys.is_empty() => {
                Some(AuthenticationMethod::Keys(as_key_pair(keys).into_iter().map(DeviceKey::into_bytes).collect()))
            }
            Self::SelfSigned(thumbprints) if !thumbprints.is_empty() => {
                Some(AuthenticationMethod::Thumbprints(thumbprints))
            }
            Self::Sas(_) | Self::SelfSigned(_) => None,
        }
    }
}

/// Whether a document's `status` disables the device; `None` if it has no status.
pub(crate) fn is_disabled(given: &Members) -> Result<Option<bool>, HttpProblem> {
    let status = given.get("status").filter(|status| **status != Value::Null);
    status.map(|status| is_disabled_status(status.as_str().unwrap_or_default())).transpose()
}

/// Parses the text of the member `status`.
pub(crate) fn is_disabled_status(status: &str) -> Result<bool, HttpProblem> {
    match status.to_ascii_lowercase().as_str() {
        ENABLED => Ok(false),
        DISABLED => Ok(true),
        _ => Err(HttpProblem::rule("bad-status", "/status", "status must be \"enabled\" or \"disabled\"")),
    }
}

/// Returns Azure's status text for a disabled or enabled device.
pub(crate) fn status(is_disabled: bool) -> &'static str {
    if is_disabled { DISABLED } else { ENABLED }
}

/// Returns the primary and secondary strings of the member `name` (`symmetricKey` or `x509Thumbprint`), each with its
/// member name. Absent strings are omitted.
fn texts<'a>(given: &'a Members, name: &str) -> Vec<(&'static str, &'a str)> {
    let names = if name == "symmetricKey" {
        ["primaryKey", "secondaryKey"]
    } else {
        ["primaryThumbprint", "secondaryThumbprint"]
    };
    let Some(Value::Object(places)) = given.get(name) else { return Vec::new() };
    names.into_iter().filter_map(|name| Some((name, places.get(name)?.as_str()?))).collect()
}

/// Duplicates a single key, since Azure shows both a primary and a secondary key.
pub(crate) fn as_key_pair(mut keys: Vec<DeviceKey>) -> Vec<DeviceKey> {
    if let [only] = &keys[..] {
        keys.push(only.clone());
    }
    keys
}

fn thumbprint(text: &str) -> Option<Vec<u8>> {
    let digits: Vec<u8> = text.chars().map(|c| c.to_digit(16).map(|digit| digit as u8)).collect::<Option<_>>()?;
    let bytes: Vec<u8> = digits.chunks(2).map(|pair| pair.iter().fold(0, |byte, digit| byte << 4 | digit)).collect();
    matches!(digits.len(), 40 | 64).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use twin_core::json::parse;

    fn read(text: &str) -> Result<Option<DeviceAuthentication>, Option<String>> {
        let value = parse(text.as_bytes(), "x").unwrap();
        DeviceAuthentication::read(value.as_object().unwrap())
            .map_err(|problem| serde_json::to_value(problem.of_item()).unwrap()["pointer"].as_str().map(str::to_owned))
    }

    #[test]
    fn keys_and_thumbprints_are_parsed_in_azures_format() {
        let key = DeviceKey::from_base64("Zmlyc3Qga2V5IG9mIGEgaHVi").unwrap();
        let sas = r#"{"type":"sas","symmetricKey":{"primaryKey":"Zmlyc3Qga2V5IG9mIGEgaHVi","secondaryKey":""},
            "x509Thumbprint":{"primaryThumbprint":null,"secondaryThumbprint":null}}"#;
        assert_eq!(read(sas), Ok(Some(DeviceAuthentication::Sas(vec![key.clone()]))));
        assert_eq!(
            DeviceAuthentication::Sas(vec![key])
                .proof()
                .map(|proof| matches!(proof, AuthenticationMethod::Keys(keys) if keys.len() == 2)),
            Some(true)
        );
        let sha1 = "0A".repeat(20);
        let x509 = format!(r#"{{"type":"selfSigned","x509Thumbprint":{{"primaryThumbprint":"{sha1}"}}}}"#);
        assert_eq!(read(&x509), Ok(Some(DeviceAuthentication::SelfSigned(vec![vec![10; 20]]))));
        assert_eq!((read("{}"), read(r#"{"type":"none"}"#)), (Ok(None), Ok(None)));
        let zeros =
            format!(r#"{{"type":"SelfSigned","x509Thumbprint":{{"primaryThumbprint":"{}"}}}}"#, "00".repeat(20));
        assert!(
            read(&zeros).unwrap().unwrap().is_placeholder(),
            "a program may register a device before its certificate"
        );
    }

    #[test]
    fn unusable_credentials_are_refused_with_their_pointer() {
        let at = |place: &str| Err(Some(format!("/authentication/{place}")));
        assert_eq!(read(r#"{"type":"certificateAuthority"}"#), at("type"));
        assert_eq!(read(r#"{"symmetricKey":{"secondaryKey":"AAAA"}}"#), at("symmetricKey/secondaryKey"));
        for bad in ["0a".repeat(19), "xy".repeat(20)] {
            let text = format!(r#"{{"x509Thumbprint":{{"primaryThumbprint":"{bad}"}}}}"#);
            assert_eq!(read(&text), at("x509Thumbprint/primaryThumbprint"), "{bad}");
        }
    }
}
