//! Aborts incomplete multipart uploads. Otherwise their parts stay in the object store, where they cost money and
//! appear in no object listing.

use std::io::{self, Write as _};
use std::sync::Arc;

use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, PutPayload, UploadPart};
use tokio::runtime::Runtime;
use tokio::sync::Mutex;

use crate::signals::TerminationSignals;

/// Aborts an upload when a signal ends the program.
#[derive(Clone)]
pub(super) struct UploadAbortGuard(Arc<Mutex<MultipartUploadState>>);

#[derive(Default)]
struct MultipartUploadState {
    /// The multipart upload in progress, if any.
    multipart: Option<Box<dyn MultipartUpload>>,
    /// The object has been created.
    is_complete: bool,
}

impl UploadAbortGuard {
    /// Installs handlers for termination signals. The first signal aborts the upload and exits, and a second exits at
    /// once. If the object is already complete, the first signal is ignored and the command finishes as usual.
    pub(super) fn new(runtime: &Runtime) -> io::Result<Self> {
        let this = Self(Arc::default());
        let watched = this.clone();
        let mut signals = {
            let _on_it = runtime.enter();
            TerminationSignals::new()?
        };
        runtime.spawn(async move {
            let exit_code = signals.next().await;
            tokio::select! {
                () = watched.end(exit_code) => {}
                exit_code = signals.next() => std::process::exit(exit_code),
            }
        });
        Ok(this)
    }

    /// Aborts the upload and exits the process, unless the object is already complete.
    async fn end(&self, exit_code: i32) {
        // The lock is held until exit, so that no new upload can start.
        let mut state = self.0.lock().await;
        if state.is_complete {
            return;
        }
        let what = match abort(&mut state).await {
            Ok(()) => "no backup was saved".to_owned(),
            Err(error) => format!("failed to abort the unfinished upload: {error}"),
        };
        // Exit even if standard error is closed.
        let _ = writeln!(io::stderr(), "twinctl: interrupted; {what}");
        std::process::exit(exit_code);
    }

    /// Starts sending a part. The first part starts the multipart upload.
    pub(super) async fn put_part(
        &self,
        objects: &dyn ObjectStore,
        at: &Path,
        part: PutPayload,
    ) -> object_store::Result<UploadPart> {
        let mut state = self.0.lock().await;
        let mut multipart = match state.multipart.take() {
            Some(begun) => begun,
            None => objects.put_multipart_opts(at, object_store::PutMultipartOptions::default()).await?,
        };
        let sent = multipart.put_part(part);
        state.multipart = Some(multipart);
        Ok(sent)
    }

    /// Completes the multipart upload.
    pub(super) async fn complete(&self) -> object_store::Result<()> {
        let mut state = self.0.lock().await;
        if let Some(multipart) = &mut state.multipart {
            multipart.complete().await?;
        }
        *state = MultipartUploadState { multipart: None, is_complete: true };
        Ok(())
    }

    /// Creates the object with a single PUT.
    pub(super) async fn finish_by(
        &self,
        put: impl Future<Output = object_store::Result<()>>,
    ) -> object_store::Result<()> {
        let mut state = self.0.lock().await;
        put.await?;
        state.is_complete = true;
        Ok(())
    }

    /// Aborts the multipart upload, if there is one.
    pub(super) async fn abort(&self) -> object_store::Result<()> {
        abort(&mut *self.0.lock().await).await
    }
}

async fn abort(state: &mut MultipartUploadState) -> object_store::Result<()> {
    match state.multipart.take() {
        Some(mut multipart) => match multipart.abort().await {
            // The upload was completed, and only the response was lost.
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            aborted => aborted,
        },
        None => Ok(()),
    }
}
