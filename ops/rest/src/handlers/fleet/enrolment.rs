//! `/api/v1/gateways:invite`, `:waiting`, `:accepted` and `:accept`: the enrolment of boxes that all boot from the same
//! image.

use std::time::Duration;

use actix_web::http::{StatusCode, header};
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::fleet as api;
use twin_cluster::{Acceptance, Fleet, WaitingBox};
use twin_core::ids::GatewayId;
use twin_core::time_text::rfc3339;
use twin_transports::auth::hex;

use crate::RestState;
use crate::declaration::routes;
use crate::limits::{BOX_INVITATION_COUNT_MAX, BOX_INVITATION_LIFE_DEFAULT, BOX_INVITATION_LIFE_MAX};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::typed::{id_at, in_range, read_body, seconds};
use crate::routing::guard::audit_detail;

routes! {
    POST "/gateways:invite" => invite {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("inviting boxes (a retry creates another invitation)"),
        openapi(
            tag = "sites", operation_id = "inviteGateways",
            summary = "Creates an invitation with which boxes (store computers) enrol as gateways",
            request_body(content = api::BoxInvitationPost, content_type = "application/json"),
            responses(
                (status = 201, description = "The invitation, shown once", body = api::BoxInvitation),
                (status = 409, description = "A node runs a release that does not support enrolment"),
            ),
        )
    }

    GET "/gateways:waiting" => waiting {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "sites", operation_id = "listWaitingGateways",
            summary = "Lists the boxes (store computers) that are waiting for an operator to accept them as gateways",
            responses((status = 200, description = "The waiting boxes", body = api::WaitingBoxes)),
        )
    }

    GET "/gateways:accepted" => accepted {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "sites", operation_id = "listAcceptedGateways",
            summary = "Lists the serial numbers of the accepted boxes (store computers), with their gateways",
            params(("cursor" = Option<String>, Query, description = "`next` from the previous page")),
            responses((status = 200, description = "A page of boxes", body = api::AcceptedBoxes)),
        )
    }

    POST "/gateways:accept" => accept {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("accepting a box (the request is safe to retry)"),
        openapi(
            tag = "sites", operation_id = "acceptGateway",
            summary = "Accepts a box (store computer) as a gateway by its serial number, before or after it first connects",
            description = "Creates the gateway and the box's twin, `NAME@SITE`. Without `replace`, an existing gateway or twin, or a serial number \
                           that is accepted as another gateway, is refused with 422.",
            request_body(content = api::BoxAcceptance, content_type = "application/json"),
            responses(
                (status = 200, description = "The box is accepted", body = api::BoxAccepted),
                (status = 404, description = "Site not found"),
                (status = 409, description = "The site is being deleted, another site has the twin's id, or a node runs a release that does not support enrolment"),
            ),
        )
    }
}

async fn invite(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let given: api::BoxInvitationPost = read_body(&request, payload).await?;

    let count = given.count.unwrap_or(1);
    in_range("count", Some(count.into()), 1..=BOX_INVITATION_COUNT_MAX.into())?;
    let life = seconds("expiresInSeconds", given.expires_in_seconds, Duration::from_secs(1)..=BOX_INVITATION_LIFE_MAX)?;
    let life = life.unwrap_or(BOX_INVITATION_LIFE_DEFAULT);
    let revokes_others = given.revoke_others == Some(true);

    let revoking = if revokes_others { ", revoking all others" } else { "" };
    audit_detail(&request, format!("for {count} boxes and {} s{revoking}", life.as_secs()));

    let made = fleet(&rest)?.invite(count, life, revokes_others).await?;

    let body = api::BoxInvitation {
        version: 1,
        invitation: made.secret,
        expires_at: rfc3339(made.expires_at),
        ca: rest.certificates.ca_pem(),
        server_name: rest.certificates.server_name().to_owned(),
    };
    let mut response = json(StatusCode::CREATED, &body)?;
    response.headers_mut().insert(header::CACHE_CONTROL, header::HeaderValue::from_static("no-store"));
    Ok(response)
}

fn waiting_box_body(
    WaitingBox { serial, key, reason, is_invited, former, peer, self_test }: WaitingBox,
) -> api::WaitingBox {
    let (site, name) = former.map(|former| (former.site.to_string(), former.name.to_string())).unzip();
    api::WaitingBox {
        serial,
        key: hex(&key),
        reason: reason.code().to_owned(),
        invited: is_invited,
        site,
        name,
        peer,
        self_test,
    }
}

async fn waiting(_: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let boxes = fleet(&rest)?.waiting().await?;
    json(StatusCode::OK, &api::WaitingBoxes { boxes: boxes.into_iter().map(waiting_box_body).collect() })
}

async fn accepted(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let (boxes, has_more) = fleet(&rest)?.accepted(query.get("cursor")).await?;
    let next = boxes.last().filter(|_| has_more).map(|(serial, _)| serial.clone());
    let item = |(serial, GatewayId { site, name })| api::AcceptedBox {
        serial,
        site: site.to_string(),
        name: name.to_string(),
    };
    json(StatusCode::OK, &api::AcceptedBoxes { items: boxes.into_iter().map(item).collect(), next })
}

async fn accept(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let api::BoxAcceptance { serial, site, name, key, replace } = read_body(&request, payload).await?;
    let gateway = GatewayId { site: id_at("/site", &site)?, name: id_at("/name", &name)? };
    let bad_key = || HttpProblem::rule("bad-key", "/key", "key must have 64 hexadecimal digits");
    let key = key.map(|key| parse_key(&key).ok_or_else(bad_key)).transpose()?;
    let replaces = replace == Some(true);

    let with_key = key.map_or_default(|key| format!(", with key {}", hex(&key)));
    let replacing = if replaces { ", replacing" } else { "" };
    audit_detail(&request, format!("box {serial:.64} as gateway {gateway}{with_key}{replacing}"));
    let changed = fleet(&rest)?.accept(Acceptance { serial, gateway, key, replaces }).await?;
    json(StatusCode::OK, &api::BoxAccepted { changed })
}

/// Returns the `Fleet` feature of the cell that the request was routed to.
pub(super) fn fleet(rest: &RestState) -> Result<Fleet, HttpProblem> {
    Ok(rest.cluster.cell()?.feature())
}

fn parse_key(text: &str) -> Option<[u8; 32]> {
    let digits: Vec<u32> = text.chars().map(|digit| digit.to_digit(16)).collect::<Option<_>>()?;
    (digits.len() == 64).then(|| std::array::from_fn(|at| (digits[2 * at] * 16 + digits[2 * at + 1]) as u8))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn box_public_key_must_have_exactly_64_hexadecimal_digits() {
        assert_eq!(parse_key(&hex(&[0xa7; 32]).to_uppercase()), Some([0xa7; 32]));
        for bad in ["a7".repeat(31), "a7".repeat(33), "+7".repeat(32)] {
            assert_eq!(parse_key(&bad), None, "{bad}");
        }
    }
}
