//! The credentials with which a gateway authenticates to its site. The gateway's owner receives them only once, from
//! `twinctl gateway add` or the REST API.
//!
//! [`super::credentials_format`] defines their text format, and [`super::credentials_file`] loads and saves them.

use std::path::PathBuf;

use twin_core::ids::{GatewayId, GatewayName, SiteId};
use twin_small_file::SmallFileError;

use super::credentials_format::{FORMAT_VERSION, FORMAT_VERSION_CERTIFICATE};
use super::identity::Identity;
use super::secret::SecretError;

/// The credentials with which a gateway authenticates to its site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// The gateway's site.
    pub site: SiteId,
    /// The gateway's name in the site.
    pub name: GatewayName,
    /// The cluster's product key, which must match the node's.
    pub product_key: String,
    /// The secret or certificate with which the gateway authenticates.
    pub identity: Identity,
    /// The CA certificate that signs the node's certificate, in PEM format. No other CA is trusted.
    pub ca: String,
    /// The name in the node's certificate.
    pub server_name: String,
    /// The file that the credentials were loaded from, which [`Self::renewed`] rereads.
    pub file: Option<PathBuf>,
}

impl Credentials {
    /// The id of the gateway that the credentials belong to.
    pub fn gateway(&self) -> GatewayId {
        GatewayId { site: self.site.clone(), name: self.name.clone() }
    }
}

/// Why credentials could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The file could not be read or written.
    #[error("credentials file {path}: {source}")]
    File {
        /// The file's path.
        path: PathBuf,
        /// The underlying file error.
        source: SmallFileError,
    },
    /// The text is not a credentials file.
    #[error("invalid gateway credentials: {message}; create new credentials with `twinctl gateway add`")]
    Format {
        /// Description of the format error.
        message: String,
    },
    /// The file's format version is not supported.
    #[error(
        "the credentials have format version {found}, but this release reads {FORMAT_VERSION} and {FORMAT_VERSION_CERTIFICATE}"
    )]
    Version {
        /// The version found.
        found: u32,
    },
    /// The secret has the wrong length.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The CA certificate is invalid.
    #[error(
        "field \"ca\" must be the node's CA certificate in PEM format ({message}); create new credentials with \
         `twinctl gateway add`"
    )]
    Ca {
        /// The reason why the CA certificate is unusable.
        message: String,
    },
    /// The gateway's certificate is unusable.
    #[error("the gateway's certificate cannot be used: {message}")]
    Certificate {
        /// The reason why the certificate is unusable.
        message: String,
    },
    /// The certificate's private key is unusable.
    #[error("the private key of the gateway's certificate cannot be used: {message}")]
    Key {
        /// The reason why the key is unusable.
        message: String,
    },
    /// The file now holds another gateway's credentials.
    #[error(
        "the credentials now belong to gateway {found}, but this process is running as {expected}: restart it to switch"
    )]
    OtherGateway {
        /// The gateway that the credentials name now.
        found: GatewayId,
        /// The gateway that the credentials named before.
        expected: GatewayId,
    },
    /// A file's content is invalid.
    #[error("credentials file {path}: {source}")]
    Content {
        /// The file's path.
        path: PathBuf,
        /// The error in the file's content.
        source: Box<CredentialsError>,
    },
}
