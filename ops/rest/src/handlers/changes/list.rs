//! `PUT /api/v1/changes/{id}/twins`: uploads a change's list of twins, each with its own values.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::StreamExt as _;
use tokio::time::timeout;
use twin_api::changes as api;
use twin_changes::{ChangeList, ListFault, ListedTwin};

use super::view::change_body;
use crate::RestState;
use crate::declaration::routes;
use crate::handlers::bulk::batch::{
    BadItem, BodyLine, LineSplitter, is_blank, not_ndjson, of_twin, parse, starts_multiline_json,
};
use crate::limits::{BODY_TIMEOUT, CHANGE_FAULTS_SHOWN_MAX, CHANGE_LINE_BYTES_MAX, CHANGE_LINES_AT_ONCE};
use crate::request::body::{AcceptedContentType, check_content_type};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::change_id;
use crate::routing::guard::audit_detail;

routes! {
    PUT "/changes/{id}/twins" => put {
        scope: Steer, cell: First, site_tokens: Refused,
        idempotency: Refused("uploading a list (a retry replaces the list)"),
        openapi(
            tag = "changes", operation_id = "putChangeTwins",
            summary = "Uploads a change's list of twins, each with its own values",
            description = "For a change that was created with `list` instead of `where`. The body is NDJSON with one twin per line. The list \
                           replaces any earlier list, and takes effect once it is fully received. Unknown twins, duplicate twins and strings in \
                           place of numbers are reported as faults; the change then waits for another list, or for `resume`, which skips those \
                           lines. If there are no faults, the change starts.",
            params(
                ("id" = String, Path, description = "The change's id", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$"),
                ("begin" = Option<String>, Query, description = "`false`: do not start the change until it is resumed, even if every line is valid", pattern = "^(true|false)?$"),
            ),
            request_body(content = ref("#/components/schemas/ChangeListItem"), content_type = "application/x-ndjson", description = "NDJSON: one JSON object per line, at most 64 KiB each"),
            responses(
                (status = 200, description = "The change, and the list's invalid lines (`faults`)", body = api::ChangeListed), (status = 404, description = "Change not found"),
                (status = 409, description = "The change does not accept an uploaded list of twins, or has already started"),
            ),
        )
    }
}

/// The errors in an uploaded list. All are counted, but only the first `CHANGE_FAULTS_SHOWN_MAX` are kept.
#[derive(Default)]
struct ListFaults {
    count: u64,
    kept: Vec<api::ListFault>,
}

impl ListFaults {
    fn add(&mut self, line: u64, device_id: Option<String>, code: &'static str, detail: String) {
        self.count += 1;
        if self.kept.len() < CHANGE_FAULTS_SHOWN_MAX {
            self.kept.push(api::ListFault { line, device_id, code: code.to_owned(), detail });
        }
    }
}

async fn put(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let begins = QueryParameters::of(&request)?.flag("begin")?.unwrap_or(true);
    check_content_type(&request, AcceptedContentType::Ndjson)?;
    let id = change_id(&request)?;

    let mut list = rest.cluster.changes()?.start_list(&id).await?;
    let mut lines = LineSplitter::new(CHANGE_LINE_BYTES_MAX);
    let mut part = Vec::new();
    let mut faults = ListFaults::default();
    let mut payload = payload.into_inner();

    loop {
        let chunk = timeout(BODY_TIMEOUT, payload.next()).await.map_err(|_| {
            let detail = format!(
                "the upload of the change's list was idle for {} s: send the whole list again",
                BODY_TIMEOUT.as_secs()
            );
            HttpProblem::new(StatusCode::REQUEST_TIMEOUT, "request-timeout", detail)
        })?;
        let is_last = chunk.is_none();
        if let Some(chunk) = chunk {
            lines.push(chunk.map_err(HttpProblem::broken_body)?);
        }

        while let Some((number, line)) = lines.next().or_else(|| if is_last { lines.last() } else { None }) {
            take_line(number, line, &mut part, &mut faults)?;
            if part.len() >= CHANGE_LINES_AT_ONCE {
                add(&mut list, &mut part, &mut faults).await?;
            }
        }
        if is_last {
            break;
        }
    }

    add(&mut list, &mut part, &mut faults).await?;
    let change = list.end(begins && faults.count == 0).await?;
    audit_detail(&request, format!("{} twins listed, {} lines refused", change.twins, faults.count));
    json(StatusCode::OK, &api::ChangeListed { change: change_body(change), refused: faults.count, faults: faults.kept })
}

/// Parses a line and appends it to `part`, or records its fault.
fn take_line(
    number: u64,
    line: BodyLine,
    part: &mut Vec<(u64, ListedTwin)>,
    faults: &mut ListFaults,
) -> Result<(), HttpProblem> {
    let bytes = match line {
        BodyLine::Whole(bytes) if is_blank(&bytes) => return Ok(()),
        BodyLine::Whole(bytes) => bytes,
        BodyLine::TooLong(length) => {
            let detail = format!("the line has {length} bytes, which exceeds the limit of {CHANGE_LINE_BYTES_MAX}");
            faults.add(number, None, "too-large", detail);
            return Ok(());
        }
    };

    if number == 1 && starts_multiline_json(&bytes) {
        return Err(not_ndjson());
    }

    match read_line(&bytes) {
        Ok(listed) => part.push((number, listed)),
        Err(BadItem { id, problem }) => {
            let problem = problem.shortened();
            faults.add(number, id.map(String::from), problem.code(), problem.detail().to_owned());
        }
    }
    Ok(())
}

fn read_line(bytes: &[u8]) -> Result<ListedTwin, BadItem> {
    let (twin, mut given) = of_twin(parse(bytes)?, &["id", "desired", "tags"], "a line")?;
    let bad = |problem| BadItem { id: Some(twin.as_str().into()), problem };
    let mut section = |member: &str| super::plan::section(member, given.remove(member)).map_err(bad);
    let tags = section("tags")?;
    let desired = section("desired")?;
    if tags.is_none() && desired.is_none() {
        let detail = "the line must contain `desired`, `tags` or both";
        return Err(bad(HttpProblem::rule("missing-member", "/desired", detail)));
    }
    Ok(ListedTwin { twin, tags, desired })
}

/// Adds the lines in `part` to the change's list, records their faults, and empties `part`.
async fn add(
    list: &mut ChangeList,
    part: &mut Vec<(u64, ListedTwin)>,
    faults: &mut ListFaults,
) -> Result<(), HttpProblem> {
    let (numbers, twins): (Vec<_>, Vec<_>) = std::mem::take(part).into_iter().unzip();
    let names: Vec<_> = twins.iter().map(|listed: &ListedTwin| listed.twin.clone()).collect();
    for ((number, twin), outcome) in numbers.into_iter().zip(names).zip(list.add(twins).await?) {
        let Err(fault) = outcome else { continue };
        let code = match &fault {
            ListFault::NoTwin => "twin-not-found",
            ListFault::Twice => "listed-twice",
            ListFault::TextForNumber(_) => "text-for-number",
            ListFault::Refused(refusal) => refusal.code(),
        };
        faults.add(number, Some(twin.to_string()), code, fault.to_string());
    }
    Ok(())
}
