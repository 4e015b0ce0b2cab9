//! With a corrupt state file, every command fails with an explanation and leaves no backup file.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use redb::{Database, ReadableTable as _, TableDefinition};
use tempfile::TempDir;
use twin_node::{Node, NodeOptions};
use twin_node_harness::start_node;
use twin_summed_file::ChecksummedFile;

use crate::twinctl::{Operator, Ran};

/// Enough twins to fill more than one database page. If a table has only one page, that page stays in memory while the
/// table is open.
const TWINS: u32 = 400;
/// The bytes of the twins' price value, as they appear in the state file.
const PRICE: &[u8] = b"a-price-of-199";

async fn start(data: &TempDir) -> Node {
    // Disable the cache, so that reads go to the disk.
    let options = NodeOptions { state_cache_bytes: 0, ..NodeOptions::local(data.path()) };
    start_node(options).await
}

fn run(operator: &Operator, node: &Node, arguments: &[&str]) -> Ran {
    fs::write(operator.path("admin.token"), node.admin_token()).unwrap();
    tokio::task::block_in_place(|| operator.run(node.http_url(), arguments))
}

/// Returns the data directory of a stopped node that holds `TWINS` twins.
async fn with_twins(operator: &Operator) -> TempDir {
    let data = tempfile::tempdir().unwrap();
    let node = start(&data).await;
    let lines = (0..TWINS).map(|n| {
        let price = std::str::from_utf8(PRICE).unwrap();
        format!(
            r#"{{"id":"label-{n:03}","site":"default","tags":{{}},"desired":{{"text":"{price}"}},"reported":{{}}}}"#
        )
    });
    fs::write(operator.path("twins.ndjson"), lines.collect::<Vec<_>>().join("\n") + "\n").unwrap();
    let ran = run(operator, &node, &["import", "twins.ndjson"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    node.shutdown().await;
    data
}

fn no_backup_is_left(operator: &Operator) {
    let left: Vec<_> = fs::read_dir(operator.path("backups")).into_iter().flatten().collect();
    assert!(left.is_empty(), "{left:?}");
}

/// Corrupts the state file by changing every price of 199 to 198.
fn change_price(state_file: &Path) {
    let content = fs::read(state_file).unwrap();
    let places = (0..content.len() - PRICE.len()).filter(|at| content[*at..].starts_with(PRICE));
    let file = fs::File::options().write(true).open(state_file).unwrap();
    let mut changed = 0;
    for place in places {
        file.write_all_at(b"8", (place + PRICE.len() - 1) as u64).unwrap();
        changed += 1;
    }
    assert!(changed >= TWINS, "{changed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn flipped_bit_fails_backup_and_export_and_stops_the_node() {
    for arguments in [&["backup", "backups"][..], &["export", "--out", "exported.ndjson"]] {
        let operator = Operator::new();
        let data = with_twins(&operator).await;
        let node = start(&data).await;
        // Corrupt the file while the node runs: with debug assertions, redb reads the whole file at startup.
        change_price(&data.path().join("state.redb"));
        let ran = run(&operator, &node, arguments);
        assert_ne!(ran.code, 0, "{ran:?}");
        for text in ["state.redb", "checksum mismatch", "twind restore --from FILE --data-dir DIR"] {
            assert!(ran.stderr.contains(text), "{text}: {ran:?}");
        }
        no_backup_is_left(&operator);
        let ready = run(&operator, &node, &["doctor"]);
        assert!(ready.code != 0 && ready.stdout.contains("checksum mismatch"), "{ready:?}");
        let failure = tokio::time::timeout(Duration::from_secs(30), node.failed()).await.unwrap();
        assert!(failure.damaged, "{failure}");
        node.shutdown().await;
    }
}

/// Replaces a twin's row with undecodable bytes.
fn spoil(state_file: &Path, id: &str) {
    let database = Database::builder().create_with_backend(ChecksummedFile::at(state_file).unwrap()).unwrap();
    let write = database.begin_write().unwrap();
    {
        let mut rows = write.open_table(TableDefinition::<&[u8], &[u8]>::new("twin_head")).unwrap();
        let keys: Vec<Vec<u8>> = rows.iter().unwrap().map(|row| row.unwrap().0.value().to_vec()).collect();
        let key = keys.into_iter().find(|key| key.ends_with(id.as_bytes())).unwrap();
        rows.insert(key.as_slice(), [0xc1].as_slice()).unwrap();
    }
    write.commit().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn undecodable_row_fails_backup_and_export_and_is_named() {
    let operator = Operator::new();
    let data = with_twins(&operator).await;
    spoil(&data.path().join("state.redb"), "label-017");
    let node = start(&data).await;
    let ran = run(&operator, &node, &["backup", "backups"]);
    assert!(
        ran.code != 0 && ran.stderr.contains("label-017") && ran.stderr.contains("impossible to restore"),
        "{ran:?}"
    );
    no_backup_is_left(&operator);
    let ran = run(&operator, &node, &["export", "--out", "exported.ndjson"]);
    assert!(ran.code != 0 && ran.stderr.contains("label-017"), "{ran:?}");
    // The export contains all twins except the corrupt one.
    assert_eq!(fs::read_to_string(operator.path("exported.ndjson")).unwrap().lines().count(), TWINS as usize - 1);
    assert!(node.failure().borrow().is_none(), "the page's checksum is valid");
    node.shutdown().await;
}
