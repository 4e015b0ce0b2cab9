//! `/api/v1/twins/{id}/reminders`: lists, reads, sets and deletes a twin's reminders.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::automation as api;
use twin_automation::{NewReminder, ReminderView};
use twin_automation_engine::SavedReminder;
use twin_core::duration_text;
use twin_core::ids::DefinitionName;
use twin_core::time_text::rfc3339;

use crate::RestState;
use crate::declaration::routes;
use crate::request::body::{AcceptedContentType, bodiless, read_json};
use crate::request::document::{json, json_value};
use crate::request::problem::HttpProblem;
use crate::request::segments::{twin_id, twin_item_name};

routes! {
    GET "/twins/{id}/reminders" => list {
        scope: Read, cell: Twin, site_tokens: ClusterAccess, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "listReminders", summary = "Lists a twin's reminders (persistent timers)",
            responses((status = 200, description = "The reminders", body = api::Reminders), (status = 404, description = "Twin not found")),
        )
    }

    GET "/twins/{id}/reminders/{name}" => get {
        scope: Read, cell: Twin, site_tokens: ClusterAccess, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "getReminder", summary = "Reads a reminder",
            responses((status = 200, description = "The reminder", body = api::Reminder), (status = 404, description = "Twin or reminder not found")),
        )
    }

    PUT "/twins/{id}/reminders/{name}" => put {
        scope: Steer, cell: Twin, site_tokens: ClusterAccess, idempotency: Refused("storing a reminder"),
        openapi(
            tag = "automation", operation_id = "putReminder",
            summary = "Creates or replaces a reminder: a persistent timer on a twin", description = "Each firing publishes a `reminder` event, and is delivered to the sinks that send reminders.",
            request_body(content = ref("#/components/schemas/ReminderInput"), content_type = "application/json"),
            responses(
                (status = 200, description = "The reminder was replaced, and its timer restarts now", body = api::Reminder),
                (status = 201, description = "Created", body = api::Reminder),
                (status = 404, description = "Twin not found"),
            ),
        )
    }

    DELETE "/twins/{id}/reminders/{name}" => delete {
        scope: Steer, cell: Twin, site_tokens: ClusterAccess, idempotency: Refused("deleting a reminder"),
        openapi(
            tag = "automation", operation_id = "deleteReminder", summary = "Deletes a reminder",
            responses((status = 204, description = "Deleted"), (status = 404, description = "Twin or reminder not found")),
        )
    }
}

fn reminder_body(ReminderView { name, due_at, every_ms, payload }: &ReminderView) -> api::Reminder {
    api::Reminder {
        name: name.to_string(),
        due_at: rfc3339(*due_at),
        every: every_ms.map(duration_text::write),
        payload: json_value(payload),
    }
}

fn not_found(name: &DefinitionName) -> HttpProblem {
    HttpProblem::new(StatusCode::NOT_FOUND, "reminder-not-found", format!("reminder {name} not found on this twin"))
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let reminders = rest.cluster.automation().reminders(&twin_id(&request)?).await?;
    json(StatusCode::OK, &api::Reminders { items: reminders.iter().map(reminder_body).collect() })
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let twin = twin_id(&request)?;
    let name = twin_item_name(&request)?;
    let reminders = rest.cluster.automation().reminders(&twin).await?;
    let reminder = reminders.iter().find(|reminder| reminder.name == name).ok_or_else(|| not_found(&name))?;
    json(StatusCode::OK, &reminder_body(reminder))
}

async fn put(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let twin = twin_id(&request)?;
    let name = twin_item_name(&request)?;
    let reminder = NewReminder::parse(name, &read_json(&request, payload, AcceptedContentType::Json).await?.value)?;
    let SavedReminder { reminder, is_created } = rest.cluster.automation().put_reminder(&twin, reminder).await?;
    json(if is_created { StatusCode::CREATED } else { StatusCode::OK }, &reminder_body(&reminder))
}

async fn delete(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "deleting a reminder").await?;
    let twin = twin_id(&request)?;
    let name = twin_item_name(&request)?;
    let existed = rest.cluster.automation().delete_reminder(&twin, name.clone()).await?;
    if existed { Ok(HttpResponse::NoContent().finish()) } else { Err(not_found(&name)) }
}
