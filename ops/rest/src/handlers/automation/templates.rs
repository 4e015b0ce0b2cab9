//! Routes that describe devices by their templates, and that list the devices that no template admits. Callers limited
//! to a site may use them.

use actix_web::http::StatusCode;
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use twin_api::automation as api;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::merge::strip_reserved;
use twin_core::value::Value;

use crate::RestState;
use crate::declaration::routes;
use crate::request::document::{json, json_value};
use crate::request::problem::HttpProblem;
use crate::request::segments::{site_id, twin_id};

routes! {
    GET "/twins/{id}/description" => of_twin {
        scope: Read, cell: Twin, site_tokens: ClusterAccess, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "getTwinDescription", summary = "Reads the titles, units and alarm conditions of a twin's properties",
            responses((status = 200, description = "The description", body = api::TwinDescription), (status = 404, description = "Twin not found")),
        )
    }

    GET "/sites/{id}/kinds" => kinds {
        scope: Read, cell: Site, site_tokens: SiteInPath, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "listDeviceKinds", summary = "Lists the kinds of a site's devices, which are the templates with a title",
            responses((status = 200, description = "The kinds", body = api::DeviceKinds), (status = 404, description = "Site not found")),
        )
    }

    GET "/sites/{id}/unknown-devices" => unknown {
        scope: Read, cell: Site, site_tokens: SiteInPath, idempotency: Ignored,
        openapi(
            tag = "sites", operation_id = "listUnknownDevices", summary = "Lists the devices without a twin that a site's gateways try to serve",
            responses((status = 200, description = "The devices", body = api::UnknownDevices), (status = 404, description = "Site not found")),
        )
    }
}

async fn of_twin(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let CommandAnswer::Document { document, .. } = rest.cluster.call(&twin_id(&request)?, TwinCommand::Read, 0).await?
    else {
        return Err(HttpProblem::internal("internal error: reading a twin returned no document"));
    };
    let mut tags = document.tags.as_object().cloned().unwrap_or_default();
    strip_reserved(&mut tags);
    let description =
        rest.cluster.automation().definitions_for(&document.site)?.describe(&document.id, &document.site, &tags);
    let body = api::TwinDescription {
        properties: json_value(&Value::Object(description.properties)),
        alarm_conditions: description.rules.into_iter().map(|(name, when)| (name.to_string(), when)).collect(),
    };
    json(StatusCode::OK, &body)
}

async fn kinds(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let site = rest.cluster.site(&site_id(&request)?).await?.id;
    let items =
        rest.cluster.automation().definitions_for(&site)?.device_kinds(&site).into_iter().map(|kind| api::DeviceKind {
            name: kind.name.to_string(),
            title: kind.title,
            condition: kind.condition,
            properties: json_value(&Value::Object(kind.properties)),
        });
    json(StatusCode::OK, &api::DeviceKinds { items: items.collect() })
}

async fn unknown(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let site = rest.cluster.site(&site_id(&request)?).await?.id;
    let items = rest.cluster.automation().unknown_devices(&site)?.into_iter().map(|device| api::UnknownDevice {
        device_id: device.twin.to_string(),
        gateway: device.gateway.to_string(),
        reason: device.reason.to_owned(),
    });
    json(StatusCode::OK, &api::UnknownDevices { items: items.collect() })
}
