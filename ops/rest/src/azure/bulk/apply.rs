//! Carries out one item of a bulk request, on the leader of its cell.

use actix_web::HttpRequest;
use actix_web::http::StatusCode;
use twin_core::command::{ChangeKind, Precondition, SectionChange, TwinCommand};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_mqtt::PRODUCT_KEY;

use super::item::{BulkItem, BulkOperation, TwinSections};
use crate::RestState;
use crate::azure::devices::{deregister, gateway_name, policy, update_credentials, with_generated_key};
use crate::handlers::twins::history::writer;
use crate::limits::REQUEST_BYTES;
use crate::request::problem::HttpProblem;

/// Applies an item in the same way as the corresponding single-device route. A new device gets its credentials, tags
/// and desired properties in one commit.
pub(super) async fn apply(request: &HttpRequest, rest: &RestState, item: BulkItem) -> Result<(), HttpProblem> {
    let BulkItem { device, operation, json } = item;
    let bytes = REQUEST_BYTES + json.len();
    match operation {
        BulkOperation::Create(fields, TwinSections { tags, desired }) => {
            let site = policy(request)?.site;
            let credentials = fields.first_credentials(rest, &device)?;
            let credentials = Some(Box::new(with_generated_key(rest, &site, &device, credentials).await?));
            rest.cluster.mqtt_devices()?.serve_mqtt_devices(&site, &gateway_name()?, PRODUCT_KEY).await?;

            let create = TwinCommand::PutBriefly {
                site: Some(site),
                tags,
                desired,
                precondition: Precondition::Absent,
                credentials,
            };
            match rest.cluster.call(&device, create.by(writer(request)), bytes).await {
                Ok(_) => fields.store_status_reason(rest, &device, "").await,
                Err(Refusal::PreconditionFailed { .. }) => {
                    let detail = format!("device {device} is already registered");
                    Err(HttpProblem::new(StatusCode::CONFLICT, "device-exists", detail))
                }
                Err(refusal) => Err(refusal.into()),
            }
        }
        BulkOperation::Update(fields, precondition) => {
            let document = update_credentials(rest, &device, &precondition, &fields).await?;
            fields.store_status_reason(rest, &device, &document.status_reason).await
        }
        BulkOperation::UpdateTwin(TwinSections { tags, desired }, precondition) => {
            let at_root = |kind| SectionChange { at: Path::root(), kind };
            let tags = tags.map(|patch| at_root(ChangeKind::Merge(patch)));
            let desired = desired.map(|patch| at_root(ChangeKind::Merge(patch).again()));
            let steer = TwinCommand::SteerBriefly { tags, desired, precondition };
            rest.cluster.call(&device, steer.by(writer(request)), bytes).await?;
            Ok(())
        }
        BulkOperation::Delete(precondition) => deregister(rest, request, &device, &precondition).await,
    }
}
