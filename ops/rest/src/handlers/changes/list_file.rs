//! Price lists as CSV or xlsx files: `PUT /api/v1/changes/{id}/list` and `POST /api/v1/lists:preview`.

use actix_web::http::StatusCode;
use actix_web::http::header::{CONTENT_ENCODING, CONTENT_TYPE, ContentLength};
use actix_web::web::{Data, Payload};
use actix_web::{HttpMessage, HttpRequest, HttpResponse};
use futures_util::StreamExt;
use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use twin_api::changes as api;
use twin_changes::{ChangePreview, ListReport, wave_sizes};
use twin_core::refusal::Refusal;
use twin_price_list::limits::FILE_BYTES_MAX;
use twin_price_list::{ColumnReading, DecimalSeparator, ListOptions, ListProblem, PriceList, UnpackedFile};
use utoipa::{IntoParams, ToSchema};

use super::plan;
use super::preview::{PreviewBody, wave_size_body};
use super::view::change_body;
use crate::RestState;
use crate::declaration::routes;
use crate::limits::{BODY_TIMEOUT, LIST_FILE_TIMEOUT, LIST_FILES_MAX};
use crate::request::body::malformed;
use crate::request::departure::{client_left, has_gone};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::change_id;
use crate::request::typed::decode_member;
use crate::routing::guard::audit_detail;

