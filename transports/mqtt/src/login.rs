//! Identifies and authenticates the sender of a CONNECT.

use std::time::Duration;

use mqtt_proto::QoS;
use twin_core::credentials::{AuthenticationMethod, DeviceCredentials, IssuedCertificate};
use twin_core::ids::TwinId;
use twin_core::limits::NOTE_BYTES_MAX;
use twin_core::numbers::WallTime;
use twin_core::time_text::rfc3339;
use twin_transports::auth::CertificateKey;

use crate::admission::LoginEvidence;
use crate::groups::{self, GroupEvidence};
use crate::keys::{DeviceKey, MasterKey, TokenError};
use crate::limits::KEEP_ALIVE_MAX;
use crate::options::CredentialLookup;
use crate::packet::{ConnackFailure, ConnectPacket, MqttWill};
use crate::provisioning::registration_id;
use crate::sas::SasToken;
use crate::text::{field, url_decoded};
use crate::will::will_message;
use crate::{azure, plain};

/// The topic scheme that a device uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicDialect {
    /// The topics of Azure IoT Hub.
    Azure,
    /// Twinmesh's own topics, below `twins/{id}/`.
    Plain,
}

/// An authenticated device, with the settings from its CONNECT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeviceLogin {
    pub(crate) device: TwinId,
    pub(crate) dialect: TopicDialect,
    /// Whether the device has connected to Azure's provisioning service, only to look up its hub.
    pub(crate) is_provisioning: bool,
    /// The device asks for a clean session, without state from earlier connections.
    pub(crate) clean: bool,
    /// The device's will. Its topic is a plain topic, even in Azure's dialect.
    pub(crate) will: Option<MqttWill>,
    /// The keep-alive timeout: a device that is silent for this long is disconnected.
    pub(crate) silence_max: Duration,
    /// The credentials with which the device logged in.
    pub(crate) admission: LoginEvidence,
    /// The model id that the device declares, or an empty string.
    pub(crate) model_id: String,
}

/// Why a CONNECT is refused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ConnectRefusal {
    pub(crate) denial: ConnackFailure,
    /// The id that the client claims.
    pub(crate) device: String,
    /// The explanation for the log and the audit log.
    pub(crate) why: String,
}

/// The keys, certificates and time against which devices are authenticated.
pub(crate) struct LoginContext<'a> {
    pub(crate) keys: Option<MasterKey>,
    pub(crate) certificates: &'a dyn CredentialLookup,
    /// The result of verifying the client's certificate against the group CAs. See
    /// [`TlsClient::issued`](crate::TlsClient::issued).
    pub(crate) issued: Option<&'a IssuedCertificate>,
    pub(crate) now: WallTime,
}

impl LoginContext<'_> {
    /// Returns evidence that a group's CA issued the client's certificate for this device, or an error if verification
    /// failed. Returns `None` if `issued` is `None`, as when the client has no certificate or no group has a CA.
    fn issued_for(&self, device: &TwinId) -> Option<Result<GroupEvidence, String>> {
        Some(self.issued?.clone().and_then(|(name, authorities)| {
            if name != device.as_str() {
                return Err(format!("the certificate's common name {name:?} is not the device's id"));
            }
            Ok(GroupEvidence::Authorities(authorities))
        }))
    }

    fn check_certificate(&self, shown: CertificateKey, registered: &AuthenticationMethod) -> Result<(), String> {
        let is_its = match registered {
            AuthenticationMethod::Certificate(sha256) => *sha256 == shown.sha256,
            AuthenticationMethod::Thumbprints(thumbprints) => thumbprints.iter().any(|one| shown.thumbprints.has(one)),
            AuthenticationMethod::DerivedKey | AuthenticationMethod::Keys(_) => {
                let why =
                    "the client presented a certificate and no password, but the device has no registered certificate";
                return Err(why.to_owned());
            }
        };
        if !is_its {
            return Err("the certificate is not registered for this device".to_owned());
        }
        match shown.ends_at.filter(|ends_at| *ends_at <= self.now) {
            Some(ended) => {
                let ended = rfc3339(ended);
                let now = rfc3339(self.now);
                Err(format!("the device's certificate expired at {ended} (this node's time is {now}): renew it"))
            }
            None => Ok(()),
        }
    }
}

