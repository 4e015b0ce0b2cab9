//! `Idempotency-Key` in the OpenAPI description.

use utoipa::Modify;
use utoipa::openapi::header::HeaderBuilder;
use utoipa::openapi::path::{Operation, ParameterIn};
use utoipa::openapi::{RefOr, ResponseBuilder};

use super::description::text_parameter;
use crate::routes::twins::steer::steered;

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

const OF_TWINS: &str = "A client-chosen key that makes this write safe to retry. A retry with the same key has no further effect and \
                        gets the original response, with `Idempotency-Replayed: true`. Reusing the key with a different body or \
                        precondition gets 422. A twin keeps eight keys for writes, each for at least five minutes; while all eight are \
                        in use, a write with a new key gets 429. Deleting a twin deletes its keys, so a PUT that is retried after a \
                        DELETE recreates the twin. Send an etag in `If-Match` so that a retry cannot affect a recreated twin";

/// The other routes that take an idempotency key, and its effect on each.
const KEYED: [(&str, &str); 7] = [
    (
        "/api/v1/twins/{id}/messages/{name}",
        "A client-chosen key that makes this message safe to retry. A retry sends nothing, and gets the same `id` with \
         `Idempotency-Replayed: true`. The twin keeps the key as one of its eight for writes, each for at least five minutes; while all \
         are in use, a new key gets 429",
    ),
    (
        "/api/v1/twins:transact",
        "A client-chosen key that makes this transaction safe to retry. A retry has no further effect, and gets a response with \
         `Idempotency-Replayed: true` and an empty `twins`. The twin with the lowest id keeps the key, as one of its eight for writes",
    ),
    (
        "/api/v1/twins/{id}/methods/{name}",
        "A client-chosen key that makes this call safe to retry: the device is called at most once. A retry waits for the call in \
         progress, or gets its outcome: the device's response (with a payload of up to 1,024 bytes), or 504 `outcome-unknown`. A call \
         that never reached the device is not recorded. `timeoutSeconds` may differ between attempts. A twin keeps eight keys for calls \
         in addition to those for writes, each for at least five minutes",
    ),
    (
        "/api/v1/sites/{id}",
        "A client-chosen key that makes this write safe to retry. A retry has no further effect and returns the site's current state, \
         with `Idempotency-Replayed: true`. A site keeps eight keys, each for at least five minutes or until the site is deleted",
    ),
    ("/api/v1/sites/{id}/gateways", SPENT),
    ("/api/v1/sites/{id}/gateways/{name}/keys", SPENT),
    ("/api/v1/tokens", SPENT),
];

const SPENT: &str = "A client-chosen key that prevents duplicates. A retry creates nothing and gets 409 `idempotency-key-spent`, because \
                     secrets are not stored and cannot be shown again; the response explains how to proceed. Reusing the key with a \
                     different body gets 422 `idempotency-key-reused`. Eight keys are kept per gateway and 64 for tokens, each for at \
                     least five minutes; while all are in use, a new key gets 429";

fn describe(operation: &mut Operation, what: &str) {
    let pattern = r#"^(?!\.{1,2}$)([!#-\[\]-~]{1,64}|"[!#-\[\]-~]{1,64}")$"#;
    let parameter = text_parameter("Idempotency-Key", ParameterIn::Header, what, (1, 66, pattern));
    operation.parameters.get_or_insert_default().push(RefOr::T(parameter));
    let responses = &mut operation.responses.responses;
    for status in ["200", "201", "202"] {
        if let Some(RefOr::T(response)) = responses.get_mut(status) {
            let header = |text: &str| RefOr::T(HeaderBuilder::new().description(Some(text)).build());
            let outcome =
                "For a write with an idempotency key: the resulting versions and etag, as an RFC 9651 dictionary";
            response.headers.insert("Idempotency-Outcome".to_owned(), header(outcome));
            let replayed = "`true` if the write had already been applied and was not repeated; the body shows the twin's current state";
            response.headers.insert("Idempotency-Replayed".to_owned(), header(replayed));
        }
    }
    let reused = || {
        RefOr::T(
            ResponseBuilder::new().description("The idempotency key was already used for a different request").build(),
        )
    };
    responses.entry("422".to_owned()).or_insert_with(reused);
}
