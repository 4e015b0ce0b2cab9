//! Validates an ID token as specified in OpenID Connect Core 3.1.3.7, and reads a person from its claims. No I/O.
//!
//! `jsonwebtoken` checks the signature using `ring`. The `openidconnect` crate would add a second cryptography stack.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, Validation, signature};
use ring::signature as ring_signature;
use serde_json::{Map, Value};
use twin_core::numbers::WallTime;
use twin_sinks::mail_address;

use crate::limits::{CLAIMS_BYTES_MAX, CLOCK_SKEW};
use crate::person::{Claims, Identity};
use crate::settings::{GOOGLE, Provider};

/// The members of a token's payload, or of a UserInfo response.
pub(crate) type Payload = Map<String, Value>;

/// Claims of the protocol, which say nothing about the person.
const PROTOCOL_CLAIMS: [&str; 18] = [
    "exp",
    "iat",
    "nbf",
    "auth_time",
    "iss",
    "aud",
    "azp",
    "nonce",
    "at_hash",
    "c_hash",
    "jti",
    "sid",
    "aio",
    "rh",
    "uti",
    "email",
    "_claim_names",
    "_claim_sources",
];

/// Verifies only public-key signatures, so neither `none` nor a public key used as a shared secret can pass.
static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(RingVerifier(*algorithm, key.kind().clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

struct RingVerifier(Algorithm, DecodingKeyKind);

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl signature::Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let verified = match &self.1 {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let parameters = match self.0 {
                    Algorithm::RS256 => &ring_signature::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RS384 => &ring_signature::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RS512 => &ring_signature::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::PS256 => &ring_signature::RSA_PSS_2048_8192_SHA256,
                    _ => return Err(signature::Error::new()),
                };
                // Some providers pad the modulus with a zero, which ring refuses.
                ring_signature::RsaPublicKeyComponents { n: n.trim_prefix(&[0]), e: &e[..] }
                    .verify(parameters, message, signature)
            }
            DecodingKeyKind::SecretOrDer(key) => {
                let algorithm: &dyn ring_signature::VerificationAlgorithm = match self.0 {
                    Algorithm::ES256 => &ring_signature::ECDSA_P256_SHA256_FIXED,
                    Algorithm::ES384 => &ring_signature::ECDSA_P384_SHA384_FIXED,
                    Algorithm::EdDSA => &ring_signature::ED25519,
                    _ => return Err(signature::Error::new()),
                };
                ring_signature::UnparsedPublicKey::new(algorithm, key).verify(message, signature)
            }
        };

        verified.map_err(|_| signature::Error::new())
    }
}

/// Returns the payload of a valid token. `keys` is the provider's key set, in which keys of unknown kinds are skipped.
pub(crate) fn validate(
    token: &str,
    keys: &Value,
    provider: &Provider,
    nonce: &str,
    now: WallTime,
) -> Result<Payload, String> {
    // An error means that the crypto provider is already installed.
    let _ = RING.install_default();
    let header = jsonwebtoken::decode_header(token)
        .map_err(|_| "the ID token has no valid header with a signature algorithm")?;
    let mut validation = Validation::new(header.alg);
    validation.set_audience(&[&provider.client_id]);
    validation.set_required_spec_claims(&["exp", "aud", "iss", "sub"]);
    // Times are checked below, by the node's clock.
    validation.validate_exp = false;

    let keys =
        keys["keys"].as_array().into_iter().flatten().filter_map(|key| serde_json::from_value::<Jwk>(key.clone()).ok());
    let keys = keys.filter(|key| header.kid.is_none() || key.common.key_id == header.kid);
    let mut payload = Err("the ID token's signature is by none of the provider's keys".to_owned());
    for key in keys.filter(|key| key.common.public_key_use != Some(PublicKeyUse::Encryption)) {
        let decoded =
            DecodingKey::from_jwk(&key).and_then(|key| jsonwebtoken::decode::<Payload>(token, &key, &validation));
        payload =
            payload.or(decoded.map(|token| token.claims).map_err(|error| format!("the ID token is invalid: {error}")));
    }
    let payload = payload?;

    let text = |claim: &str| payload.get(claim).and_then(Value::as_str);
    let ahead_s = |claim: &str| payload.get(claim).and_then(Value::as_f64).map(|at_s| at_s - now.get() as f64 / 1000.0);
    let skew_s = CLOCK_SKEW.as_secs_f64();
    let has_other_audience = payload["aud"].as_array().is_some_and(|audiences| audiences.len() > 1);
    // Google documents both forms of its issuer.
    let is_googles = provider.issuer == GOOGLE && text("iss") == GOOGLE.strip_prefix("https://");
    let checks = [
        (text("iss") == Some(&provider.issuer) || is_googles, "has another issuer"),
        (text("azp").map_or(!has_other_audience, |party| party == provider.client_id), "was issued to another client"),
        (text("nonce") == Some(nonce), "has another sign-in's nonce"),
        (text("sub").is_some_and(|subject| (1..=255).contains(&subject.len())), "has no valid subject"),
        (ahead_s("exp").is_some_and(|ahead_s| ahead_s > -skew_s), "has expired: check the clocks of node and provider"),
        (
            ahead_s("iat").is_some_and(|ahead_s| ahead_s < skew_s)
                && ahead_s("nbf").is_none_or(|ahead_s| ahead_s < skew_s),
            "is not valid yet: check the clocks of node and provider",
        ),
    ];

    match checks.into_iter().find(|(holds, _)| !holds) {
        Some((_, fault)) => Err(format!("the ID token {fault}")),
        None => Ok(payload),
    }
}

