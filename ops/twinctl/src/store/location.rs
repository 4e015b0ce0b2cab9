//! Parses `s3://bucket/prefix`, and opens a client for it.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};
use tokio::runtime::{Builder, Runtime};
use ureq::http::Uri;

use super::http::StoreHttpConnector;
use crate::failure::CommandError;
use crate::limits::{STORE_RETRIES_MAX, STORE_RETRY_PAUSE_MAX, STORE_RETRY_PAUSE_MIN, STORE_RETRY_TIMEOUT};

/// A bucket and a path in an object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ObjectStoreLocation {
    bucket: String,
    path: Path,
}

impl ObjectStoreLocation {
    /// Parses an `s3://` URL. Returns `None` if the text has another scheme or none.
    pub(crate) fn read(text: &str) -> Option<Result<Self, String>> {
        let rest = text.strip_prefix("s3://")?;
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() {
            return Some(Err(format!("{text:?} has no bucket; expected s3://bucket/prefix")));
        }
        // An invalid bucket name may contain a password, so the error does not repeat it.
        if !bucket.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_')) {
            return Some(Err(
                "a bucket name may contain only letters, digits, dots, hyphens and underscores; expected s3://bucket/prefix"
                    .to_owned(),
            ));
        }
        let path = Path::parse(path).map_err(|error| format!("{text:?}: {error}"));
        Some(path.map(|path| Self { bucket: bucket.to_owned(), path }))
    }

    /// Returns the location of the object `name` below this one.
    pub(crate) fn child(&self, name: &str) -> Self {
        Self { bucket: self.bucket.clone(), path: self.path.clone().join(name) }
    }

    /// Returns the location of the object `name` in the same folder.
    pub(crate) fn sibling(&self, name: &str) -> Self {
        let mut parts: Vec<_> = self.path.parts().collect();
        parts.pop();
        Self { bucket: self.bucket.clone(), path: parts.into_iter().collect::<Path>().join(name) }
    }

    /// The names of the objects directly below the location.
    pub(crate) fn list(&self) -> Result<BTreeSet<String>, CommandError> {
        let store = self.open()?;
        let listed = store.runtime.block_on(store.objects.list_with_delimiter(Some(&self.path)));
        let objects = listed.map_err(|error| failure(self, &error))?.objects;
        Ok(objects.iter().filter_map(|object| object.location.filename().map(str::to_owned)).collect())
    }

    /// The last segment of the location's path.
    pub(crate) fn name(&self) -> Option<&str> {
        self.path.filename()
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Creates a client from the environment: `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY`, `AWS_REGION`,
    /// `AWS_ENDPOINT_URL` and so on. Sends no request, and fails if there are no credentials.
    pub(crate) fn open(&self) -> Result<ObjectStoreClient, CommandError> {
        let failed = |error: object_store::Error| CommandError::Usage(format!("can't open {self}: {error}"));
        let endpoint = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"]
            .into_iter()
            .find_map(|name| std::env::var(name).ok());
        let is_plain = endpoint.as_deref().map_or(Ok(false), is_plain_endpoint)?;

        let retry = RetryConfig {
            backoff: BackoffConfig {
                init_backoff: STORE_RETRY_PAUSE_MIN,
                max_backoff: STORE_RETRY_PAUSE_MAX,
                ..BackoffConfig::default()
            },
            max_retries: STORE_RETRIES_MAX,
            retry_timeout: STORE_RETRY_TIMEOUT,
        };

        let from_env = AmazonS3Builder::from_env();
        // Check for credentials first: outside a cloud, the metadata service's address does not respond, and waiting
        // for it would take minutes.
        let is_asked_for = |name: &str| std::env::var(name).is_ok_and(|value| value.eq_ignore_ascii_case("false"));
        if !has_credentials(&from_env) && !is_asked_for(METADATA_DISABLED) {
            return Err(CommandError::Usage(format!(
                "can't open {self}: no credentials in the environment. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or, on a cloud \
                 instance with a role, set {METADATA_DISABLED}=false to use its metadata service"
            )));
        }

        let connector = StoreHttpConnector::new(!is_plain)?;
        let has_lost_answer = connector.has_lost_answer();
        let mut builder = from_env
            .with_bucket_name(&self.bucket)
            .with_allow_http(is_plain)
            .with_http_connector(connector)
            .with_retry(retry);
        if let Some(endpoint) = endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        let store = builder.build().map_err(failed)?;
        Ok(ObjectStoreClient { has_lost_answer, ..ObjectStoreClient::new(Arc::new(store), self.clone())? })
    }
}

/// The variable that controls the fallback to the instance metadata service. AWS's own tools fall back unless the
/// variable is true; `twinctl` does so only if the variable is false.
const METADATA_DISABLED: &str = "AWS_EC2_METADATA_DISABLED";

/// Returns true if credentials, or a source of credentials, are configured.
fn has_credentials(builder: &AmazonS3Builder) -> bool {
    use AmazonS3ConfigKey::{
        AccessKeyId, ContainerCredentialsFullUri, ContainerCredentialsRelativeUri, MetadataEndpoint, SecretAccessKey,
        SkipSignature, WebIdentityTokenFile,
    };
    // An access key id without its secret, or the reverse, passes this check, because the builder reports that error
    // itself.
    let places = [
        AccessKeyId,
        SecretAccessKey,
        WebIdentityTokenFile,
        ContainerCredentialsRelativeUri,
        ContainerCredentialsFullUri,
        MetadataEndpoint,
    ];
    places.iter().any(|place| builder.get_config_value(place).is_some())
        || builder.get_config_value(&SkipSignature).is_some_and(|skips| skips == "true")
}

