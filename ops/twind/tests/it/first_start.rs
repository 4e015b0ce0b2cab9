//! Tests that a node starts normally after its first start was killed, at various points of the initialisation.

use std::process::Stdio;
use std::time::Duration;

use crate::process::{Twind, twind};

#[test]
fn start_succeeds_after_first_start_is_killed_at_various_points() {
    // Initialising the data directory takes about 40 ms.
    for step in (0..40_u64).step_by(3) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_str().unwrap();
        // The second start is killed too, while it processes the files left by the first start.
        for delay_us in [3_000 + 1_000 * step, 5_000 + 500 * step] {
            let mut child = twind(&["dev", "--data-dir", path, "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"])
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap();
            std::thread::sleep(Duration::from_micros(delay_us));
            child.kill().unwrap();
            child.wait().unwrap();
        }
        let node = Twind::start(dir.path());
        node.expect(200, "GET", "sites", None);
        node.kill();
    }
}
