//! Twins that are created, deleted and recreated.

use std::assert_matches;

use twin_cluster::{EnrolmentPolicy, FIRST_CELL, TwinQuery};
use twin_cluster_harness::world::{World, put, twin};
use twin_core::command::{Precondition, TwinCommand};
use twin_core::credentials::{AuthenticationMethod, DeviceCredentials};
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_storage::families::Family;
use twin_storage::{Storage, StorageOptions};

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn recreated_twin_starts_above_the_versions_of_its_previous_incarnation() {
    let world = World::new().await;
    let first = world.put("label").await;
    assert_eq!((first.desired_version.get(), first.incarnation.get()), (1, 1));
    world.cluster.call(&twin("label"), TwinCommand::Delete { precondition: Precondition::None }, 0).await.unwrap();
    assert_matches!(world.read("label").await, Err(Refusal::NotFound { .. }));

    let world = world.restart().await;
    let second = world.put("label").await;
    assert!(second.incarnation > first.incarnation, "{second:?}");
    assert!(second.desired_version > first.desired_version, "{second:?}");
    assert!(second.reported_version > first.reported_version, "{second:?}");
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn device_credentials_outlive_their_twin() {
    let world = World::new().await;
    let lamp = twin("lamp");
    let locked_out = DeviceCredentials { proof: AuthenticationMethod::Certificate([7; 32]), is_disabled: true };
    world.put("lamp").await;
    world.cluster.mqtt_devices().set_device_credentials(&lamp, locked_out.clone()).await.unwrap();
    world.cluster.call(&lamp, TwinCommand::Delete { precondition: Precondition::None }, 0).await.unwrap();
    assert_eq!(world.cluster.mqtt_devices().device_credentials(&lamp).unwrap(), locked_out);

    let world = world.restart().await;
    world.put("lamp").await;
    assert_eq!(world.cluster.mqtt_devices().device_credentials(&lamp).unwrap(), locked_out);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn credentials_that_race_with_deregistration_are_deleted_with_the_device() {
    let world = World::new().await;
    let lamp = twin("lamp");
    for _ in 0..50 {
        world.put("lamp").await;
        assert_eq!(
            world.cluster.mqtt_devices().device_credentials(&lamp).unwrap(),
            DeviceCredentials::default(),
            "of an earlier life"
        );
        let keys = DeviceCredentials::from(AuthenticationMethod::Keys(vec![vec![7; 20]]));
        let delete = TwinCommand::Deregister { precondition: Precondition::None };
        let devices = world.cluster.mqtt_devices();
        let (registered, deleted) =
            tokio::join!(devices.set_device_credentials(&lamp, keys), world.cluster.call(&lamp, delete, 0));
        deleted.unwrap();
        assert_matches!(registered, Ok(()) | Err(Refusal::NotFound { .. }));
    }
    let World { directory, cluster } = world;
    cluster.node().shutdown().await;
    drop(cluster);
    let storage = Storage::open(StorageOptions::in_directory(directory.path())).unwrap();
    let rows = storage.reader().group(FIRST_CELL).unwrap().scan(Family::Cluster, &[], None, 10).unwrap().rows;
    assert_eq!(rows.len(), 1, "that of the cluster itself");
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn paged_listing_has_created_twins_and_omits_deleted_ones() {
    let world = World::new().await;
    for number in 0..25 {
        world.put(&format!("label-{number:02}")).await;
    }
    world.cluster.call(&twin("label-07"), TwinCommand::Delete { precondition: Precondition::None }, 0).await.unwrap();
    let mut seen = Vec::new();
    let mut after = None;
    loop {
        let query = TwinQuery { site: Some(SiteId::default_site()), after, limit: 10 };
        let page = world.cluster.list_twins(query).await.unwrap();
        assert!(page.twins.len() <= 10);
        seen.extend(page.twins.iter().map(|twin| twin.id.to_string()));
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    let expected: Vec<_> = (0..25).filter(|n| *n != 7).map(|number| format!("label-{number:02}")).collect();
    assert_eq!(seen, expected);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn an_invalid_cursor_and_an_unknown_site_are_refused() {
    let world = World::new().await;
    let query = TwinQuery { site: None, after: Some("nonsense".into()), limit: 10 };
    assert_matches!(world.cluster.list_twins(query).await, Err(Refusal::Invalid { .. }));
    let unknown = SiteId::new("nowhere").unwrap();
    let query = TwinQuery { site: Some(unknown.clone()), after: None, limit: 10 };
    assert_matches!(world.cluster.list_twins(query).await, Err(Refusal::SiteNotFound { .. }));
    let mut command = put(Precondition::None);
    if let TwinCommand::Put { site, .. } = &mut command {
        *site = Some(unknown);
    }
    assert_matches!(world.cluster.call(&twin("x"), command, 0).await, Err(Refusal::SiteNotFound { .. }));
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn sites_and_gateways_survive_a_restart_and_a_duplicate_gateway_is_refused() {
    let world = World::new().await;
    let site = SiteId::new("store-1").unwrap();
    assert!(world.cluster.sites().put_site(&site, EnrolmentPolicy::Open).await.unwrap());
    assert!(!world.cluster.sites().put_site(&site, EnrolmentPolicy::Open).await.unwrap());
    let name = twin_core::ids::GatewayName::new("bs-1").unwrap();
    let made = world.cluster.sites().add_gateway(&site, &name, None).await.unwrap();
    assert!(matches!(world.cluster.sites().add_gateway(&site, &name, None).await, Err(Refusal::GatewayExists { .. })));

    let world = world.restart().await;
    let view = world.cluster.sites().site(&site).await.unwrap();
    assert_eq!(view.enrolment, EnrolmentPolicy::Open);
    assert_eq!(view.gateways.len(), 1);
    assert!(!view.gateways[0].connected);
    let other = twin_core::ids::GatewayName::new("bs-2").unwrap();
    assert_eq!(world.cluster.sites().add_gateway(&site, &other, None).await.unwrap().product_key, made.product_key);
    world.cluster.sites().remove_gateway(&site, &name).await.unwrap();
    assert_matches!(world.cluster.sites().remove_gateway(&site, &name).await, Err(Refusal::GatewayNotFound { .. }));
    assert_eq!(world.cluster.sites().sites(None, 10).await.unwrap().sites.len(), 2);
}