/// Returns true if the endpoint uses plain HTTP. Fails for plain HTTP to a host other than loopback, since a backup may
/// contain the CA's key.
fn is_plain_endpoint(endpoint: &str) -> Result<bool, CommandError> {
    // The error does not repeat the URL, which may contain a password.
    let wrong = |what: &str| Err(CommandError::Usage(format!("AWS_ENDPOINT_URL {what}; expected https://host:port")));
    let Ok(uri) = endpoint.parse::<Uri>() else { return wrong("is not a URL") };
    let Some(host) = uri.host() else { return wrong("has no host") };
    if uri.authority().is_some_and(|authority| authority.as_str().contains('@')) {
        return wrong(
            "contains a user name or password: put credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        );
    }
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    let is_loopback = bare == "localhost" || bare.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    match uri.scheme_str() {
        Some("https") => Ok(false),
        Some("http") if is_loopback => Ok(true),
        Some("http") => wrong("uses http with a non-loopback host, and backups are never sent unencrypted"),
        _ => wrong("is neither http nor https"),
    }
}

impl fmt::Display for ObjectStoreLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}/{}", self.bucket, self.path)
    }
}

/// A local directory, or a location in an object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BackupLocation {
    Directory(std::path::PathBuf),
    Store(ObjectStoreLocation),
}

impl FromStr for BackupLocation {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match ObjectStoreLocation::read(text) {
            Some(location) => location.map(Self::Store),
            None if text.contains("://") => Err(format!(
                "{text:?} is neither a directory nor s3://bucket/prefix; other object stores are not supported"
            )),
            None => Ok(Self::Directory(text.into())),
        }
    }
}

/// A client for a location in an object store, with its runtime.
pub(crate) struct ObjectStoreClient {
    pub(super) objects: Arc<dyn ObjectStore>,
    pub(super) at: ObjectStoreLocation,
    pub(super) runtime: Runtime,
    /// Set when a request to create an object has an unknown outcome, so the object may exist.
    pub(super) has_lost_answer: Arc<AtomicBool>,
}

impl ObjectStoreClient {
    pub(super) fn new(objects: Arc<dyn ObjectStore>, at: ObjectStoreLocation) -> Result<Self, CommandError> {
        // One thread drives the client; the requests run on the runtime's blocking threads.
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| CommandError::Usage(format!("failed to start a thread: {error}")))?;
        Ok(Self { objects, at, runtime, has_lost_answer: Arc::default() })
    }
}

/// Explains an object store's error to the operator.
pub(super) fn reason(error: &object_store::Error) -> String {
    match error {
        object_store::Error::NotFound { .. } => "no such object".to_owned(),
        object_store::Error::AlreadyExists { .. } => {
            "the object already exists; a backup never overwrites one".to_owned()
        }
        other => chain(other),
    }
}

pub(super) fn failure(at: &ObjectStoreLocation, error: &object_store::Error) -> CommandError {
    CommandError::Store { url: at.to_string(), reason: reason(error) }
}

fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text.replace(['\n', '\r'], " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_is_a_bucket_and_a_prefix() {
        let read = |text: &str| ObjectStoreLocation::read(text).map(|read| read.map(|location| location.to_string()));
        assert_eq!(read("s3://backups/nodes/a"), Some(Ok("s3://backups/nodes/a".to_owned())));
        assert_eq!(read("s3://backups"), Some(Ok("s3://backups/".to_owned())));
        assert_eq!(read("./backups"), None);
        assert!(read("s3://").is_some_and(|read| read.is_err()));
        let child = ObjectStoreLocation::read("s3://b/p/").unwrap().unwrap().child("x.twinbackup");
        assert_eq!((child.to_string().as_str(), child.name()), ("s3://b/p/x.twinbackup", Some("x.twinbackup")));
        assert!("gs://b/p".parse::<BackupLocation>().is_err());
        let told = read("s3://me:secret@b/p").unwrap().unwrap_err();
        assert!(!told.contains("secret"), "{told}");
        assert_eq!("backups".parse(), Ok(BackupLocation::Directory("backups".into())));
    }

    #[test]
    fn endpoint_must_be_https_unless_loopback() {
        for plain in ["http://127.0.0.1:9000", "http://localhost:9000/", "http://[::1]:9000"] {
            assert!(is_plain_endpoint(plain).unwrap(), "{plain}");
        }
        assert!(!is_plain_endpoint("https://store.example:9000/x").unwrap());
        for wrong in [
            "nonsense",
            "",
            "http://",
            "ftp://127.0.0.1",
            "http://10.0.0.1:9000",
            "https://me:secret@store.example",
            "\n",
        ] {
            let told = is_plain_endpoint(wrong).expect_err(wrong).to_string();
            assert!(told.contains("AWS_ENDPOINT_URL") && !told.contains("secret"), "{told}");
        }
    }
}
