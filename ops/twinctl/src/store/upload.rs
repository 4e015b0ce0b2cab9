//! Streams an object to a store in parts.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use object_store::{ObjectStoreExt as _, PutPayload};
use tokio::task::JoinHandle;

use super::location::{ObjectStoreClient, ObjectStoreLocation, failure, reason};
use super::unfinished::UploadAbortGuard;
use crate::failure::CommandError;
use crate::limits::{STORE_PART_BYTES_MAX, STORE_PART_BYTES_MIN, STORE_PARTS_IN_FLIGHT_MAX, STORE_PARTS_MAX};

/// The object's name and estimated size, from the head of the stream.
#[derive(Debug)]
pub(crate) struct ObjectUploadPlan {
    /// The object's name.
    pub(crate) name: String,
    /// The estimated size in bytes.
    pub(crate) bytes_estimate: u64,
}

/// An upload in progress. An unfinished upload creates no object: it is aborted on drop, and by a signal.
///
/// **Invariant:** only the part being filled and the parts in flight are in memory, however large the object is. All
/// parts but the last have the same size, as some stores require.
pub(crate) struct ObjectUpload {
    store: ObjectStoreClient,
    /// Set when the backup's manifest has been read from the start of the stream, before the first part is full.
    plan: Arc<OnceLock<ObjectUploadPlan>>,
    filled: Vec<u8>,
    parts: usize,
    unfinished: UploadAbortGuard,
    under_way: VecDeque<JoinHandle<object_store::Result<()>>>,
}

impl ObjectUpload {
    /// Starts an upload below the client's location, under the name that `plan` will provide.
    pub(crate) fn new(store: ObjectStoreClient, plan: Arc<OnceLock<ObjectUploadPlan>>) -> Result<Self, CommandError> {
        let unfinished = UploadAbortGuard::new(&store.runtime)
            .map_err(|error| CommandError::Usage(format!("failed to install signal handlers: {error}")))?;
        Ok(Self { store, plan, filled: Vec::new(), parts: 0, unfinished, under_way: VecDeque::new() })
    }

    /// Returns the upload's destination: the object once its name is known, and until then its folder.
    pub(crate) fn at(&self) -> ObjectStoreLocation {
        self.plan.get().map_or_else(|| self.store.at.clone(), |plan| self.store.at.child(&plan.name))
    }

    /// Buffers bytes, and sends each full part. Blocks while too many parts are in flight.
    pub(crate) fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let part_bytes = self.part_bytes();
            let (now, later) = bytes.split_at((part_bytes - self.filled.len()).min(bytes.len()));
            self.filled.extend_from_slice(now);
            bytes = later;
            if self.filled.len() == part_bytes {
                if self.parts == STORE_PARTS_MAX - 1 {
                    let parts = format!("{STORE_PARTS_MAX} parts of {part_bytes} bytes");
                    return Err(io::Error::other(format!(
                        "the backup exceeds the upload limit of {parts} (twice its estimated size)"
                    )));
                }
                self.send_part().map_err(|error| io::Error::other(reason(&error)))?;
            }
        }
        Ok(())
    }

    /// Completes the object, and returns its location. The caller must have written and verified all bytes.
    pub(crate) fn finish(mut self) -> Result<ObjectStoreLocation, CommandError> {
        let at = self.at();
        self.try_finish(&at).map_err(|error| self.failure(&at, error))?;
        Ok(at)
    }

    /// Converts an object store error into a command error. After a lost response, `AlreadyExists` or `NotFound` from
    /// the retry may mean that the first attempt created the object, so the error then says that the backup may be
    /// complete.
    fn failure(&self, at: &ObjectStoreLocation, error: object_store::Error) -> CommandError {
        let error = never_replaced(error);
        let may_be_there =
            matches!(error, object_store::Error::AlreadyExists { .. } | object_store::Error::NotFound { .. });
        if !may_be_there || !self.store.has_lost_answer.load(Ordering::Relaxed) {
            return failure(at, &error);
        }
        let reason = "a response from the object store was lost, so the backup may already be complete; verify it with `twinctl backup-fetch`";
        CommandError::Store { url: at.to_string(), reason: reason.to_owned() }
    }

    fn try_finish(&mut self, at: &ObjectStoreLocation) -> object_store::Result<()> {
        let rest = PutPayload::from(std::mem::take(&mut self.filled));
        if self.parts == 0 {
            let put = async { self.store.objects.put(at.path(), rest).await.map(|_| ()) };
            return self.store.runtime.block_on(self.unfinished.finish_by(put));
        }
        if rest.content_length() > 0 {
            self.put_part(rest)?;
        }
        self.settle(0)?;
        self.store.runtime.block_on(self.unfinished.complete())
    }

    /// Returns the part size. Allows for twice the estimated object size, since rows that change during the backup are
    /// sent again.
    fn part_bytes(&self) -> usize {
        let expected = self.plan.get().map_or(0, |plan| plan.bytes_estimate.saturating_mul(2));
        let needed = usize::try_from(expected.div_ceil(STORE_PARTS_MAX as u64)).unwrap_or(usize::MAX);
        needed.clamp(STORE_PART_BYTES_MIN, STORE_PART_BYTES_MAX)
    }

    fn send_part(&mut self) -> object_store::Result<()> {
        let part = std::mem::take(&mut self.filled);
        self.put_part(part.into())
    }

    fn put_part(&mut self, part: PutPayload) -> object_store::Result<()> {
        self.settle(STORE_PARTS_IN_FLIGHT_MAX - 1)?;
        let at = self.at();
        let sent = self.store.runtime.block_on(self.unfinished.put_part(&*self.store.objects, at.path(), part))?;
        self.parts += 1;
        self.under_way.push_back(self.store.runtime.spawn(sent));
        Ok(())
    }

    /// Waits until at most `left` parts are in flight.
    fn settle(&mut self, left: usize) -> object_store::Result<()> {
        while self.under_way.len() > left {
            let Some(part) = self.under_way.pop_front() else { break };
            let sent = self.store.runtime.block_on(part);
            sent.map_err(|source| object_store::Error::JoinError { source })??;
        }
        Ok(())
    }
}

