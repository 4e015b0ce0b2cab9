//! A script or module, identified by its hash.

use std::sync::Arc;

use bytes::Bytes;
use ring::digest::{SHA256, digest};

use crate::failure::{Failure, FailureKind, Fault};
use crate::limits::CODE_BYTES_MAX;

/// The language of [`Code`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    /// A script or ES module, run by QuickJS.
    JavaScript,
    /// A WebAssembly module in the binary format, run by wasmi.
    Wasm,
}

impl Language {
    pub(crate) fn of(code: &[u8]) -> Self {
        if code.starts_with(b"\0asm") { Self::Wasm } else { Self::JavaScript }
    }
}

/// The code of a behaviour. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Code {
    name: Arc<str>,
    bytes: Bytes,
    sha256: [u8; 32],
}

impl Code {
    /// Creates code from its bytes. `name` identifies the script in errors. A WebAssembly module is recognised by its
    /// magic bytes; anything else must be UTF-8 JavaScript.
    ///
    /// The code is not parsed here, as that is done only in the child: see [`Runner::check`](crate::Runner::check).
    pub fn new(name: &str, bytes: Bytes) -> Result<Self, Failure> {
        let invalid = |message: &str| Err(Fault::new(FailureKind::Invalid, message).in_script(name));
        if bytes.len() > CODE_BYTES_MAX {
            return invalid(&format!("the code has {} bytes; the limit is {CODE_BYTES_MAX}", bytes.len()));
        }
        if Language::of(&bytes) == Language::JavaScript && str::from_utf8(&bytes).is_err() {
            return invalid("the code is neither a WebAssembly module nor JavaScript in UTF-8");
        }
        let mut sha256 = [0; 32];
        sha256.copy_from_slice(digest(&SHA256, &bytes).as_ref());
        Ok(Self { name: name.into(), bytes, sha256 })
    }

    /// The language, as recognised from the bytes.
    pub fn language(&self) -> Language {
        Language::of(&self.bytes)
    }

    /// The SHA-256 hash of the bytes.
    pub fn sha256(&self) -> [u8; 32] {
        self.sha256
    }

    /// The script or module.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }
}
