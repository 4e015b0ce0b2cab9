//! Deleting sites, with their twins and gateways.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};
use twin_backup::{BackupFrame, BackupManifest, BackupReader, BackupWriter};
use twin_node::restore::{RestoreOptions, restore};
use twin_node_harness::client_of;

use crate::batch_stream::Batch;
use crate::http::Client;
use crate::polling::until;
use crate::temp_node::{TempNode, start_in};

fn import_of(site: &str, twins: usize) -> String {
    (0..twins).map(|n| json!({"id": format!("l-{n}"), "site": site, "desired": {"n": n}}).to_string() + "\n").collect()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_deletion_without_cascade_requires_an_empty_site() {
    let world = TempNode::start().await;
    let client = world.client();
    assert_eq!(client.delete("sites/nowhere").problem(404), "site-not-found");
    assert_eq!(client.delete("sites/default").problem(409), "site-needed");
    assert_eq!(client.delete("sites/default?cascade=true").problem(409), "site-needed");
    client.put("sites/s", json!({})).expect(201);
    client.delete("sites/s?cascade=1").problem(400);
    assert_eq!(client.send("DELETE", "sites/s", &[("If-Match", "*")], None).problem(400), "bad-condition");
    client.delete("sites/s").expect(204);
    client.get("sites/s").problem(404);

    client.put("sites/s", json!({})).expect(201);
    client.put("twins/t", json!({"site": "s"})).expect(201);
    client.post("sites/s/gateways", json!({"name": "g"})).expect(201);
    let refused = client.delete("sites/s");
    assert_eq!(refused.problem(409), "site-not-empty");
    let detail = refused.json()["detail"].as_str().unwrap().to_owned();
    assert!(detail.contains("twins (1) and gateways (1)"), "{detail}");
    // A refused deletion leaves the site unchanged, and open for new twins.
    client.put("twins/u", json!({"site": "s"})).expect(201);
    assert_eq!(client.get("sites/s").expect(200).json()["deleting"], false);
    for twin in ["t", "u"] {
        client.delete(&format!("twins/{twin}")).expect(204);
    }
    assert_eq!(client.delete("sites/s").problem(409), "site-not-empty");
    client.delete("sites/s/gateways/g").expect(204);
    client.delete("sites/s").expect(204);
    assert_eq!(client.put("twins/t", json!({"site": "s"})).problem(404), "site-not-found");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn cascade_deletes_twins_and_gateways_and_versions_never_go_back() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("sites/s", json!({"enrolment": "open"})).expect(201);
    client.put("twins/other", json!({"desired": {"n": 1}})).expect(201);
    client.post("sites/s/gateways", json!({"name": "g"})).expect(201);
    let results = Batch::open_at(&client, "imports").exchange(import_of("s", 1_000));
    assert!(results.iter().all(|result| result["status"] == 201));
    let before: Vec<Value> =
        (0..1_000).step_by(97).map(|n| client.get(&format!("twins/l-{n}")).expect(200).json()).collect();

    client.delete("sites/s?cascade=true").expect(204);
    client.get("sites/s").problem(404);
    assert_eq!(client.delete("sites/s?cascade=true").problem(404), "site-not-found");
    assert_eq!(client.get("twins").expect(200).json()["twins"].as_array().unwrap().len(), 1, "another site's");
    client.get("twins/l-0").problem(404);

    let made = client.put("sites/s", json!({})).expect(201).json();
    assert_eq!(
        (&made["gateways"], &made["epoch"]),
        (&json!([]), &json!(2)),
        "the epoch is above that of its former life"
    );
    for before in before {
        let id = before["deviceId"].as_str().unwrap();
        let after = client.put(&format!("twins/{id}"), json!({"site": "s"})).expect(201).json();
        for number in ["version", "incarnation"] {
            assert!(after[number].as_u64() > before[number].as_u64(), "{number} of {id}: {before} {after}");
        }
        for section in ["desired", "reported"] {
            let version = |twin: &Value| twin["properties"][section]["$version"].as_u64();
            assert!(version(&after) > version(&before), "{section} of {id}");
        }
    }
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn twins_imported_during_a_site_deletion_do_not_survive_it() {
    let world = TempNode::start().await;
    let client = world.client();
    for round in 0..3 {
        client.put("sites/s", json!({"enrolment": "open"})).expect(201);
        let results = Batch::open_at(&client, "imports").exchange(import_of("s", 500));
        assert!(results.iter().all(|result| result["status"] == 201));
        // Import twins as fast as possible while the site is being deleted.
        let coming = Batch::open_at(&client, "imports");
        let (other, two) = (world.client(), world.client());
        let coming = tokio::task::spawn_blocking(move || coming.exchange(import_of("s", 5_000)));
        let deleting = tokio::task::spawn_blocking(move || other.delete("sites/s?cascade=true").expect(204));
        let twice = tokio::task::spawn_blocking(move || two.delete("sites/s?cascade=true").status);
        for result in coming.await.unwrap() {
            let code = result["code"].as_str().unwrap_or("ok");
            assert!(["ok", "site-deleting", "site-not-found"].contains(&code), "{result}");
        }
        deleting.await.unwrap();
        assert!([204, 404].contains(&twice.await.unwrap()));
        client.get("sites/s").problem(404);
        let left = client.get("twins").expect(200).json();
        assert_eq!(left["twins"], json!([]), "round {round}: what came in before it closed went with it");
    }
    world.node.shutdown().await;
}

fn back_up(client: &Client) -> Vec<u8> {
    client.send("POST", "backup", &[("Content-Length", "0")], None).expect(200).body
}

/// Reads a backup's manifest and frames.
fn frames(backup: &[u8]) -> (BackupManifest, Vec<BackupFrame>) {
    let (mut reader, manifest) = BackupReader::begin(backup).unwrap();
    let mut all = Vec::new();
    while let Some(frame) = reader.next_frame().unwrap() {
        all.push(frame);
    }
    (manifest, all)
}

/// Restores a backup, and waits until no site is being deleted. Returns each site with its number of twins.
async fn restored(backup: &[u8], folder: &Path) -> Vec<(String, usize)> {
    std::fs::create_dir(folder).unwrap();
    let from = folder.join("a.twinbackup");
    std::fs::write(&from, backup).unwrap();
    let data_dir = folder.join("data");
    let options = RestoreOptions::new(from, data_dir);
    tokio::task::spawn_blocking(move || restore(&options, |_, _| {}).unwrap()).await.unwrap();
    let node = start_in(folder).await;
    let client = client_of(&node);
    let sites = || client.get("sites").expect(200).json()["sites"].as_array().unwrap().clone();
    let sites = until(sites, |sites| sites.iter().all(|site| site["deleting"] == false));
    let exported = String::from_utf8(client.get("exports").expect(200).body).unwrap();
    let twins: Vec<Value> = exported.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let (end, twins) = twins.split_last().unwrap();
    assert_eq!((&end["end"], &end["twins"]), (&json!(true), &json!(twins.len())));
    let names: Vec<String> = sites.iter().map(|site| site["id"].as_str().unwrap().to_owned()).collect();
    for twin in twins {
        assert!(names.iter().any(|name| twin["site"] == **name), "of no site that there is: {twin}");
        client.get(&format!("twins/{}", twin["id"].as_str().unwrap())).expect(200);
    }
    let count = |name: &String| twins.iter().filter(|twin| twin["site"] == **name).count();
    let counted = names.iter().map(|name| (name.clone(), count(name))).collect();
    // If site `s` survived the restore, it can be deleted. Either way, it can be created again.
    if names.iter().any(|name| name == "s") {
        client.delete("sites/s?cascade=true").expect(204);
    }
    client.put("sites/s", json!({})).expect(201);
    client.put("twins/l-0", json!({"site": "s"})).expect(201);
    node.shutdown().await;
    counted
}

async fn with_two_sites(twins: usize) -> (TempNode, Client) {
    let world = TempNode::start().await;
    let client = world.client();
    for (site, twins) in [("s", twins), ("stays", 50)] {
        client.put(&format!("sites/{site}"), json!({"enrolment": "open"})).expect(201);
        let items = import_of(site, twins).replace("\"l-", if site == "s" { "\"l-" } else { "\"k-" });
        assert!(Batch::open_at(&client, "imports").exchange(items).iter().all(|result| result["status"] == 201));
    }
    client.post("sites/s/gateways", json!({"name": "g"})).expect(201);
    (world, client)
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_deleted_during_a_backup_leaves_nothing_in_the_restored_node() {
    // Up to state format 3, the directory was a separate Raft group, which a backup read after the cell. Simulate a
    // slow backup by splicing two fixtures: the cell from before the site's deletion, and the directory from after it.
    // The fixtures have no keys, so a fresh CA is added.
    let there = include_bytes!("../data/format-3-site-there.twinbackup");
    let gone = include_bytes!("../data/format-3-site-gone.twinbackup");
    let world = TempNode::start().await;
    let (today, files) = frames(&back_up(&world.client()));
    world.node.shutdown().await;
    let files = files.into_iter().filter(|frame| matches!(frame, BackupFrame::File { .. }));
    let (manifest, mut cell) = frames(there);
    let (_, mut directory) = frames(gone);
    let begins =
        |frames: &[BackupFrame]| frames.iter().position(|frame| matches!(frame, BackupFrame::Group(0))).unwrap();
    cell.truncate(begins(&cell));
    directory.drain(..begins(&directory));
    let (mut writer, mut backup) = BackupWriter::begin(&BackupManifest { ca: today.ca, ..manifest }, None);
    for frame in files.chain(cell).chain(directory) {
        backup.extend(writer.frame(&frame));
    }
    backup.extend(writer.end());
    let folder = tempfile::tempdir().unwrap();
    let sites = restored(&backup, &folder.path().join("restored")).await;
    assert_eq!(sites, [("default".to_owned(), 0), ("stays".to_owned(), 3)]);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn backups_during_a_site_deletion_restore_the_site_whole_or_not_at_all() {
    const TWINS: usize = 2_000;
    let (world, client) = with_two_sites(TWINS).await;
    let other = world.client();
    let deleting = tokio::task::spawn_blocking(move || {
        // A slow deletion responds with 202 before it has finished.
        until(|| other.delete("sites/s?cascade=true").status, |status| *status != 202)
    });
    let mut backups = vec![back_up(&client)];
    while !deleting.is_finished() {
        backups.push(back_up(&client));
    }
    assert!([204, 404].contains(&deleting.await.unwrap()));
    world.node.shutdown().await;
    let folder = tempfile::tempdir().unwrap();
    println!("{} backups", backups.len());
    // On a fast machine there may be only one backup.
    for at in BTreeSet::from([0, backups.len() / 2, backups.len() - 1]) {
        let sites = restored(&backups[at], &folder.path().join(at.to_string())).await;
        assert!(sites.contains(&("stays".to_owned(), 50)), "{at}: {sites:?}");
        // If the site survived, it was not yet marked for deletion when the backup read it, so it must have all its
        // twins.
        let of_it = sites.iter().find(|(site, _)| site == "s").map(|(_, twins)| *twins);
        assert!(of_it.is_none_or(|twins| twins == TWINS), "{at}: {sites:?}");
    }
}
