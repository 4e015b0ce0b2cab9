//! When a backup counts.

use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use twin_client::{ApiPath, Method, Request};
use twin_sim_cluster::{Plan, scenario};

#[twin_sim_kernel::test]
fn a_backup_of_one_cell_or_several_counts_when_it_is_confirmed_or_else_when_it_is_sent() {
    scenario(Plan::default(), |world| {
        let last = || {
            sleep(Duration::from_secs(3));
            world.office.get("backup")["lastBackupAt"].take()
        };
        let request = || Request::new(Method::POST, ApiPath::new("backup"));
        let directory = std::env::temp_dir().join("backups");

        for cell in [None, Some("east")] {
            if let Some(name) = cell {
                world.office.attempt("POST", "cells", json!({ "name": name })).unwrap();
            }
            let before = last();
            world.office.at(0).send(&request().header("Twinmesh-Confirms", "true")).unwrap();
            assert_eq!(last(), before, "{cell:?}");

            world.office.at(0).send(&request()).unwrap();
            let sent = last();
            assert_ne!(sent, before, "{cell:?}");

            assert!(world.twinctl(&["backup", &directory.to_string_lossy()]));
            assert_ne!(last(), sent, "{cell:?}");
        }
    });
}
