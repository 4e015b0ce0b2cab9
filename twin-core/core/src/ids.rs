//! Names of twins, sites and gateways. Names can be created only through constructors, which validate them.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limits::DEFINITION_NAME_BYTES_MAX;
use crate::limits::{
    CHANGE_ID_BYTES_MAX, GATEWAY_NAME_BYTES_MAX, IDEMPOTENCY_KEY_BYTES_MAX, SITE_ID_BYTES_MAX, TOKEN_NAME_BYTES_MAX,
    TWIN_ID_BYTES_MAX,
};

/// The gateway name under which a node serves a site's MQTT devices.
pub const MQTT_GATEWAY: &str = "mqtt";

/// Why a name is invalid. The message gives the value and the rule that it violates.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    /// The name is empty or too long.
    #[error("{} must have 1 to {max} characters, but this one has {length}", with_article(what))]
    Length {
        /// The kind of name, such as "twin id".
        what: &'static str,
        /// Length found, in bytes.
        length: usize,
        /// Maximum length, in bytes.
        max: usize,
    },
    /// A character outside the allowed set.
    #[error("{character:?} at byte {at} is not allowed in {}; use only {allowed}", with_article(what))]
    Character {
        /// The kind of name, such as "twin id".
        what: &'static str,
        /// The offending character.
        character: char,
        /// The character's byte offset.
        at: usize,
        /// A human-readable list of the allowed characters.
        allowed: &'static str,
    },
    /// The name is `.` or `..`, which cannot be a segment of a URL path.
    #[error("{what} {value:?} is not allowed: URLs treat it as a relative path")]
    Dots {
        /// The kind of name, such as "twin id".
        what: &'static str,
        /// The refused name.
        value: String,
    },
}

fn with_article(what: &str) -> String {
    let article = if what.starts_with(['a', 'e', 'i', 'o', 'u']) { "an" } else { "a" };
    format!("{article} {what}")
}

fn validate(
    what: &'static str,
    text: &str,
    max: usize,
    allowed: &'static str,
    permits: fn(char) -> bool,
) -> Result<(), IdError> {
    if text.is_empty() || text.len() > max {
        return Err(IdError::Length { what, length: text.len(), max });
    }
    if let Some((at, character)) = text.char_indices().find(|(_, c)| !permits(*c)) {
        return Err(IdError::Character { what, character, at, allowed });
    }
    if text == "." || text == ".." {
        return Err(IdError::Dots { what, value: text.to_owned() });
    }
    Ok(())
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $what:literal, $max:expr, $allowed:literal, $permits:expr) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Creates the name, validating the text.
            pub fn new(text: &str) -> Result<Self, IdError> {
                validate($what, text, $max, $allowed, $permits)?;
                Ok(Self(text.into()))
            }

            /// The name as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl std::str::FromStr for $name {
            type Err = IdError;
            fn from_str(text: &str) -> Result<Self, IdError> {
                Self::new(text)
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({:?})", stringify!($name), &*self.0)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = std::borrow::Cow::<'de, str>::deserialize(deserializer)?;
                Self::new(&text).map_err(serde::de::Error::custom)
            }
        }
    };
}

name!(
    /// The id of a device's twin: 1-128 characters of `A-Z a-z 0-9 - . _ % # * ? ! ( ) , : ; = @ $ ' +`, but not `.` or
    /// `..`. These are the characters of Azure IoT Hub device ids, so that fleets can migrate.
    TwinId,
    "twin id",
    TWIN_ID_BYTES_MAX,
    "A-Z a-z 0-9 - . _ % # * ? ! ( ) , : ; = @ $ ' +",
    |c| c.is_ascii_alphanumeric() || "-._%#*?!(),:;=@$'+".contains(c)
);

name!(
    /// The id of a site: one LAN, usually a store. 1-64 characters of `A-Z a-z 0-9 - . _`.
    SiteId,
    "site id",
    SITE_ID_BYTES_MAX,
    "A-Z a-z 0-9 - . _",
    |c| c.is_ascii_alphanumeric() || "-._".contains(c)
);

