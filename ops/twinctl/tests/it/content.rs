//! `twinctl content`, and contents in backups, against real nodes.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use twin_node::restore::recover::{RecoverOptions, recover};
use twin_node::restore::{RestoreOptions, restore};
use twin_node::{Node, NodeOptions, StateKey};
use twin_node_harness::{client_of, start_node};

use crate::object_store::Moto;
use crate::twinctl::{Operator, Ran};

async fn start(operator: &Operator, options: NodeOptions) -> Node {
    let node = start_node(options).await;
    fs::write(operator.path("admin.token"), node.admin_token()).unwrap();
    node
}

fn run(operator: &Operator, node: &Node, arguments: &[&str]) -> Ran {
    tokio::task::block_in_place(|| operator.run(node.http_url(), arguments))
}

/// Backs up to an object store, and returns the path of the fetched backup. Returns `None` if no S3 server is
/// installed.
fn back_up_through_s3(operator: &Operator, node: &Node, hash: &str) -> Option<PathBuf> {
    let moto = Moto::start()?;
    let back_up = ["--url", node.http_url(), "--token-file", "admin.token", "backup", "s3://backups/a"];
    let taken = moto.run(operator, &back_up);
    assert_eq!(taken.code, 0, "{taken:?}");
    assert!(moto.ask("GET", "/backups?list-type=2").contains(&format!("<Key>a/content/{hash}</Key>")));
    let object = taken.stdout.split(' ').next().unwrap();
    let fetched = moto.run(operator, &["backup-fetch", object, "fetched"]);
    assert_eq!(fetched.code, 0, "{fetched:?}");
    // Objects are never replaced, so a second backup fails if it copies the content again. Wait a second, since backup
    // names contain the time in seconds.
    std::thread::sleep(std::time::Duration::from_secs(1));
    let unneeded = "7".repeat(64);
    moto.ask("PUT", &format!("/backups/a/content/{unneeded}"));
    let has = |name: &str| moto.ask("GET", "/backups?list-type=2").contains(name);
    let names = [object.rsplit('/').next().unwrap(), &unneeded, hash];
    assert_eq!(names.map(has), [true; 3]);
    let again = moto.run(operator, &[&back_up[..], &["--keep", "1"]].concat());
    assert_eq!((again.code, names.map(has)), (0, [false, false, true]), "{again:?}");
    Some(operator.path(fetched.stdout.split(' ').next().unwrap()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sealed_content_is_uploaded_served_backed_up_once_restored_and_recovered() {
    let operator = Operator::new();
    let key = Some(StateKey::from_text(&"1".repeat(64)).unwrap());
    let sealed =
        |data_dir: PathBuf| NodeOptions { state_key: key.clone(), encrypt_state: true, ..NodeOptions::local(data_dir) };
    let options = NodeOptions { content_bytes_max: Some(400_000), ..sealed(operator.path("data")) };
    let node = start(&operator, options).await;
    let succeed = |node: &Node, arguments: &[&str]| {
        let ran = run(&operator, node, arguments);
        assert_eq!(ran.code, 0, "{ran:?}");
        ran.stdout.trim().to_owned()
    };
    let text = "0123456789".repeat(30_000);
    let signature =
        |algorithm: &str| format!("untrusted comment: a\n{algorithm:A<99}=\ntrusted comment: b\n{:A<86}==\n", "");
    fs::write(operator.path("a page.html"), &text).unwrap();
    fs::write(operator.path("a.minisig"), signature("RWQ")).unwrap();
    let legacy = run(&operator, &node, &["content", "put", "a page.html", "--signature", "a.minisig"]);
    assert!(legacy.code != 0 && legacy.stderr.contains("legacy format"), "{legacy:?}");
    assert!(!succeed(&node, &["content", "ls"]).contains("a_page"));
    fs::write(operator.path("a.minisig"), signature("RUQ")).unwrap();
    let name = succeed(&node, &["content", "put", "a page.html", "--signature", "a.minisig"]);
    let hash = name.strip_prefix("content/").unwrap().strip_suffix("/a_page.html").unwrap();
    assert!(succeed(&node, &["content", "ls"]).contains("signed"));

    for unusable in [signature("RWQ"), signature("RUQ").replace("AA==", "")] {
        let refused =
            client_of(&node).send("PUT", &format!("content/{hash}/signature"), &[], Some(unusable.as_bytes()));
        assert_eq!(refused.problem(422), "bad-signature");
    }

    // The range crosses the end of the first chunk.
    let client = client_of(&node);
    let ask = |method: &str, range: &str| {
        client.send_bare(method, &format!("/{name}"), &[("Range", &format!("bytes={range}"))], None)
    };
    assert_eq!(ask("GET", "0-1").status, 404, "the content is private");
    succeed(&node, &["content", "put", "a page.html", "--public"]);
    let part = ask("GET", "262142-262146").expect(206);
    assert_eq!(part.body, b"23456");
    assert!(part.head.contains("Content-Security-Policy: sandbox") && part.head.contains("text/html"), "{part:?}");
    assert!(ask("HEAD", "-7").head.contains("Content-Length: 7\r\n"));
    ask("GET", "300000-").expect(416);

    let wrong = client.send("PUT", &format!("content/{}", "0".repeat(64)), &[], Some(b"x"));
    assert!(wrong.text().contains("hash-mismatch"), "{wrong:?}");
    fs::write(operator.path("b.bin"), vec![0; 200_000]).unwrap();
    let full = run(&operator, &node, &["content", "put", "b.bin"]);
    assert!(full.code == 1 && full.stderr.contains("--content-max"), "{full:?}");
    assert_eq!(fs::read_dir(operator.path("data/content")).unwrap().count(), 1);

    let metrics = client.metrics();
    for sample in ["files 1", "bytes 300000", "bytes_max 400000", "missing_files 0", "downloaded_bytes_total 5"] {
        assert!(metrics.contains(&format!("\ntwinmesh_content_{sample}\n")), "{sample} is not in {metrics}");
    }

    let backup = succeed(&node, &["backup", "backups"]);
    let from = operator.path(backup.split(' ').next().unwrap());
    // Rename the first backup, since the second may get the same name.
    let first = operator.path("backups/first.twinbackup");
    fs::rename(from, &first).unwrap();
    let inode = || fs::metadata(operator.path("backups/content").join(hash)).unwrap().ino();
    let copied = inode();
    succeed(&node, &["backup", "backups"]);
    assert_eq!(inode(), copied, "the second backup copies no file");
    assert!(client.get("backup").json()["lastBackupAt"].is_string());
    let fetched = tokio::task::block_in_place(|| back_up_through_s3(&operator, &node, hash));
    node.shutdown().await;

    let is_sealed = |directory: &Path| {
        let file = fs::read(directory.join("content").join(hash)).unwrap();
        !file.windows(10).any(|window| window == b"0123456789")
    };
    for (number, from) in [first].into_iter().chain(fetched).enumerate() {
        let data_dir = operator.path(&format!("restored-{number}"));
        let options = RestoreOptions { from, data_dir, lineage: None, key: key.clone(), encrypt_state: false };
        let restored = tokio::task::block_in_place(|| restore(&options, |_, _| {})).unwrap();
        assert!(restored.missing_contents.is_empty());
        assert!(is_sealed(options.from.parent().unwrap()) && is_sealed(&options.data_dir));
    }
    let (from, to) = (operator.path("data"), operator.path("recovered"));
    let options = RecoverOptions { from, also: Vec::new(), to, lineage: None, key: key.clone(), encrypt_state: false };
    assert!(recover(&options, |_, _| {}).await.unwrap().missing_contents.is_empty());
    assert!(is_sealed(&options.from) && is_sealed(&options.to));

    let node = start(&operator, sealed(operator.path("restored-0"))).await;
    assert!(run(&operator, &node, &["doctor"]).stdout.contains("ok     backup       the latest is"));
    succeed(&node, &["content", "get", name.as_str(), "copy.html"]);
    assert!(fs::read_to_string(operator.path("copy.html")).unwrap().eq(&text));
    assert!(succeed(&node, &["content", "get", hash]).contains("trusted comment: b"));
    succeed(&node, &["content", "rm", hash]);
    assert_eq!(run(&operator, &node, &["content", "show", hash]).code, 1);
    node.shutdown().await;
}
