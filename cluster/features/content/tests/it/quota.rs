//! The quota under concurrent uploads.

use std::assert_matches;
use std::fs;
use std::path::Path;

use twin_cluster_harness::nodes::Three;
use twin_cluster_harness::world::{QUOTA_BYTES, World};
use twin_content::{CONTENT_FOLDER, ContentError, ContentUpload, Contents, UploadOptions};
use twin_core::content::ContentId;

fn file_count(directory: &Path) -> usize {
    fs::read_dir(directory.join(CONTENT_FOLDER)).unwrap().count()
}

/// Begins an upload that is never finished.
async fn begin(contents: &Contents, id: u8, size_bytes: u64) -> Result<ContentUpload, ContentError> {
    contents.begin_upload(ContentId::new([id; 32]), size_bytes, UploadOptions::default()).await
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn uploads_in_progress_count_against_the_quota() {
    let world = World::new().await;
    let contents = world.cluster.feature::<Contents>();
    contents.put("old", vec![0; QUOTA_BYTES as usize / 4].into()).await.unwrap();
    let first = begin(&contents, 1, QUOTA_BYTES / 2).await.unwrap();
    let retry = begin(&contents, 1, QUOTA_BYTES / 2).await.unwrap();
    drop(first);
    assert!(matches!(begin(&contents, 2, QUOTA_BYTES / 4 + 1).await, Err(ContentError::Full(_))));
    assert_eq!(file_count(world.directory.path()), 2);
    drop(begin(&contents, 2, QUOTA_BYTES / 4).await.unwrap());
    drop(retry);
    drop(begin(&contents, 2, QUOTA_BYTES / 4 * 3).await.unwrap());
    world.cluster.node().shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn an_upload_that_the_leader_refuses_leaves_no_file() {
    let three = Three::start().await;
    let active = three.active(|_| true).await;
    let standby = &three.nodes[(active + 1) % 3];
    let on_leader = three.nodes[active].cluster.feature::<Contents>();
    let running = begin(&on_leader, 1, QUOTA_BYTES).await.unwrap();
    let refused = standby.cluster.feature::<Contents>().put("late", "bytes".into()).await;
    assert_matches!(refused, Err(ContentError::Full(_)));
    assert_eq!(file_count(standby.directory.path()), 0);
    drop((running, on_leader));
    three.stop().await;
}