name!(
    /// The name of a gateway, unique within its site. 1-64 characters of `A-Z a-z 0-9 - . _`.
    GatewayName,
    "gateway name",
    GATEWAY_NAME_BYTES_MAX,
    "A-Z a-z 0-9 - . _",
    |c| c.is_ascii_alphanumeric() || "-._".contains(c)
);

name!(
    /// The name of an admin token, shown in listings and in the audit log. 1-64 characters of `A-Z a-z 0-9 - . _`.
    TokenName,
    "token name",
    TOKEN_NAME_BYTES_MAX,
    "A-Z a-z 0-9 - . _",
    |c| c.is_ascii_alphanumeric() || "-._".contains(c)
);

name!(
    /// The user-facing id of a multi-twin change. 1-64 characters of `A-Z a-z 0-9 - . _`.
    ChangeId,
    "change id",
    CHANGE_ID_BYTES_MAX,
    "A-Z a-z 0-9 - . _",
    |c| c.is_ascii_alphanumeric() || "-._".contains(c)
);

name!(
    /// The name of a definition, such as a rule, filter, series, sink, template or behaviour, or of a reminder or call.
    /// 1-64 characters of `A-Z a-z 0-9 - . _`.
    DefinitionName,
    "name",
    DEFINITION_NAME_BYTES_MAX,
    "A-Z a-z 0-9 - . _",
    |c| c.is_ascii_alphanumeric() || "-._".contains(c)
);

name!(
    /// A key that a client chooses for one change or method call, and repeats in each retry. 1-64 visible ASCII
    /// characters except `"` and `\`, and not `.` or `..`.
    IdempotencyKey,
    "idempotency key",
    IDEMPOTENCY_KEY_BYTES_MAX,
    "visible ASCII characters except \" and \\",
    |c| c.is_ascii_graphic() && !matches!(c, '"' | '\\')
);

impl SiteId {
    /// Returns the id of the site `default`, which always exists.
    pub fn default_site() -> Self {
        Self("default".into())
    }

    /// A placeholder for the id of a site that must not be disclosed to the recipient.
    pub(crate) fn undisclosed() -> Self {
        Self("undisclosed".into())
    }
}

/// The id of a gateway: its site and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GatewayId {
    /// The site that the gateway belongs to.
    pub site: SiteId,
    /// The gateway's name within the site.
    pub name: GatewayName,
}

impl GatewayId {
    /// The id of the twin of the gateway's box: `NAME@SITE`. Fails if that is too long.
    pub fn box_twin(&self) -> Result<TwinId, IdError> {
        TwinId::new(&format!("{}@{}", self.name, self.site))
    }

    /// Parses the id of a box's twin, `NAME@SITE`, into the gateway's id. The gateway need not exist.
    pub fn of_box_twin(twin: &TwinId) -> Option<Self> {
        let (name, site) = twin.as_str().split_once('@')?;
        Some(Self { site: SiteId::new(site).ok()?, name: GatewayName::new(name).ok()? })
    }
}

impl TwinId {
    /// Does the id have the form of a [box's twin](GatewayId::box_twin) in this site? The gateway need not exist.
    pub fn is_of_box_in(&self, site: &SiteId) -> bool {
        GatewayId::of_box_twin(self).is_some_and(|gateway| gateway.site == *site)
    }

    /// Is this the id of the twin that stands in for a device during its move to another site: `moving:` and 32
    /// hexadecimal digits?
    pub fn is_move_placeholder(&self) -> bool {
        let hash = self.as_str().strip_prefix("moving:");
        hash.is_some_and(|hash| hash.len() == 32 && hash.bytes().all(|digit| digit.is_ascii_hexdigit()))
    }
}

impl fmt::Display for GatewayId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.site, self.name)
    }
}
