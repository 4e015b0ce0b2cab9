//! Integration tests of content storage on real clusters.

mod quota;

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use twin_cluster_harness::nodes::{Member, Three, peers};
use twin_cluster_harness::world::World;
use twin_content::limits::{DELETED_AFTER_SCANS, HIDDEN_AFTER_SCANS, SCAN_INTERVAL};
use twin_content::{CONTENT_FOLDER, ContentError, Contents};
use twin_core::command::TwinCommand;
use twin_core::content::{CHUNK_BYTES, ContentId};
use twin_core::value::{Members, Value};
use twin_testkit::{until, wait_for};

fn file_of(node: &Member, id: ContentId) -> PathBuf {
    node.directory.path().join(CONTENT_FOLDER).join(id.to_string())
}

async fn read(node: &Member, id: ContentId) -> Vec<u8> {
    let contents = node.cluster.feature::<Contents>();
    let read = async || {
        let chunks: Vec<Bytes> = contents.open(id).await?.range(0..u64::MAX).try_collect().await?;
        Ok::<_, ContentError>(chunks.concat())
    };
    wait_for("the content is read", read, Result::is_ok).await.unwrap()
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn an_acknowledged_upload_survives_damage_and_the_loss_of_the_disk_that_received_it() {
    let mut three = Three::start().await;
    let bytes: Bytes = (0..2 * CHUNK_BYTES + 5).map(|at| (at % 251) as u8).collect();
    // A regular file in place of the content folder keeps n3 from storing anything, so only a bare majority has the
    // content.
    let blocker = three.nodes[2].directory.path().join(CONTENT_FOLDER);
    fs::write(&blocker, "").unwrap();
    let contents = three.nodes[1].cluster.feature::<Contents>();
    let put = async || contents.put("a.bin", bytes.clone()).await;
    let id = wait_for("the upload is acknowledged", put, Result::is_ok).await.unwrap().id;
    assert!(file_of(&three.nodes[0], id).exists() && file_of(&three.nodes[1], id).exists());
    assert!(read(&three.nodes[2], id).await == bytes, "a node without the file reads from another");
    let needed = async || contents.needed_from("n1").await;
    wait_for("n1 holds a needed copy", needed, |needed| *needed == Ok(Some(id))).await.unwrap();

    let intact = fs::read(file_of(&three.nodes[0], id)).unwrap();
    let mut damaged = intact.clone();
    damaged[CHUNK_BYTES + 1000] ^= 1;
    fs::write(file_of(&three.nodes[0], id), damaged).unwrap();
    assert!(read(&three.nodes[0], id).await == bytes);
    let is_repaired = || fs::read(file_of(&three.nodes[0], id)).unwrap()[100..] == intact[100..];
    until("the damaged copy is replaced", is_repaired).await;
    let repairs = || three.nodes[0].cluster.feature::<Contents>().counters().repairs.load(Ordering::Relaxed);
    until("the repair is counted", || repairs() > 0).await;

    drop(contents);
    let Member { directory, cluster, socket, wire, .. } = three.nodes.pop().unwrap();
    cluster.node().shutdown().await;
    drop(cluster);
    fs::remove_file(blocker).unwrap();
    let lost = three.nodes.pop().unwrap();
    lost.cluster.node().shutdown().await;
    drop(lost);
    let options =
        twin_cluster::peers::PeersOptions { joined: three.joined[2].clone(), ..peers(directory.path(), socket, wire) };
    three.nodes.push(Member::start(directory, "n3", options).await);
    until("n3 has fetched the file", || file_of(&three.nodes[1], id).exists()).await;
    assert!(read(&three.nodes[1], id).await == bytes);
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn only_unreferenced_unsigned_and_unused_content_is_hidden_and_then_collected() {
    let world = World::new().await;
    let contents = world.cluster.feature::<Contents>();
    let put = async |name: &'static str| contents.put(name, Bytes::from(name)).await.unwrap().id;
    let (named, signed, wanted) = (put("named").await, put("signed").await, put("wanted").await);
    let (again, unused) = (put("again").await, put("unused").await);
    let desired =
        Value::Object(Members::from([("url".into(), Value::from(format!("http://lan/content/{named}/a").as_str()))]));
    let command = TwinCommand::put(None, Value::empty_object(), desired);
    world.call("screen", &command).await.unwrap();
    contents.set_signature(signed, Bytes::from("signature")).await.unwrap();
    assert_eq!(contents.delete(named).await, Err(ContentError::InUse(named)));

    let hidden =
        || [named, signed, wanted, again, unused].map(|id| contents.info(id).unwrap().map(|info| info.is_hidden()));
    // Even if no leadership lasts a whole interval, the stored row carries the elapsed time from one leader to the
    // next.
    let half = SCAN_INTERVAL / 2;
    for scans in 0..HIDDEN_AFTER_SCANS {
        contents.advance_scan_timer(half).await.unwrap();
        assert_eq!(u128::from(contents.totals().unwrap().since_scan_ms), half.as_millis());
        assert_eq!(contents.info(unused).unwrap().unwrap().unnamed_scans, scans);
        contents.advance_scan_timer(half).await.unwrap();
    }
    assert_eq!(hidden(), [false, false, true, true, true].map(Some));
    contents.open(wanted).await.unwrap();
    put("again").await;
    for _ in HIDDEN_AFTER_SCANS..DELETED_AFTER_SCANS {
        contents.advance_scan_timer(SCAN_INTERVAL).await.unwrap();
    }
    assert_eq!(hidden(), [Some(false), Some(false), Some(false), Some(false), None]);
    let totals = contents.totals().unwrap();
    assert_eq!((totals.count, totals.size_bytes), (4, 22));
    world.cluster.node().shutdown().await;
}
