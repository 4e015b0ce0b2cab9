//! Files of random bytes, and their upload.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use http::Method;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use ring::digest::{Context, SHA256};
use twin_client::{ApiPath, Request};
use twin_core::content::ContentId;

use crate::rest::NodeRestClient;
use crate::wait::until;

/// Size of the blocks in which a file is generated, in bytes.
const BLOCK_BYTES: u64 = 256 * 1024;

/// A generated file.
#[derive(Clone, Debug)]
pub(super) struct SourceFile {
    pub(super) id: ContentId,
    pub(super) size_bytes: u64,
    /// The file's name in its directory.
    pub(super) name: String,
    pub(super) path: PathBuf,
}

impl SourceFile {
    /// Writes a file whose name and bytes are derived from `number`.
    pub(super) fn generate(dir: &Path, number: u64, size_bytes: u64) -> anyhow::Result<Self> {
        let name = format!("{number}.bin");
        let path = dir.join(&name);
        let mut file = File::create(&path)?;
        let mut random = SmallRng::seed_from_u64(number);
        let mut hash = Context::new(&SHA256);
        let mut block = Vec::new();
        let mut left = size_bytes;
        while left > 0 {
            block.resize(left.min(BLOCK_BYTES) as usize, 0_u8);
            for word in block.chunks_mut(size_of::<u64>()) {
                let length = word.len();
                word.copy_from_slice(&random.random::<u64>().to_le_bytes()[..length]);
            }
            hash.update(&block);
            file.write_all(&block)?;
            left -= block.len() as u64;
        }
        let id = ContentId::from_slice(hash.finish().as_ref()).context("a SHA-256 of the wrong length")?;
        Ok(Self { id, size_bytes, name, path })
    }

    /// The string by which a twin refers to the file.
    pub(super) fn reference(&self) -> String {
        format!("content/{}", self.id)
    }

    /// The file's path in the REST API.
    pub(super) fn route(&self) -> ApiPath {
        ApiPath::root(&format!("api/v1/content/{}", self.id))
    }

    /// Makes one upload attempt. `Ok` means that the node has acknowledged the file.
    pub(super) fn try_upload(&self, rest: &NodeRestClient, timeout: Duration) -> anyhow::Result<()> {
        let request = Request::new(Method::PUT, self.route()).file("application/octet-stream", &self.path);
        rest.client().send(&request.timeout(timeout))?;
        Ok(())
    }

    /// Retries the upload until the node acknowledges the file.
    pub(super) fn upload(&self, rest: &NodeRestClient, timeout: Duration) -> anyhow::Result<()> {
        until(&format!("the upload of {}", self.name), timeout, || self.try_upload(rest, timeout))
    }
}

/// Generates and uploads one file for each size.
pub(super) fn upload_files(
    rest: &NodeRestClient,
    dir: &Path,
    sizes_bytes: impl IntoIterator<Item = u64>,
    timeout: Duration,
) -> anyhow::Result<Vec<SourceFile>> {
    let mut files = Vec::new();
    for size_bytes in sizes_bytes {
        let file = SourceFile::generate(dir, files.len() as u64, size_bytes)?;
        file.upload(rest, timeout)?;
        files.push(file);
    }
    Ok(files)
}
