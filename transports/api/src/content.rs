//! Downloads of content files by a site's gateways, and the format check of content signatures.

use serde::{Deserialize, Serialize};

/// Checks that a signature file is in a format that gateways can verify. This also keeps a secret key from being
/// published by mistake.
///
/// # Errors
/// Returns a message for the user if the file is not a minisign signature, or is in minisign's legacy format.
pub fn check_signature(file: &[u8]) -> Result<(), &'static str> {
    let is_base64 = |line: &str, length| {
        line.len() == length && line.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
    };
    let lines: Vec<&str> = std::str::from_utf8(file).unwrap_or_default().lines().take(4).collect();
    let signature = match lines[..] {
        [_, signature, comment, global]
            if is_base64(signature, 100) && comment.starts_with("trusted comment: ") && is_base64(global, 88) =>
        {
            signature
        }
        _ => "",
    };
    // The Base64 text begins with the algorithm. `ED` (encoded as `RU`) signs the file's hash. `Ed` (`RW`) signs the
    // whole file, which a box would have to hold in memory.
    match signature.get(..2) {
        Some("RU") => Ok(()),
        Some("RW") => Err("gateways cannot verify minisign's legacy format: sign again with `minisign -SHm FILE`"),
        _ => Err("this is not a minisign signature: send the .minisig file that `minisign -Sm FILE` writes"),
    }
}

/// The transfers of content files to a site's gateways.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct SiteContent {
    /// The site's rate limit for content downloads, in bytes per second; null if there is no limit.
    pub bytes_per_second: Option<u64>,
    /// Number of connected gateways that have a content cache.
    pub gateways: usize,
    /// When `lineBytes` and `copiedBytes` started counting. Both are reset when the site's cell gets a new leader.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub since: String,
    /// Bytes of content sent over the site's internet connection.
    pub line_bytes: u64,
    /// Bytes that gateways copied from their neighbours.
    pub copied_bytes: u64,
    /// The unfinished downloads, at most 16 for each gateway.
    pub items: Vec<ContentTransfer>,
}

/// A gateway's unfinished download of a content file.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ContentTransfer {
    /// The content's SHA-256.
    pub sha256: String,
    /// The content's file name, if known.
    pub name: Option<String>,
    /// The content's size, if known.
    pub size_bytes: Option<u64>,
    /// The gateway that is downloading the content.
    pub gateway: String,
    /// Number of bytes that the gateway has downloaded and verified.
    pub have_bytes: u64,
    /// True if the content is only being prefetched for a bulk change.
    pub prefetch: bool,
    /// The download's state: `fetching`, `copying`, `waiting`, `paused`, `no-room`, `missing`, `not-named` or
    /// `disk-failed`.
    pub state: String,
    /// In the state `copying`: the neighbouring gateway that the content is copied from.
    pub from: Option<String>,
    /// In the state `no-room`: the number of bytes that the gateway's cache can free.
    pub free_bytes: Option<u64>,
}

/// The rate limit for a site's content downloads.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ContentRate {
    /// The limit in bytes per second, at least 8000. 0 pauses downloads, and null uses the site's spare bandwidth.
    #[serde(deserialize_with = "Option::deserialize")]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub bytes_per_second: Option<u64>,
}
