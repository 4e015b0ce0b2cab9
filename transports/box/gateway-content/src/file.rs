//! `ContentFile`: a fully downloaded content, and the verification of its signature.

use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use minisign_verify::{PublicKey, Signature};
use twin_transports::frames::content::{DeliveryRequest, IndexPage};

use crate::error::ContentError;
use crate::shared::CacheShared;
use crate::stored::StoredContent;

/// A complete content that was verified when it was opened. It is not evicted while this value exists.
pub struct ContentFile {
    pub(crate) shared: Arc<CacheShared>,
    pub(crate) stored: Arc<StoredContent>,
}

/// A minisign public key. Parsed from its Base64 text, the last line of `minisign.pub`.
#[derive(Clone, Debug)]
pub struct SigningKey(PublicKey);

impl FromStr for SigningKey {
    type Err = ContentError;

    fn from_str(base64: &str) -> Result<Self, ContentError> {
        PublicKey::from_base64(base64).map(Self).map_err(invalid)
    }
}

impl ContentFile {
    /// The path of the cached file. Do not modify the file.
    pub fn path(&self) -> &Path {
        &self.stored.path
    }

    /// The file's size, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.stored.size_bytes()
    }

    /// The text of the cached minisign signature, with which a copy of the file can be verified; `None` if no signature
    /// is cached.
    pub fn signature(&self) -> Option<String> {
        self.stored.signature.lock().as_ref().map(|file| String::from_utf8_lossy(file).into_owned())
    }

    /// Verifies the content's minisign signature, and returns its trusted comment. Reads the whole file.
    ///
    /// If the cached signature fails verification and the gateway is connected, asks the node for a newer signature.
    pub async fn verify(&self, key: &SigningKey) -> Result<String, ContentError> {
        let check = |key: SigningKey| self.stored.blocking(move |stored| verify(stored, &key));
        let error = match check(key.clone()).await {
            Err(error @ ContentError::Signature(_)) => error,
            result => return result,
        };
        let request =
            DeliveryRequest::Index(self.shared.state.lock().claim(self.stored.id), self.stored.index.chunks());
        let Ok(IndexPage { signature, .. }) = self.shared.ask_for::<IndexPage>(request).await else {
            return Err(error);
        };
        if *self.stored.signature.lock() == signature {
            return Err(error);
        }
        *self.stored.signature.lock() = signature;
        self.stored.blocking(|stored| Ok(stored.save_index()?)).await?;
        check(key.clone()).await
    }
}

impl fmt::Debug for ContentFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ContentFile").field("path", &self.stored.path).finish_non_exhaustive()
    }
}

/// Verifies the signature; returns its trusted comment. Does blocking I/O.
fn verify(stored: &StoredContent, key: &SigningKey) -> Result<String, ContentError> {
    let file = stored.signature.lock().clone().ok_or_else(|| invalid("the content file has no signature"))?;
    let signature = Signature::decode(std::str::from_utf8(&file).map_err(invalid)?).map_err(invalid)?;
    let mut verifier = key.0.verify_stream(&signature).map_err(invalid)?;
    (0..stored.index.chunks()).try_for_each(|chunk| stored.verify_chunk(chunk, |part| verifier.update(part)))?;
    verifier.finalize().map_err(invalid)?;
    Ok(signature.trusted_comment().to_owned())
}

fn invalid(reason: impl fmt::Display) -> ContentError {
    ContentError::Signature(reason.to_string())
}
