use std::sync::Arc;

use tempfile::TempDir;
use twin_core::clock::SystemClock;
use twin_core::command::{Precondition, TwinCommand};
use twin_core::credentials::AuthenticationMethod;
use twin_storage::{RowChange, Storage, StorageOptions};

use super::*;
use crate::registry::directory::SiteChange;
use crate::rows::encode;
use crate::{CellHandle, ClusterOptions, NodeHandle};

const DELETE: TwinCommand = TwinCommand::Delete { precondition: Precondition::None };

/// A cluster with the sites `own` and `other`, and the id of a device.
async fn two_sites() -> (TempDir, CellHandle, [SiteId; 2], TwinId) {
    let data = tempfile::tempdir().unwrap();
    let storage = Storage::open(StorageOptions::in_directory(data.path())).unwrap();
    let cluster =
        NodeHandle::start(storage, ClusterOptions::default(), Arc::new(SystemClock::new())).await.unwrap().first_cell();
    let sites = ["own", "other"].map(|site| SiteId::new(site).unwrap());
    for site in &sites {
        cluster.directory.put_site(site, SiteChange::default(), None).await.unwrap();
    }
    (data, cluster, sites, TwinId::new("lamp").unwrap())
}

fn put(site: &SiteId) -> TwinCommand {
    let (site, precondition) = (Some(site.clone()), Precondition::None);
    TwinCommand::PutBriefly { site, tags: None, desired: None, precondition, credentials: None }
}

fn put_by_token(site: &SiteId) -> TwinCommand {
    TwinCommand::InSite { site: site.clone(), command: Box::new(put(site)) }
}

#[tokio::test(flavor = "multi_thread")]
async fn reservation_and_lockout_take_effect_before_their_entries_are_applied() {
    let (_data, cluster, [own, other], lamp) = two_sites().await;
    let locked_out = DeviceCredentials { proof: AuthenticationMethod::Certificate([7; 32]), is_disabled: true };
    cluster.call(&lamp, put(&own), 0).await.unwrap();
    let devices = cluster.mqtt_devices();
    let (registered, deleted, taken) = tokio::join!(
        biased;
        devices.set_device_credentials(&lamp, locked_out.clone()),
        cluster.call(&lamp, DELETE, 0),
        cluster.call(&lamp, put_by_token(&other), 0),
    );
    assert_eq!((registered, deleted.map(drop)), (Ok(()), Ok(())));
    assert_eq!(taken.map(drop), Err(Refusal::OtherSite { site: other }));
    assert_eq!(cluster.mqtt_devices().device_credentials(&lamp), Ok(locked_out));
    cluster.call(&lamp, put_by_token(&own), 0).await.unwrap();
    cluster.node().shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deregistered_device_loses_its_keys_but_its_id_stays_reserved_for_its_site() {
    let (_data, cluster, [own, other], lamp) = two_sites().await;
    let (gateway, keys) = (GatewayName::new(MQTT_GATEWAY).unwrap(), AuthenticationMethod::Keys(vec![vec![7; 20]]));
    cluster.mqtt_devices().add_mqtt_device(&own, &lamp, (&gateway, "mqtt"), keys.into()).await.unwrap();
    cluster.call(&lamp, TwinCommand::Deregister { precondition: Precondition::None }, 0).await.unwrap();
    assert_eq!(cluster.mqtt_devices().device_credentials(&lamp), Ok(DeviceCredentials::default()));
    assert!(matches!(cluster.call(&lamp, put_by_token(&other), 0).await, Err(Refusal::OtherSite { .. })));
    cluster.node().shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn site_token_cannot_take_an_id_whose_credentials_row_names_no_site() {
    let (_data, cluster, [own, other], lamp) = two_sites().await;
    let row_without_site = ([7_u8; 32], 1_u64, Vec::<Vec<u8>>::new(), Vec::<Vec<u8>>::new(), false);
    let row = RowChange::put(Family::Cluster, cluster_family::device_certificate(&lamp), encode(&row_without_site));
    cluster.directory.commit(vec![row]).await.unwrap();
    assert!(matches!(cluster.call(&lamp, put_by_token(&other), 0).await, Err(Refusal::OtherSite { .. })));
    cluster.call(&lamp, put(&own), 0).await.unwrap();
    cluster.call(&lamp, DELETE, 0).await.unwrap();
    cluster.call(&lamp, put_by_token(&own), 0).await.unwrap();
    assert_eq!(cluster.mqtt_devices().device_credentials(&lamp), Ok(AuthenticationMethod::Certificate([7; 32]).into()));
    cluster.node().shutdown().await;
}
