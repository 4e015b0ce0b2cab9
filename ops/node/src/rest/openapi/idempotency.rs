//! `Idempotency-Key` in the OpenAPI description.

use utoipa::Modify;
use utoipa::openapi::header::HeaderBuilder;
use utoipa::openapi::path::{Operation, ParameterIn};
use utoipa::openapi::{RefOr, ResponseBuilder};

use super::description::text_parameter;
use crate::rest::resources::steer::steered;

/// Adds idempotency keys to the OpenAPI description.
pub(crate) struct AddIdempotencyKeys;

impl Modify for AddIdempotencyKeys {
    fn modify(&self, openapi: &mut utoipa::openapi::OpenApi) {
        steered(openapi).for_each(|operation| describe(operation, OF_TWINS));
        for (path, what) in KEYED {
            let Some(item) = openapi.paths.paths.get_mut(path) else { continue };
            for operation in [&mut item.post, &mut item.put].into_iter().flatten() {
                describe(operation, what);
            }
        }
    }
}

const OF_TWINS: &str = "The client's name for this change of this twin. Sent again with the same key it takes effect no second time and is \
                answered as before, with `Idempotency-Replayed: true`; with another body or condition it is 422. A twin remembers \
                eight keys of changes, each for at least five minutes; past that a change with a new key is 429. A key ends with \
                the twin's life: DELETE takes the twin's keys with it, so a PUT that is sent again after one makes the twin anew. \
                `If-Match` with an etag binds a change to one life";

/// The other routes that take an idempotency key, and its effect on each.
const KEYED: [(&str, &str); 5] = [
    (
        "/api/v1/twins/{id}/methods/{name}",
        "The client's name for this call: however often it is sent there is one call. A repeat waits for the call that is under way, \
         or is told how it ended: the device's answer (its payload up to 1,024 bytes), or 504 `outcome-unknown`. A call that reached no \
         device is not remembered. `timeoutSeconds` may differ. A twin remembers eight keys of calls, beside those of its changes, each \
         for at least five minutes",
    ),
    (
        "/api/v1/sites/{id}",
        "The client's name for this change of this site. Sent again it takes effect no second time, and the answer shows the site as it \
         is now, with `Idempotency-Replayed: true`. A site remembers eight keys, each for at least five minutes, until it is deleted",
    ),
    ("/api/v1/sites/{id}/gateways", SPENT),
    ("/api/v1/sites/{id}/gateways/{name}/keys", SPENT),
    ("/api/v1/tokens", SPENT),
];

const SPENT: &str = "The client's name for this request: sent again it makes nothing, and is 409 `idempotency-key-spent`, because secrets \
                     are stored nowhere and cannot be shown again; the answer says what to do. With another body it is 422 \
                     `idempotency-key-reused`. Eight keys are remembered of a gateway, 64 of tokens, each for at least five minutes; \
                     past that a new key is 429";

fn describe(operation: &mut Operation, what: &str) {
    let pattern = r#"^(?!\.{1,2}$)([!#-\[\]-~]{1,64}|"[!#-\[\]-~]{1,64}")$"#;
    let parameter = text_parameter("Idempotency-Key", ParameterIn::Header, what, (1, 66, pattern));
    operation.parameters.get_or_insert_default().push(RefOr::T(parameter));
    let responses = &mut operation.responses.responses;
    for status in ["200", "201", "202"] {
        if let Some(RefOr::T(response)) = responses.get_mut(status) {
            let header = |text: &str| RefOr::T(HeaderBuilder::new().description(Some(text)).build());
            let outcome = "On a change with a key: the versions and the etag that it made, as a dictionary of RFC 9651";
            response.headers.insert("Idempotency-Outcome".to_owned(), header(outcome));
            let replayed =
                "`true` where the change was carried out before and not again; the body shows the twin as it is now";
            response.headers.insert("Idempotency-Replayed".to_owned(), header(replayed));
        }
    }
    let reused = || RefOr::T(ResponseBuilder::new().description("The key was sent with another change").build());
    responses.entry("422".to_owned()).or_insert_with(reused);
}
