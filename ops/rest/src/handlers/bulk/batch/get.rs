//! `POST /api/v1/twins:batchGet`: reading many twins.

use std::io::Write as _;

use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_cluster::CellHandle;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::ids::TwinId;
use twin_core::numbers::WallTime;
use twin_core::view::{TwinView, ViewAudience};

use super::item::{of_twin, parse};
use super::job::{BadItem, BatchItemRemarks, BatchOperation, ParsedItem};
use super::open::open;
use crate::RestState;
use crate::declaration::routes;
use crate::limits::{GET_LINE_BYTES_MAX, GET_VIEW_BYTES_MAX};
use crate::request::document::render_view;
use crate::request::problem::HttpProblem;

routes! {
    POST "/twins:batchGet" => get {
        scope: Read, cell: Stream, site_tokens: Refused,
        idempotency: Refused("a batch (set idempotencyKey on each write item instead)"),
        openapi(
            tag = "twins", operation_id = "batchGetTwins",
            summary = "Reads any number of twins, streaming one result per requested id",
            description = "The request body is NDJSON with one `{\"id\"}` object per line, and any number of lines; blank lines are skipped. The \
                           response is NDJSON with exactly one result per item, in request order, streamed while the request is still being \
                           read. The batch is complete when every item has a result. Each result is a separate linearizable read, which reflects \
                           everything committed before its line was sent. An invalid id or an unknown twin produces an error result. Read the \
                           response while sending: if results are not read, the node stops accepting items, and closes the connection after 30 \
                           s.",
            request_body(content = ref("#/components/schemas/GetItem"), content_type = "application/x-ndjson", description = "NDJSON: one JSON object per line, at most 4 KiB each"),
            responses((status = 200, description = "NDJSON: one JSON object per line", body = ref("#/components/schemas/GetResult"), content_type = "application/x-ndjson")),
        )
    }
}

async fn get(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let counts = rest.metrics.batches.gets.clone();
    open(&request, payload, &rest, BatchGet { cluster: rest.cluster.cell()?.clone() }, counts)
}

struct BatchGet {
    cluster: CellHandle,
}

/// A twin in its packed form. It is rendered only when its result is written, because the JSON is several times larger.
struct FetchedTwin {
    view: TwinView,
    last_activity: WallTime,
}

impl BatchOperation for BatchGet {
    type Outcome = FetchedTwin;

    const LINE_BYTES_MAX: usize = GET_LINE_BYTES_MAX;
    const OUTCOME_BYTES_MAX: usize = GET_VIEW_BYTES_MAX;

    fn read(&self, line: &[u8]) -> Result<Option<ParsedItem>, BadItem> {
        let (twin, _) = of_twin(parse(line)?, &["id"], "an item")?;
        let command = TwinCommand::View { audience: ViewAudience::BackOffice };
        Ok(Some(ParsedItem { twin, command, remarks: BatchItemRemarks::default() }))
    }

    fn settle(&self, answer: CommandAnswer) -> Result<FetchedTwin, HttpProblem> {
        match answer {
            CommandAnswer::View { view, last_activity } => Ok(FetchedTwin { view, last_activity }),
            other => {
                Err(HttpProblem::internal(format!("unexpected reply from the twin: expected its state, got {other:?}")))
            }
        }
    }

    fn outcome_bytes(&self, outcome: &FetchedTwin) -> usize {
        outcome.view.packed().len()
    }

    fn write(
        &self,
        twin: &TwinId,
        FetchedTwin { view, last_activity }: &FetchedTwin,
        _: &BatchItemRemarks,
        out: &mut Vec<u8>,
    ) -> Result<(), HttpProblem> {
        let is_connected = |gateway: &_| self.cluster.is_connected_through(gateway, twin);
        let view = view.open()?;
        let document = render_view(twin, &view, &view.steering_etag(), *last_activity, is_connected)?;
        // Ids contain no characters that need escaping in JSON.
        let _ = write!(out, r#"{{"id":"{twin}","status":200,"twin":"#);
        out.extend_from_slice(&document);
        out.push(b'}');
        Ok(())
    }
}