/// Returns true if Entra ID omitted the groups claim because the person is in more than 200 groups.
pub(crate) fn has_group_overflow(payload: &Payload) -> bool {
    payload.contains_key("hasgroups") || payload.get("_claim_names").is_some_and(|names| names.get("groups").is_some())
}

/// Returns true if the token lacks the e-mail address, `email_verified`, or any claim that roles read.
pub(crate) fn lacks_claims<'a>(token: &Payload, mut of_roles: impl Iterator<Item = &'a str>) -> bool {
    let claims = claims_of(token);
    address_of(token).is_none() || is_verified(token).is_none() || of_roles.any(|claim| !claims.contains_key(claim))
}

fn address_of(payload: &Payload) -> Option<String> {
    mail_address(payload.get("email")?.as_str()?)
}

fn is_verified(payload: &Payload) -> Option<bool> {
    payload.get("email_verified").filter(|flag| !flag.is_null()).map(|flag| *flag == true || *flag == "true")
}

fn claims_of(payload: &Payload) -> Claims {
    let mut claims = Claims::new();
    for (claim, value) in payload.iter().filter(|(claim, _)| !PROTOCOL_CLAIMS.contains(&claim.as_str())) {
        flatten(claim, value, &mut claims);
    }
    claims
}

/// Reads the person from a valid token, and from the UserInfo response for claims that the token lacks.
pub(crate) fn identity(token: &Payload, user_info: Option<&Payload>, provider: &Provider) -> Result<Identity, String> {
    if user_info.is_some_and(|user_info| user_info.get("sub") != token.get("sub")) {
        return Err("the UserInfo response is about another person".to_owned());
    }

    let sources = || std::iter::once(token).chain(user_info);
    let text = |claim: &str| sources().find_map(|source| source.get(claim)?.as_str());
    let address = sources().find_map(address_of);
    // `email_verified: true` counts only if the same source has the same address. A `false` from either source always
    // counts.
    let is_confirmed = sources().any(|source| is_verified(source) == Some(true) && address_of(source) == address);
    let is_denied = sources().any(|source| is_verified(source) == Some(false));
    let address = address.filter(|_| !is_denied && (is_confirmed || provider.trusts_addresses));

    let mut claims = user_info.map_or_default(claims_of);
    claims.extend(claims_of(token));
    let bytes: usize =
        claims.iter().flat_map(|(claim, values)| values.iter().chain([claim])).map(|text| text.len() + 2).sum();
    if bytes > CLAIMS_BYTES_MAX {
        return Err(format!(
            "the claims exceed {CLAIMS_BYTES_MAX} bytes: have the provider send only the groups that roles name"
        ));
    }

    Ok(Identity {
        issuer: provider.issuer.clone(),
        subject: text("sub").unwrap_or_default().to_owned(),
        needs_trust: Some(address.is_some() && !is_confirmed),
        address,
        display_name: text("preferred_username").or(text("name")).unwrap_or_default().to_owned(),
        claims,
    })
}

