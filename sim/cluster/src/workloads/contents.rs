//! Uploads content, and has a screen device show the latest upload. Checks that **an acknowledged upload survives, and
//! a device gets the right bytes.**

use anyhow::ensure;
use parking_lot::Mutex;
use serde_json::json;
use twin_client::{ApiPath, Method, Request};
use twin_workloads::ledger::{check, report, retry, settle};
use twin_workloads::{is_transient, pick};

use super::boxes::start_agent;
use crate::faults::DISK_WIPED;
use crate::world::World;

/// Maximum size of an upload. An upload of this size spans two 256 KiB chunks.
const CONTENT_BYTES_MAX: usize = 300_000;

/// The hashes of the acknowledged uploads.
static UPLOADED: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn sha256(bytes: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes))
}

fn upload(world: &World) {
    let bytes = rand::random::<u64>().to_be_bytes().repeat(pick(&[1, 1_000, CONTENT_BYTES_MAX / 8]));
    let hash = sha256(&bytes);
    let request =
        Request::new(Method::PUT, ApiPath::new(&format!("content/{hash}"))).body("application/octet-stream", bytes);
    let wipes = || report().events.get(DISK_WIPED);
    let wipes_before = wipes();
    match world.office.send(&request) {
        Ok(_) => {
            // Counts the copies on the disks directly. Repair soon replaces a missing copy, so a disk loss would rarely
            // reveal that an upload had too few copies.
            let folders = std::fs::read_dir(std::env::temp_dir()).expect("cannot list the hosts' folders").flatten();
            let copies = folders.filter(|folder| folder.path().join("content").join(&hash).is_file()).count();
            let is_safe = copies >= world.nodes.len().min(2) || wipes() != wipes_before;
            check("an acknowledged upload is on a majority", is_safe, || format!("{copies} copies of {hash}"));
            UPLOADED.lock().push(hash.clone());
            world.office.must("PATCH", "twins/screen", json!({"desired": {"video": format!("content/{hash}")}}));
        }
        Err(error) => assert!(is_transient(&error), "an upload was refused: {error:?}"),
    }
}

pub(super) fn start(world: &'static World) {
    let store = pick(&world.testbed.stores);
    world.office.put("twins/screen", json!({ "site": store }));
    let agent = &*Box::leak(Box::new(start_agent(world, &store, "player")));
    retry("serving a device", || agent.serve("screen"));

    let play = move |hash: &str| {
        let response = agent.send(&format!("GET /v1/content/{hash}"), None, None)?;
        ensure!(response.status == 200, "{}", response.text());
        let bytes = response.body;
        check("a device gets the right bytes", sha256(&bytes) == hash, || format!("{} bytes for {hash}", bytes.len()));
        Ok(())
    };

    world.testbed.repeat(2500, || upload(world));
    world.testbed.repeat(2500, move || {
        let latest = UPLOADED.lock().last().cloned();
        drop(latest.map(|hash| play(&hash)));
    });

    world.testbed.at_end(move || {
        let uploaded = UPLOADED.lock().clone();
        for hash in &uploaded {
            settle("an acknowledged upload survives", || {
                let bytes = world.office.send(&Request::get(ApiPath::new(&format!("content/{hash}"))))?.body;
                ensure!(sha256(&bytes) == *hash, "{} other bytes for {hash}", bytes.len());
                Ok(())
            });
        }

        uploaded.last().inspect(|hash| settle("a content reaches its device", || play(hash)));
    });
}