/// Authenticates a device by its password or, if it sends no password, by its certificate.
///
/// The user name selects the dialect: `{host}/{device}/?api-version=...` for the Azure dialect, and `{device}` for the
/// plain dialect.
pub(crate) fn login(
    connect: &ConnectPacket,
    certificate: Option<CertificateKey>,
    known: &LoginContext<'_>,
) -> Result<DeviceLogin, ConnectRefusal> {
    let user = connect.user.as_deref().unwrap_or_default();
    let (dialect, id) = claimed_device(user);
    let is_provisioning = registration_id(user).is_some();
    let refused = |denial, why: String| ConnectRefusal { denial, device: id.chars().take(128).collect(), why };
    let unauthorized = |why: String| refused(ConnackFailure::Unauthorized, why);

    let device = TwinId::new(id)
        .map_err(|error| refused(ConnackFailure::Identifier, format!("invalid user name {user:?}: {error}")))?;
    if dialect == TopicDialect::Azure && *connect.client_id != *id {
        let why = format!(
            "client id {:?} does not match the device id in the user name; modules are not supported",
            connect.client_id
        );
        return Err(refused(ConnackFailure::Identifier, why));
    }

    let will = match dialect {
        // IoT Hub publishes a will only if its topic is the telemetry topic. Other wills are ignored, not refused, so
        // that existing firmware can connect.
        TopicDialect::Azure => connect.will.as_ref().and_then(|will| azure::telemetry_will(will, &device)),
        TopicDialect::Plain => connect.will.clone(),
    };
    if let Some(MqttWill { qos, topic, payload }) = &will {
        if !plain::parse_topic(topic, &device).is_some_and(|kind| kind.can_be_will()) {
            let topic = &**topic;
            return Err(unauthorized(format!("the device may not publish to its will topic {topic:?}")));
        }
        if *qos == QoS::Level2 {
            return Err(unauthorized("a will with QoS 2 is not supported: use QoS 1".to_owned()));
        }
        will_message(topic, payload, &device, known.now).map_err(|refusal| {
            unauthorized(format!("the will message is invalid, and could never be published: {refusal}"))
        })?;
    }

    let unavailable =
        || refused(ConnackFailure::Unavailable, "the device's keys are temporarily unavailable".to_owned());
    let credentials = known.certificates.of_device(&device).ok_or_else(unavailable)?;
    let DeviceCredentials { proof, is_disabled } = &credentials;
    let password = connect.password.as_deref().unwrap_or_default();
    let token = std::str::from_utf8(password).unwrap_or_default();

    let check = |key: &DeviceKey| {
        if is_provisioning {
            key.check_registration_token(token, &device, known.now)
        } else if dialect == TopicDialect::Azure || token.starts_with(crate::sas::SCHEME) {
            key.check_token(token, &device, known.now)
        } else if key.matches_password(password) {
            Ok(())
        } else {
            Err(TokenError::Password)
        }
    };

    // Whether a group credential admits the device is checked later, once the device's site is known.
    let may_be_in_group = || {
        let following = || known.certificates.following()?(&device, None, proof);
        Ok(*proof == AuthenticationMethod::DerivedKey || !following().ok_or_else(unavailable)?.is_empty())
    };

    let mut key = None;
    let mut thumbprints = None;
    let mut group = None;
    if let Some(certificate) = certificate.filter(|_| password.is_empty()) {
        match (known.check_certificate(certificate, proof), known.issued_for(&device), proof) {
            (Ok(()), issued, AuthenticationMethod::Thumbprints(_)) => {
                thumbprints = Some(certificate.thumbprints);
                group = issued.and_then(Result::ok);
            }
            (Ok(()), ..) => {}
            (Err(_), Some(issued), AuthenticationMethod::DerivedKey | AuthenticationMethod::Thumbprints(_))
                if may_be_in_group()? =>
            {
                group = Some(issued.map_err(unauthorized)?);
            }
            (Err(why), ..) => return Err(unauthorized(why)),
        }
    } else if proof.is_certificate() {
        return Err(unauthorized(
            "the device must authenticate with its certificate; its key is no longer accepted".to_owned(),
        ));
    } else {
        let mut keys = known.keys.as_ref().map_or_default(|master| master.accepted_keys_of(&device, proof));
        key = keys.iter().find(|key| check(key).is_ok()).cloned();
        if matches!(proof, AuthenticationMethod::Keys(_)) {
            group = key.clone().map(GroupEvidence::Key);
        }
        if key.is_none() && may_be_in_group()? {
            let group_keys = groups::keys_of(&known.certificates.groups().ok_or_else(unavailable)?, &device);
            group = group_keys.iter().find(|key| check(key).is_ok()).cloned().map(GroupEvidence::Key);
            keys.extend(group_keys);
        }
        if key.is_none() && group.is_none() {
            // Prefer the error from the key that signed the token. All other keys only report a wrong signature.
            let errors = keys.iter().filter_map(|key| check(key).err());
            let error = errors.reduce(|one, other| if one == TokenError::Signature { other } else { one });
            return Err(unauthorized(
                error
                    .map_or_else(|| "no device has been registered for MQTT yet".to_owned(), |error| error.to_string()),
            ));
        }
    }

    // Checked last, so that only an authenticated client learns that the device is disabled.
    if *is_disabled {
        return Err(unauthorized("the device is disabled".to_owned()));
    }

    let token_ends_at = SasToken::parse(token).map(|token| token.ends_at());
    let admission = LoginEvidence { key, thumbprints, credentials, token_ends_at, group };
    let silence_max = silence_max(connect, Duration::ZERO);
    let model_id = model_id(user);
    Ok(DeviceLogin { device, dialect, is_provisioning, clean: connect.clean, will, silence_max, admission, model_id })
}