/// Converts a failed precondition into `AlreadyExists`, since objects are created with `If-None-Match: *`.
fn never_replaced(error: object_store::Error) -> object_store::Error {
    match error {
        object_store::Error::Precondition { path, source } => object_store::Error::AlreadyExists { path, source },
        other => other,
    }
}

impl Drop for ObjectUpload {
    fn drop(&mut self) {
        for part in self.under_way.drain(..) {
            part.abort();
        }
        if let Err(error) = self.store.runtime.block_on(self.unfinished.abort()) {
            // The uploaded parts are left for the object store's lifecycle rule to remove.
            eprintln!("twinctl: failed to abort the unfinished upload to {}: {error}", self.at());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use object_store::memory::InMemory;

    use super::super::ObjectDownload;
    use super::*;

    fn place() -> ObjectStoreLocation {
        ObjectStoreLocation::read("s3://bucket/prefix").unwrap().unwrap()
    }

    fn upload(objects: &Arc<InMemory>, name: &str, bytes_estimate: u64) -> ObjectUpload {
        let plan = Arc::new(OnceLock::from(ObjectUploadPlan { name: name.to_owned(), bytes_estimate }));
        ObjectUpload::new(ObjectStoreClient::new(objects.clone(), place()).unwrap(), plan).unwrap()
    }

    #[test]
    fn multipart_upload_round_trips() {
        let objects = Arc::new(InMemory::new());
        let part = STORE_PART_BYTES_MIN;
        for (name, bytes) in [("none", 0), ("small", 1000), ("even", part * 2), ("large", part * 3 + 7)] {
            let content: Vec<u8> = (0..bytes).map(|at| (at % 251) as u8).collect();
            let mut to = upload(&objects, name, 0);
            for piece in content.chunks(100_003) {
                to.write(piece).unwrap();
                assert!(to.filled.len() < part && to.under_way.len() <= STORE_PARTS_IN_FLIGHT_MAX);
            }
            let at = to.finish().unwrap();
            let mut back = Vec::new();
            ObjectDownload::open(ObjectStoreClient::new(objects.clone(), at).unwrap())
                .unwrap()
                .read_to_end(&mut back)
                .unwrap();
            assert!(back == content, "{name}");
        }
    }

    #[test]
    fn parts_are_as_large_as_twice_the_estimate_needs() {
        let objects = Arc::new(InMemory::new());
        for estimate in [0, 1 << 30, 100 << 30, 1 << 40] {
            let part = upload(&objects, "a", estimate).part_bytes() as u64;
            assert!(part * STORE_PARTS_MAX as u64 >= estimate * 2, "{estimate}: {part}");
        }
        assert_eq!(upload(&objects, "a", 1 << 30).part_bytes(), STORE_PART_BYTES_MIN);
        assert_eq!(upload(&objects, "a", u64::MAX).part_bytes(), STORE_PART_BYTES_MAX);
    }

    #[test]
    fn unfinished_upload_creates_no_object() {
        let objects = Arc::new(InMemory::new());
        let mut half = upload(&objects, "half", 0);
        half.write(&vec![7; STORE_PART_BYTES_MIN * 2]).unwrap();
        let at = half.at();
        drop(half);
        let gone = ObjectDownload::open(ObjectStoreClient::new(objects, at).unwrap()).err().unwrap();
        assert!(gone.to_string().contains("no such object"), "{gone}");
    }
}
