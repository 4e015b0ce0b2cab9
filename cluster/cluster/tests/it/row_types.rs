//! Tests every declared row type that is owned by a site or a twin: its rows must move with the site, and be deleted
//! with their owner.

use bytes::Bytes;
use twin_cluster::rows::encode;
use twin_cluster::{CellHandle, EnrolmentPolicy};
use twin_cluster_harness::cells::{add_cell, leader};
use twin_cluster_harness::moves::{Cells, led};
use twin_cluster_harness::nodes::Three;
use twin_cluster_harness::world::{World, twin};
use twin_core::command::{Precondition, TwinCommand};
use twin_core::credentials::DeviceCredentials;
use twin_core::ids::{GatewayName, SiteId};
use twin_core::numbers::AttachmentNo;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_core::will::Will;
use twin_storage::RowChange;
use twin_storage::families::{RowOwner, RowType, SiteLocator};
use twin_testkit::wait_for;

const SITE: &str = "store";
const TWIN: &str = "label";

fn owned_types() -> impl Iterator<Item = &'static RowType> {
    let is_owned = |owner| !matches!(owner, RowOwner::Cell | RowOwner::Registry | RowOwner::Placement);
    RowType::ALL.iter().filter(move |row_type| is_owned(row_type.owner))
}

fn rows(cell: &CellHandle, row_type: &RowType) -> Vec<(Bytes, Bytes)> {
    cell.feature_context().reader().scan(row_type.family, row_type.prefix, None, usize::MAX).unwrap().rows
}

/// The names of the owned row types for which a cell has rows.
fn present(cell: &CellHandle) -> Vec<&'static str> {
    owned_types().filter(|row_type| !rows(cell, row_type).is_empty()).map(|row_type| row_type.name).collect()
}

/// Gives the site and its twin a row of every owned type. If the real operations in this function create no row of a
/// type, builds a sample row from the type's declaration.
async fn fill(cell: &CellHandle) -> Result<(), Refusal> {
    let (site, twin) = (SiteId::new(SITE).unwrap(), twin(TWIN));
    cell.sites().put_site(&site, EnrolmentPolicy::Open).await?;
    if rows(cell, &RowType::GATEWAY).is_empty() {
        cell.sites().add_gateway(&site, &GatewayName::new("g").unwrap(), None).await?;
    }
    let (tags, desired) = (Value::empty_object(), Value::empty_object());
    cell.call(&twin, TwinCommand::put(Some(site.clone()), tags, desired), 0).await?;
    let locked_out = DeviceCredentials { is_disabled: true, ..DeviceCredentials::default() };
    cell.mqtt_devices().set_device_credentials(&twin, locked_out).await?;

    let will = Will { attachment: AttachmentNo::new(1), silence_ms: 1, topic: String::new(), payload: String::new() };
    let sample = |row_type: &RowType| {
        let key = match row_type.owner {
            RowOwner::Site(SiteLocator::Key) => [&row_type.site_prefix(None, &site)[..], b"x"].concat().into(),
            RowOwner::Site(SiteLocator::NumberedKey(_)) => {
                [&row_type.site_prefix(Some(7), &site)[..], b"x"].concat().into()
            }
            RowOwner::Site(SiteLocator::Value) => [row_type.prefix, &[7; 32]].concat().into(),
            _ => row_type.twin_key(&twin),
        };
        // A move decodes two kinds of rows: MQTT wills, and rows that store their site in the value. Those samples must
        // therefore be valid.
        RowChange::put(
            row_type.family,
            key,
            if *row_type == RowType::WILL { encode(&(0, &will)) } else { encode(&[&site]) },
        )
    };
    let samples: Vec<RowChange> =
        owned_types().filter(|row_type| rows(cell, row_type).is_empty()).map(sample).collect();
    if !samples.is_empty() {
        cell.feature_context().lead()?.commit_rows(samples).await?;
    }
    assert_eq!(present(cell).len(), owned_types().count());
    Ok(())
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn rows_are_deleted_with_their_twin_or_site_and_only_a_devices_rows_outlive_both() {
    let world = World::new().await;
    let owned_by = |is_kept: fn(RowOwner) -> bool| -> Vec<&str> {
        owned_types().filter(|row_type| is_kept(row_type.owner)).map(|row_type| row_type.name).collect()
    };
    fill(&world.cluster).await.unwrap();
    world.call(TWIN, &TwinCommand::Delete { precondition: Precondition::None }).await.unwrap();
    assert_eq!(present(&world.cluster), owned_by(|owner| matches!(owner, RowOwner::Site(_) | RowOwner::Device)));
    world.cluster.sites().remove_site(&SiteId::new(SITE).unwrap(), true).await.unwrap().done().await.unwrap();
    assert_eq!(present(&world.cluster), owned_by(|owner| owner == RowOwner::Device));
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_move_takes_rows_of_every_owned_type_along() {
    let three = Three::start().await;
    add_cell(&three, "berlin", 1).await;
    let cells = Cells::of(&three).await;
    let all_rows =
        |cell: &CellHandle| -> Vec<_> { owned_types().map(|row_type| (row_type.name, rows(cell, row_type))).collect() };
    let before = led(&cells.first, async |first| fill(first).await.map(|()| all_rows(first))).await;
    cells.move_to(&SiteId::new(SITE).unwrap(), "berlin").await;
    assert_eq!(all_rows(&cells.berlin[leader(&cells.berlin, |_| true).await]), before);
    let left = async || present(&cells.first[0]);
    wait_for("the old cell keeps only the stub of the certificate", left, |left| {
        *left == [RowType::AWS_CERTIFICATE.name]
    })
    .await;
    drop(cells);
    three.stop().await;
}