fn flatten(claim: &str, value: &Value, claims: &mut Claims) {
    match value {
        Value::String(text) => claims.entry(claim.to_owned()).or_default().push(text.clone()),
        Value::Array(values) => values.iter().for_each(|value| flatten(claim, value, claims)),
        Value::Object(members) => {
            members.iter().for_each(|(name, value)| flatten(&format!("{claim}.{name}"), value, claims));
        }
        Value::Bool(_) | Value::Number(_) => claims.entry(claim.to_owned()).or_default().push(value.to_string()),
        Value::Null => {}
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use ring::hmac;
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;

    const NOW_S: i64 = 1_800_000_000;

    fn provider() -> Provider {
        Provider {
            issuer: "https://id.example".to_owned(),
            client_id: "twinmesh".to_owned(),
            client_secret: None,
            cookie_key: None,
            scope: String::new(),
            trusts_addresses: false,
            ca: None,
        }
    }

    fn key(seed: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
    }

    /// Validates a token whose default claims are overridden by `other`, against keys 1 and 2.
    fn check(header: &Value, other: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> Result<Payload, String> {
        let mut claims = json!({"iss": "https://id.example", "aud": "twinmesh", "sub": "anna", "nonce": "n", "iat": NOW_S, "exp": NOW_S + 60});
        claims.as_object_mut().unwrap().extend(other.as_object().unwrap().clone());
        let message = [header, &claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let token = format!("{message}.{}", URL_SAFE_NO_PAD.encode(sign(message.as_bytes())));
        let jwk = |seed: u8| json!({"kty": "OKP", "crv": "Ed25519", "kid": seed.to_string(), "x": URL_SAFE_NO_PAD.encode(key(seed).public_key())});
        validate(
            &token,
            &json!({"keys": [{"kty": "future"}, jwk(1), jwk(2)]}),
            &provider(),
            "n",
            WallTime::new(NOW_S * 1000),
        )
    }

    fn signed_by(seed: u8) -> impl Fn(&[u8]) -> Vec<u8> {
        move |message| key(seed).sign(message).as_ref().to_vec()
    }

    #[test]
    fn a_token_needs_the_signature_of_one_of_the_providers_keys() {
        let none = json!({});
        check(&json!({"alg": "EdDSA", "kid": "2"}), &none, signed_by(2)).unwrap();
        check(&json!({"alg": "EdDSA"}), &none, signed_by(1)).unwrap();
        check(&json!({"alg": "EdDSA", "kid": "1"}), &none, signed_by(2)).unwrap_err();
        check(&json!({"alg": "EdDSA"}), &none, signed_by(3)).unwrap_err();
        check(&json!({"alg": "EdDSA"}), &none, |_| Vec::new()).unwrap_err();
        check(&json!({"alg": "none"}), &none, |_| Vec::new()).unwrap_err();
        let public_key = hmac::Key::new(hmac::HMAC_SHA256, key(1).public_key().as_ref());
        check(&json!({"alg": "HS256", "kid": "1"}), &none, |message| {
            hmac::sign(&public_key, message).as_ref().to_vec()
        })
        .unwrap_err();
    }

    #[test]
    fn each_claim_of_the_protocol_is_checked() {
        let with = |claims: &Value| check(&json!({"alg": "EdDSA"}), claims, signed_by(2));
        for valid in [
            json!({"exp": NOW_S - 290}),
            json!({"iat": NOW_S + 290}),
            json!({"aud": ["twinmesh", "other"], "azp": "twinmesh"}),
        ] {
            with(&valid).unwrap();
        }
        for wrong in [
            json!({"iss": "https://id.example/"}),
            json!({"iss": "accounts.google.com"}),
            json!({"aud": "other"}),
            json!({"aud": ["twinmesh", "other"]}),
            json!({"azp": "other"}),
            json!({"nonce": "m"}),
            json!({"nonce": null}),
            json!({"sub": ""}),
            json!({"exp": NOW_S - 310}),
            json!({"exp": null}),
            json!({"iat": NOW_S + 310}),
            json!({"nbf": NOW_S + 310}),
        ] {
            assert!(with(&wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_address_counts_only_if_it_is_verified_or_trusted() {
        let object = |value: Value| value.as_object().cloned();
        let read = |token: Value, user_info: Value, trusts_addresses| {
            identity(&object(token).unwrap(), object(user_info).as_ref(), &Provider { trusts_addresses, ..provider() })
        };
        let address = |token, user_info, trusts| read(token, user_info, trusts).unwrap().address;
        let anna = Some("anna@chain.example".to_owned());
        assert_eq!(address(json!({"email": "Anna@chain.example", "email_verified": true}), Value::Null, false), anna);
        assert_eq!(address(json!({"email": "anna@chain.example"}), Value::Null, false), None);
        assert_eq!(address(json!({"email": "anna@chain.example"}), Value::Null, true), anna);
        assert_eq!(address(json!({"email": "anna@chain.example", "email_verified": false}), Value::Null, true), None);
        assert_eq!(address(json!({}), json!({"email": "anna@chain.example", "email_verified": "true"}), false), anna);
        assert_eq!(
            address(
                json!({"email": "boss@chain.example"}),
                json!({"email": "anna@chain.example", "email_verified": true}),
                false
            ),
            None
        );
        read(json!({"sub": "anna"}), json!({"sub": "ben"}), false).unwrap_err();

        let keycloak =
            read(json!({"sub": "a", "realm_access": {"roles": ["x", "y"]}, "name": "admin"}), Value::Null, false)
                .unwrap();
        assert_eq!(keycloak.claims["realm_access.roles"], ["x", "y"]);
        assert_eq!(keycloak.name(), format!("admin ({})", keycloak.id()), "a person cannot impersonate a token");
        assert!(has_group_overflow(&object(json!({"_claim_names": {"groups": "src1"}})).unwrap()));
    }
}
