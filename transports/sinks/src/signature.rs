//! Signatures by the Standard Webhooks specification.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use ring::rand::SecureRandom;
use twin_automation::SinkTarget;
use twin_core::numbers::WallTime;

use crate::limits::{FORMER_SECRETS_MAX, SECRET_OVERLAP};

const SECRET_PREFIX: &str = "whsec_";

/// Generates a signing secret. Returns `None` if the system's random number generator fails.
pub fn new_secret(random: &dyn SecureRandom) -> Option<String> {
    let mut key = [0; 32];
    random.fill(&mut key).ok()?;
    Some(format!("{SECRET_PREFIX}{}", STANDARD.encode(key)))
}

/// Returns the previous secrets to keep when a sink's secret changes to `secret`. Requests are also signed with the
/// previous secrets for `SECRET_OVERLAP`, so that the receiver can switch at any time in that period.
pub fn former_secrets(old: Option<&SinkTarget>, secret: Option<&str>, now: WallTime) -> Vec<(String, WallTime)> {
    let Some(old) = old.filter(|_| secret.is_some()) else { return Vec::new() };
    let mut former = old.former_secrets.clone();
    if let Some(replaced) = old.secret.clone().filter(|replaced| Some(replaced.as_str()) != secret) {
        former.retain(|(_, until)| now < *until);
        // Keep the oldest secrets. Each change of the URL generates a new secret, so after several edits with mistyped
        // URLs, the receiver may know only the oldest secret.
        former.truncate(FORMER_SECRETS_MAX - 1);
        former.push((replaced, now.plus(SECRET_OVERLAP)));
    }
    former
}

/// Returns the value of the `webhook-signature` header, with a signature for each secret in use. Returns `None` if the
/// sink has no secret.
pub(crate) fn sign(target: &SinkTarget, id: &str, timestamp_s: i64, body: &str) -> Option<String> {
    let content = format!("{id}.{timestamp_s}.{body}");
    let signature = |secret: &String| {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &STANDARD.decode(secret.strip_prefix(SECRET_PREFIX)?).ok()?);
        Some(format!("v1,{}", STANDARD.encode(hmac::sign(&key, content.as_bytes()))))
    };
    let former = target.former_secrets.iter().filter(|(_, until)| timestamp_s < until.get() / 1000);
    let secrets = [target.secret.as_ref()?].into_iter().chain(former.map(|(secret, _)| secret));
    Some(secrets.filter_map(signature).collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replace(old: Option<&SinkTarget>, key: &str, at_s: i64) -> SinkTarget {
        let secret = Some(format!("{SECRET_PREFIX}{key}"));
        let former_secrets = former_secrets(old, secret.as_deref(), WallTime::new(at_s * 1000));
        SinkTarget {
            endpoint: String::new(),
            url: String::new(),
            token: None,
            secret,
            client_key: None,
            former_secrets,
            has_typed_fields: true,
        }
    }

    #[test]
    fn replaced_secrets_sign_for_a_day() {
        let header = |target: &SinkTarget, at_s| sign(target, "id", at_s, "{}").unwrap();
        let alone = |keys: &[&str], at_s| {
            keys.iter().map(|key| header(&replace(None, key, 0), at_s)).collect::<Vec<_>>().join(" ")
        };
        let second = replace(Some(&replace(None, "AAAA", 0)), "BBBB", 100);
        assert_eq!(header(&second, 86_499), alone(&["BBBB", "AAAA"], 86_499));
        assert_eq!(header(&second, 86_500), alone(&["BBBB"], 86_500));
        assert_eq!(replace(Some(&second), "BBBB", 90_000).former_secrets, second.former_secrets);

        let last = ["CCCC", "DDDD", "EEEE"].into_iter().fold(second, |old, key| replace(Some(&old), key, 200));
        assert_eq!(header(&last, 300), alone(&["EEEE", "AAAA", "BBBB", "DDDD"], 300));
    }
}