/// Parses the dialect and the device id from a user name.
pub(crate) fn claimed_device(user: &str) -> (TopicDialect, &str) {
    match (registration_id(user), user.split_once('/')) {
        (Some(id), _) => (TopicDialect::Azure, id),
        (None, Some((_, rest))) => (TopicDialect::Azure, rest.split_once('/').map_or(rest, |(device, _)| device)),
        (None, None) => (TopicDialect::Plain, user),
    }
}

/// The `model-id` in an Azure user name; empty if it is missing or too long.
fn model_id(user: &str) -> String {
    let given = user.split_once('?').and_then(|(_, fields)| url_decoded(field(fields, "model-id")?));
    given.filter(|id| id.len() <= NOTE_BYTES_MAX).unwrap_or_default()
}

/// The keep-alive timeout: 1.5 times the client's keep-alive interval, which is first clamped between `keep_alive_min`
/// and [`KEEP_ALIVE_MAX`]. An interval of 0 counts as the maximum.
pub(crate) fn silence_max(connect: &ConnectPacket, keep_alive_min: Duration) -> Duration {
    let asked = Duration::from_secs(connect.keep_alive_seconds.into());
    let keep_alive = if asked.is_zero() { KEEP_ALIVE_MAX } else { asked.clamp(keep_alive_min, KEEP_ALIVE_MAX) };
    keep_alive.mul_f32(1.5)
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use mqtt_proto::{Protocol, TopicName};
    use twin_core::ids::SiteId;
    use twin_transports::auth::Thumbprints;

    use super::*;

    fn connect(user: &str, client: &str, password: &str) -> ConnectPacket {
        ConnectPacket {
            protocol: Protocol::V311,
            client_id: client.into(),
            user: Some(user.into()),
            password: Some(password.to_owned().into()),
            keep_alive_seconds: 60,
            clean: true,
            will: None,
        }
    }

    /// Test credentials: `lamp-7` has a certificate, `lamp-5` has thumbprints, `lamp-9` has two imported keys, and
    /// `lamp-4` is disabled.
    struct Lamp;

    impl CredentialLookup for Lamp {
        fn of_device(&self, device: &TwinId) -> Option<DeviceCredentials> {
            let proof = match device.as_str() {
                "lamp-7" => AuthenticationMethod::Certificate([1; 32]),
                "lamp-5" => AuthenticationMethod::Thumbprints(vec![vec![9; 32], vec![1; 20]]),
                "lamp-9" => AuthenticationMethod::Keys(vec![vec![1; 20], vec![2; 20]]),
                _ => AuthenticationMethod::DerivedKey,
            };
            Some(DeviceCredentials { proof, is_disabled: device.as_str() == "lamp-4" })
        }

        fn site_of_client(&self, _: &[u8; 32]) -> Option<SiteId> {
            None
        }

        fn may_access_thing(&self, _: &[u8; 32], _: &TwinId) -> bool {
            false
        }
    }

    fn known() -> LoginContext<'static> {
        LoginContext {
            issued: None,
            keys: Some(MasterKey::new(&[7; 32])),
            certificates: &Lamp,
            now: WallTime::new(1000),
        }
    }

    #[test]
    fn certificate_authenticates_only_its_device_until_expiry() {
        let shown = |key: u8, ends_at: i64| CertificateKey {
            sha256: [key; 32],
            ends_at: Some(WallTime::new(ends_at)),
            thumbprints: Thumbprints { sha1: [key; 20], sha256: [key; 32] },
        };
        let why = |device: &str, password: &str, shown| {
            let connect = connect(&format!("hub/{device}/?api-version=1"), device, password);
            login(&connect, Some(shown), &known()).map_err(|refused| refused.why)
        };
        assert_eq!(why("lamp-7", "", shown(1, 1001)).unwrap().dialect, TopicDialect::Azure);
        assert!(login(&connect("lamp-7", "any", ""), Some(shown(1, 1001)), &known()).is_ok());
        assert!(why("lamp-7", "", shown(1, 1000)).unwrap_err().contains("expired at 1970-01-01T00:00:01"));
        assert!(why("lamp-7", "", shown(2, 1001)).unwrap_err().contains("not registered for this device"));
        assert!(why("lamp-8", "", shown(1, 1001)).unwrap_err().contains("no registered certificate"));
        assert!(why("lamp-5", "", shown(1, 1001)).is_ok() && why("lamp-5", "", shown(9, 1001)).is_ok());
        assert!(why("lamp-5", "", shown(2, 1001)).unwrap_err().contains("not registered for this device"));
        let key = MasterKey::new(&[7; 32]).device(&TwinId::new("lamp-7").unwrap()).to_base64();
        let by_key = login(&connect("lamp-7", "any", &key), None, &known()).unwrap_err();
        assert!(by_key.why.contains("key is no longer accepted"), "{by_key:?}");
    }

    #[test]
    fn plain_will_needs_an_allowed_topic_and_a_non_telemetry_azure_will_is_ignored() {
        let key = MasterKey::new(&[7; 32]).device(&TwinId::new("lamp-6").unwrap()).to_base64();
        let with = |connect: ConnectPacket, topic: &str, qos| {
            let will = MqttWill { qos, topic: TopicName::try_from(topic).unwrap(), payload: "{}".into() };
            login(&ConnectPacket { will: Some(will), ..connect }, None, &known()).map(|login| login.will.is_some())
        };
        let plain = |topic, qos| with(connect("lamp-6", "any", &key), topic, qos).map_err(|refused| refused.why);
        assert_eq!(plain("twins/lamp-6/events/gone", QoS::Level1), Ok(true));
        assert!(plain("twins/lamp-6/events/gone", QoS::Level2).unwrap_err().contains("QoS 2"));
        for other in ["twins/lamp-7/events/gone", "twins/lamp-6/desired", "gone"] {
            assert!(plain(other, QoS::Level1).unwrap_err().contains(other));
        }
        let certificate = CertificateKey {
            sha256: [1; 32],
            ends_at: None,
            thumbprints: Thumbprints { sha1: [1; 20], sha256: [1; 32] },
        };
        let will = MqttWill { qos: QoS::Level2, topic: TopicName::try_from("gone").unwrap(), payload: "x".into() };
        let azure = ConnectPacket { will: Some(will), ..connect("hub/lamp-7/?api-version=1", "lamp-7", "") };
        assert_eq!(login(&azure, Some(certificate), &known()).unwrap().will, None);
    }

    #[test]
    fn the_model_id_is_read_from_the_user_name() {
        let user = "hub/lamp-7/?api-version=2021-04-12&DeviceClientType=py&model-id=dtmi%3Aexample%3ALamp%3B1";
        assert_eq!((&*model_id(user), &*model_id("lamp-7")), ("dtmi:example:Lamp;1", ""));
    }

    #[test]
    fn plain_client_authenticates_with_the_device_key() {
        let lamp = TwinId::new("lamp-6").unwrap();
        let key = MasterKey::new(&[7; 32]).device(&lamp).to_base64();
        let login = |connect: &ConnectPacket| login(connect, None, &known());
        let known = login(&connect("lamp-6", "anything", &key)).unwrap();
        assert_eq!(
            (known.device, known.dialect, known.silence_max),
            (lamp, TopicDialect::Plain, Duration::from_secs(90))
        );
        let denial = |connect: &ConnectPacket| login(connect).unwrap_err().denial;
        assert_eq!(denial(&connect("lamp-8", "anything", &key)), ConnackFailure::Unauthorized);
        assert_eq!(denial(&connect("lamp-6", "anything", "")), ConnackFailure::Unauthorized);
        assert_eq!(denial(&connect("", "anything", &key)), ConnackFailure::Identifier);
        // Imported keys replace the derived key.
        for (key, lets_in) in [([1; 20], true), ([2; 20], true), ([3; 20], false)] {
            let key = STANDARD.encode(key);
            assert_eq!(login(&connect("lamp-9", "anything", &key)).is_ok(), lets_in);
        }
        let derived = MasterKey::new(&[7; 32]).device(&TwinId::new("lamp-9").unwrap()).to_base64();
        assert_eq!(denial(&connect("lamp-9", "anything", &derived)), ConnackFailure::Unauthorized);
        let disabled = MasterKey::new(&[7; 32]).device(&TwinId::new("lamp-4").unwrap()).to_base64();
        assert_eq!(login(&connect("lamp-4", "anything", &disabled)).unwrap_err().why, "the device is disabled");
        // Azure's dialect accepts only tokens, not the key itself, so that a stolen password expires.
        assert_eq!(denial(&connect("hub/lamp-6/?api-version=1", "lamp-6", &key)), ConnackFailure::Unauthorized);
        assert_eq!(denial(&connect("hub/lamp-6/m/?api-version=1", "lamp-6/m", &key)), ConnackFailure::Identifier);
    }
}