routes! {
    PUT "/changes/{id}/list" => put {
        scope: Steer, cell: First, site_tokens: Refused,
        idempotency: Refused("uploading a list (a retry replaces the list)"),
        traits: [ListFile],
        openapi(
            tag = "changes", operation_id = "putChangeList",
            summary = "Uploads a change's price list as a CSV or xlsx file",
            description = "For a change that was created with `list`. The file replaces any earlier list. If the file is valid, the change \
                           starts. If single lines are invalid (`faults`), it waits for another list, or for `resume`, which skips those lines. \
                           If the whole file is invalid or ambiguous (`problems`), it waits for another list.",
            params(
                ("id" = String, Path, description = "The change's id", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$"),
                ("begin" = Option<String>, Query, description = "`false`: do not start the change until it is resumed, even if every line is valid", pattern = "^(true|false)?$"),
                ListParameters,
            ),
            request_body(content = String, content_type = "text/csv", description = "The file, at most 128 MiB. An xlsx file is recognised by its content"),
            responses(
                (status = 200, description = "The result of parsing the list", body = api::ChangeListFileOutcome), (status = 404, description = "Change not found"),
                (status = 409, description = "The change does not accept an uploaded list of twins, or has already started"),
            ),
        )
    }

    POST "/lists:preview" => preview {
        scope: Steer, cell: First, site_tokens: Refused, idempotency: Ignored,
        traits: [Query, ListFile],
        openapi(
            tag = "changes", operation_id = "previewList",
            summary = "Previews how a price list is parsed and what it would change (dry run)",
            params(("waves" = Option<String>, Query, description = "The rollout waves, as the JSON array that `waves` takes when a change is started"), ListParameters),
            request_body(content = String, content_type = "text/csv", description = "The file, at most 128 MiB. An xlsx file is recognised by its content"),
            responses((status = 200, description = "The preview", body = ListPreviewBody<'_>), (status = 404, description = "A wave names a site that does not exist")),
        )
    }
}

const MEDIA_TYPES: [&str; 5] = [
    "text/csv",
    "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
    "application/octet-stream",
    "text/tab-separated-values",
    "text/plain",
];

/// Options that override how a list file is parsed.
#[derive(IntoParams)]
#[into_params(parameter_in = Query, rename_all = "camelCase")]
struct ListParameters {
    /// `HEADER=SETTING`: how to read the column with this header. Repeat the parameter for each setting. A setting is
    /// `id`, `site`, `ignore`, `text`, `number`, `decimal-point`, `decimal-comma`, `boolean`, `day-first`,
    /// `month-first`, `desired.NAME` or `tags.NAME`. `*=ignore` ignores all value columns without a setting.
    #[param(value_type = Option<Vec<String>>)]
    column: Vec<String>,
    /// The sheet to read from an xlsx file.
    sheet: Option<String>,
    /// The encoding of a CSV file, such as `windows-1250`.
    encoding: Option<String>,
    /// The decimal mark for columns in which it is ambiguous.
    #[param(value_type = Option<String>, pattern = "^(point|comma)?$")]
    decimal: Option<DecimalSeparator>,
    /// The text that, in a table cell, marks a property for removal.
    remove_marker: Option<String>,
}

/// The result of a price list's dry run.
#[derive(Serialize, ToSchema)]
#[schema(as = ListPreview)]
pub(crate) struct ListPreviewBody<'a> {
    preview: PreviewBody<'a>,
    #[serde(flatten)]
    report: api::ListReport,
}

fn report_body(report: &ListReport) -> api::ListReport {
    api::ListReport {
        problems: report.problems.iter().map(problem_body).collect(),
        refused: report.faults.count(),
        faults: report.faults.first().iter().map(problem_body).collect(),
        columns: report.columns.iter().map(column_body).collect(),
        names_content: report.names_content.then_some(true),
    }
}

fn problem_body(problem: &ListProblem) -> api::ListProblem {
    api::ListProblem {
        code: problem.code.to_string(),
        line: problem.line,
        column: problem.column.as_deref().map(str::to_owned),
        device_id: problem.twin.as_deref().map(str::to_owned),
        detail: problem.detail.clone(),
        options: problem
            .options
            .iter()
            .map(|(name, value)| api::ListOption { name: name.to_string(), value: value.clone() })
            .collect(),
    }
}

fn column_body(column: &ColumnReading) -> api::ListColumn {
    api::ListColumn {
        header: column.header.clone(),
        role: column.role.to_owned(),
        property: column.property.clone(),
        r#type: column.value_type.map(|(value_type, _)| value_type.name().to_owned()),
        type_from: column.value_type.map(|(_, source)| source.to_owned()),
    }
}

async fn put(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::with_repeatable(&request, "column")?;
    let begins = query.flag("begin")?.unwrap_or(true);
    let options = ListParameters::of(&query)?;
    let id = change_id(&request)?;
    let (file, _permit) = read_file(&request, payload, &rest, options).await?;
    let mut list = rest.cluster.changes()?.start_list(&id).await?;
    let report = match file {
        Ok(file) => list.add_file(file).await?,
        Err(problem) => problem.into(),
    };
    let change = list.end(begins && report.problems.is_empty() && report.faults.count() == 0).await?;
    audit_detail(&request, format!("{} twins listed, {} lines refused", change.twins, report.faults.count()));
    let waves = wave_sizes(&change.plan.waves, &report.sites).into_iter().map(wave_size_body).collect();
    json(
        StatusCode::OK,
        &api::ChangeListFileOutcome { change: change_body(change), waves, report: report_body(&report) },
    )
}

async fn preview(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::with_repeatable(&request, "column")?;
    let waves = query.get("waves").map(|waves| twin_core::json::parse(waves.as_bytes(), "waves"));
    let waves = waves.transpose().map_err(|error| malformed(&error))?;
    let waves = plan::waves(waves.map(|waves| decode_member("waves", &waves)).transpose()?)?;
    let (file, _permit) = read_file(&request, payload, &rest, ListParameters::of(&query)?).await?;
    let (report, preview) = match file {
        Ok(file) => rest.cluster.changes()?.preview_list(file).await?,
        Err(problem) => (problem.into(), ChangePreview::default()),
    };
    rest.cluster.changes()?.check_wave_sites(&waves)?;
    json(StatusCode::OK, &ListPreviewBody { preview: PreviewBody::new(&preview, &waves), report: report_body(&report) })
}

impl ListParameters {
    fn of(query: &QueryParameters) -> Result<Self, HttpProblem> {
        let text = |name| query.get(name).map(str::to_owned);
        Ok(Self {
            column: query.all("column").map(str::to_owned).collect(),
            sheet: text("sheet"),
            encoding: text("encoding"),
            decimal: query
                .choice("decimal", &[("point", DecimalSeparator::Point), ("comma", DecimalSeparator::Comma)])?,
            remove_marker: text("removeMarker"),
        })
    }
}

/// Receives and parses a list file. The returned permit counts the file against the node's limit on lists in memory.
async fn read_file(
    request: &HttpRequest,
    mut payload: Payload,
    rest: &RestState,
    ListParameters { column, sheet, encoding, decimal, remove_marker }: ListParameters,
) -> Result<(Result<PriceList, ListProblem>, OwnedSemaphorePermit), HttpProblem> {
    let media_type = request.content_type().to_ascii_lowercase();
    let is_encoded = request.headers().get(CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity");
    if is_encoded || !request.headers().contains_key(CONTENT_TYPE) || !MEDIA_TYPES.contains(&media_type.as_str()) {
        let detail =
            format!("send the file without Content-Encoding, and with Content-Type {}", MEDIA_TYPES[..3].join(" or "));
        return Err(HttpProblem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "unsupported-media-type", detail));
    }

    let too_large = || {
        let detail = format!("the list file exceeds the limit of {FILE_BYTES_MAX} bytes: split it into smaller files");
        HttpProblem::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", detail).with_limit(FILE_BYTES_MAX as u64)
    };
    if request.get_header::<ContentLength>().is_some_and(|length| *length > FILE_BYTES_MAX) {
        return Err(too_large());
    }

    let permit = timeout(BODY_TIMEOUT, rest.list_files.clone().acquire_owned()).await.ok().and_then(Result::ok);
    let permit = permit.ok_or_else(|| Refusal::Busy {
        what: format!("the limit of {LIST_FILES_MAX} concurrent list uploads is reached"),
        retry_after_ms: 5000,
    })?;

    let timed_out = |_| {
        HttpProblem::new(StatusCode::REQUEST_TIMEOUT, "request-timeout", "timed out receiving the list: send it again")
    };
    let receive = async {
        let mut bytes = Vec::new();
        while let Some(chunk) = timeout(BODY_TIMEOUT, payload.next()).await.map_err(timed_out)? {
            let chunk = chunk.map_err(HttpProblem::broken_body)?;
            if bytes.len() + chunk.len() > FILE_BYTES_MAX {
                return Err(too_large());
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    };
    let bytes = timeout(LIST_FILE_TIMEOUT, receive).await.map_err(timed_out)??;

    let options = ListOptions { columns: column, sheet, encoding, decimal, remove_marker };
    let file = tokio::select! {
        file = UnpackedFile::unpack(bytes, &options, &rest.workbook_reader) => file,
        () = has_gone(request) => return Err(client_left()),
    };
    let file = file.map_err(|error| {
        let detail = format!("failed to start the process that reads workbooks: {error}");
        HttpProblem::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", detail)
    })?;

    let read = tokio::task::spawn_blocking(move || (file.read(&options), permit)).await;
    read.map_err(|_| HttpProblem::bad_request("bad-workbook", "the file is corrupt: save it again"))
}
