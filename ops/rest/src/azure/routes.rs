//! The routes of Azure IoT Hub's service API. Requests are signed with the key of a shared access policy, so site
//! tokens do not apply.

use super::{bulk, device_list, devices, jobs, methods, query, twins};
use crate::declaration::{Route, routes};
use crate::openapi::idempotency::TWIN_KEYS;

routes! {
    GET "/twins/{id}" => twins::get {
        scope: Read, cell: Twin, site_tokens: Refused, idempotency: Ignored,
    }
    PATCH "/twins/{id}" => twins::patch {
        scope: Steer, cell: Twin, site_tokens: Refused, idempotency: Keyed(TWIN_KEYS),
        parameters: ["wait", "timeout", "again"],
        traits: [Conditional],
        loses: [Coverage],
    }
    PUT "/twins/{id}" => twins::put {
        scope: Steer, cell: Twin, site_tokens: Refused, idempotency: Keyed(TWIN_KEYS),
        parameters: ["wait", "timeout", "again"],
        traits: [Conditional],
        loses: [Coverage],
    }
    POST "/twins/{id}/methods" => methods::call {
        scope: Steer, cell: Twin, site_tokens: Refused, idempotency: Keyed(TWIN_KEYS),
    }
    POST "/devices/query" => query::query {
        scope: Read, cell: List, site_tokens: Refused, idempotency: Ignored,
        traits: [Query],
    }
    GET "/jobs" => jobs::list_transfers {
        scope: Read, cell: First, site_tokens: Refused, idempotency: Ignored,
    }
    GET "/jobs/v2/query" => jobs::list {
        scope: Read, cell: First, site_tokens: Refused, idempotency: Ignored,
        parameters: ["jobType", "jobStatus", "pageSize", "continuationToken"],
    }
    GET "/jobs/v2/{id}" => jobs::get {
        scope: Read, cell: First, site_tokens: Refused, idempotency: Ignored,
    }
    PUT "/jobs/v2/{id}" => jobs::put {
        scope: Steer, cell: First, site_tokens: Refused, idempotency: Ignored,
        loses: [Coverage],
    }
    POST "/jobs/v2/{id}/cancel" => jobs::cancel {
        scope: Steer, cell: First, site_tokens: Refused, idempotency: Ignored,
    }
    GET "/devices/{id}" => devices::get {
        scope: Read, cell: Twin, site_tokens: Refused, idempotency: Ignored,
    }
    PUT "/devices/{id}" => devices::put {
        scope: Operate, cell: NewTwin, site_tokens: Refused,
        idempotency: Refused("registering a device (a retry gets 409 once the device is registered)"),
        traits: [Conditional],
    }
    DELETE "/devices/{id}" => devices::delete {
        scope: Operate, cell: Twin, site_tokens: Refused, idempotency: Refused("deleting a device"),
        traits: [Conditional],
    }
    GET "/devices" => device_list::list {
        scope: Read, cell: List, site_tokens: Refused, idempotency: Ignored,
        parameters: ["top"],
        variants: with_trailing_slash,
    }
    POST "/devices" => bulk::post {
        scope: Operate, cell: List, site_tokens: Refused, idempotency: Refused("a bulk operation on the registry"),
        loses: [Coverage],
        variants: with_trailing_slash,
    }
}

/// Also serves the route with a trailing slash, which Azure's SDKs for C# and Node.js append to the registry's path.
fn with_trailing_slash(route: Route) -> [Route; 2] {
    let with_slash = Route { path: format!("{}/", route.path), ..route.clone() };
    [route, with_slash]
}
