//! `GET /api/v1/exports` for all cells. Each cell streams its lines sorted by site and id, and this node merges the
//! streams in that order.
//!
//! **Invariant:** a line is sent only once every other cell has either delivered its next line or finished. So the last
//! line that a client has received is a valid cursor for all cells.

use std::collections::VecDeque;

use actix_web::http::{Method, header};
use actix_web::web::{Bytes, Data};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::{self, Stream};
use serde::{Deserialize, Serialize};
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;

use super::{OldestCopyAge, query};
use crate::RestState;
use crate::declaration::API;
use crate::handlers::bulk::exports::{ExportBroken, ExportEnd};
use crate::limits::{BATCH_RESULT_BYTES, CELL_ANSWER_BYTES_MAX, CELL_STREAM_BREAKS_MAX};
use crate::request::body::NDJSON;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::routing::forward::{CellAnswer, CellRequest, ask_cell, unavailable};

/// A twin's sort key in an export: its site and id.
type ExportSortKey = (String, String);

/// The members of an export line that merging needs; all others are ignored.
#[derive(Deserialize)]
struct ExportLineKey<'a> {
    #[serde(borrow)]
    id: Option<&'a str>,
    site: Option<&'a str>,
    end: Option<bool>,
}

/// The next line of a cell.
enum NextExportLine {
    Twin(ExportSortKey, Vec<u8>),
    /// The cell has no more lines.
    End,
    /// The cell's export has failed. Holds its error line, which is passed to the client unchanged.
    Broken(Vec<u8>),
}

/// Parameters of the request besides the cursor.
struct ExportParameters {
    prefix: Option<String>,
    condition: Option<String>,
    history: Option<String>,
    is_stale: bool,
}

/// The stream of export lines from one cell.
struct CellExportLines {
    cell: CellId,
    /// The cell's open response. `None` before the first request and after the stream breaks; the next request then
    /// resumes after the last line received.
    answer: Option<CellAnswer>,
    /// Received bytes that do not form a complete line yet.
    unread: Vec<u8>,
    heads: VecDeque<NextExportLine>,
    after: Option<ExportSortKey>,
    /// Number of consecutive times that the stream broke without delivering a line.
    breaks: usize,
}

/// An export that merges the lines of all cells.
struct MergedExport {
    rest: Data<RestState>,
    request: HttpRequest,
    wanted: ExportParameters,
    cells: Vec<CellExportLines>,
    /// The number of completed site moves when the cells' streams started.
    placement: Option<u64>,
    /// The last twin whose line was sent.
    sent: Option<ExportSortKey>,
    twins: u64,
    cursor_site_missing: bool,
    is_over: bool,
}

/// Serves an export that is not restricted to one site. The caller has validated the parameters.
pub(crate) async fn export(
    request: &HttpRequest,
    rest: &Data<RestState>,
    parameters: &QueryParameters,
    is_stale: bool,
) -> Result<HttpResponse, HttpProblem> {
    let mut response = HttpResponse::Ok();
    response.content_type(NDJSON).insert_header((header::CACHE_CONTROL, "no-store"));
    if request.method() == Method::HEAD {
        return Ok(response.body(actix_web::body::None::new()));
    }

    let text = |name| parameters.get(name).map(str::to_owned);
    let wanted =
        ExportParameters { prefix: text("prefix"), condition: text("where"), history: text("history"), is_stale };
    let after = parameters.get("cursor").and_then(|cursor| cursor.split_once('/'));
    let after = after.map(|(site, twin)| (site.to_owned(), twin.to_owned()));
    let cursor_site_missing = match after.as_ref().and_then(|(site, _)| SiteId::new(site).ok()) {
        Some(site) => rest.cluster.cell_of_site(&site)?.is_none(),
        None => false,
    };

    let lines = |cell| CellExportLines {
        cell,
        answer: None,
        unread: Vec::new(),
        heads: VecDeque::new(),
        after: after.clone(),
        breaks: 0,
    };
    let cells = rest.cluster.cell_ids()?.into_iter().map(lines).collect();
    let rest = rest.clone();
    let request = request.clone();
    let placement = rest.cluster.placement()?;
    let sent = after;
    let mut exporting =
        MergedExport { rest, request, wanted, cells, placement, sent, twins: 0, cursor_site_missing, is_over: false };

    // Contact the cells before the response starts, so that an unavailable cell shows in the HTTP status.
    let staleness = exporting.begin().await?;
    Ok(staleness.tell(response.streaming(exporting.chunks())))
}

impl MergedExport {
    async fn begin(&mut self) -> Result<OldestCopyAge, HttpProblem> {
        let Self { rest, request, wanted, cells, .. } = self;
        let rest = &*rest;
        let request = &*request;
        let wanted = &*wanted;
        let mut staleness = OldestCopyAge::default();
        for begun in join_all(cells.iter_mut().map(|lines| lines.begin(rest, request, wanted))).await {
            staleness.add(begun?);
        }
        Ok(staleness)
    }

    fn chunks(self) -> impl Stream<Item = Result<Bytes, !>> {
        stream::unfold(self, |mut exporting| async {
            if exporting.is_over {
                return None;
            }
            let chunk = exporting.next_chunk().await;
            Some((Ok(chunk.into()), exporting))
        })
    }

    /// Returns the next lines, including the final line if the export is over.
    ///
    /// If a site moved between cells meanwhile, the lines could omit or duplicate its twins. Unless the export allows
    /// stale reads, the lines are then discarded, and all streams restart after the last line sent.
    async fn next_chunk(&mut self) -> Vec<u8> {
        // If the chunk must be read again, site moves are paused until this one chunk is complete. The pause ends
        // before the chunk is sent, so a slow client cannot delay a move.
        let mut hold = None;
        loop {
            let sent = self.sent.clone();
            let twins = self.twins;
            let chunk = self.merged().await;
            if self.wanted.is_stale
                || self.placement.is_some() && self.rest.cluster.placement().ok() == Some(self.placement)
            {
                return chunk;
            }

            (self.sent, self.twins, self.is_over) = (sent, twins, false);
            for lines in &mut self.cells {
                (lines.answer, lines.after) = (None, self.sent.clone());
                lines.heads.clear();
            }

            self.placement = match self.rest.cluster.hold_sites().await {
                Ok(new) => Some(hold.insert(new).placement()),
                Err(problem) => {
                    self.is_over = true;
                    let mut out = Vec::new();
                    write_line(&ExportBroken::new(&problem), &mut out);
                    return out;
                }
            };
        }
    }

    async fn merged(&mut self) -> Vec<u8> {
        let mut out = Vec::new();

        while out.len() < BATCH_RESULT_BYTES {
            let Self { rest, request, wanted, cells, .. } = self;
            let rest = &*rest;
            let request = &*request;
            let wanted = &*wanted;
            let waiting = cells.iter_mut().filter(|lines| lines.heads.is_empty());
            let read = join_all(waiting.map(|lines| lines.read(rest, request, wanted))).await;
            if let Some(problem) = read.into_iter().find_map(Result::err) {
                write_line(&ExportBroken::new(&problem), &mut out);
                self.is_over = true;
                return out;
            }

            let mut next: Option<(usize, &ExportSortKey)> = None;
            for (at, lines) in self.cells.iter().enumerate() {
                match lines.heads.front() {
                    Some(NextExportLine::Broken(line)) => {
                        out.extend_from_slice(line);
                        out.push(b'\n');
                        self.is_over = true;
                        return out;
                    }
                    Some(NextExportLine::Twin(key, _)) if next.is_none_or(|(_, first)| key < first) => {
                        next = Some((at, key));
                    }
                    _ => {}
                }
            }

            let Some((at, _)) = next else {
                let end = ExportEnd { end: true, twins: self.twins, cursor_site_missing: self.cursor_site_missing };
                write_line(&end, &mut out);
                self.is_over = true;
                return out;
            };

            if let Some(NextExportLine::Twin(key, line)) = self.cells[at].heads.pop_front() {
                self.sent = Some(key);
                out.extend_from_slice(&line);
                out.push(b'\n');
                self.twins += 1;
            }
        }

        out
    }
}

fn write_line(line: &impl Serialize, out: &mut Vec<u8>) {
    if let Err(error) = serde_json::to_writer(&mut *out, line) {
        // The export then lacks its final line, so the client correctly treats it as incomplete.
        tracing::error!(%error, "failed to serialize the last line of an export");
    }
    out.push(b'\n');
}

impl CellExportLines {
    /// Requests the cell's export, starting after the last line received. Returns the response's staleness in
    /// milliseconds, if any.
    async fn begin(
        &mut self,
        rest: &RestState,
        request: &HttpRequest,
        wanted: &ExportParameters,
    ) -> Result<Option<u64>, HttpProblem> {
        let cursor = self.after.as_ref().map(|(site, id)| format!("{site}/{id}"));
        let parameters = query(&[
            ("prefix", wanted.prefix.as_deref()),
            ("where", wanted.condition.as_deref()),
            ("history", wanted.history.as_deref()),
            ("cursor", cursor.as_deref()),
            ("consistency", wanted.is_stale.then_some("stale")),
        ]);
        let asked = CellRequest {
            target: format!("{API}/exports?{parameters}"),
            body: None,
            headers: Vec::new(),
            is_stale: wanted.is_stale,
            is_download: true,
        };

        let answer = ask_cell(rest, request, self.cell, &asked).await?;
        let staleness_ms = answer.staleness_ms;
        self.answer = Some(answer);
        self.unread.clear();
        Ok(staleness_ms)
    }

    /// Reads until the cell's next line is available.
    ///
    /// While other cells' lines are being sent, this stream may stay unread for longer than the serving node's unread
    /// timeout. The stream then breaks and is restarted, just as when the cell loses its leader.
    async fn read(
        &mut self,
        rest: &RestState,
        request: &HttpRequest,
        wanted: &ExportParameters,
    ) -> Result<(), HttpProblem> {
        while self.heads.is_empty() {
            let Some(answer) = &mut self.answer else {
                self.begin(rest, request, wanted).await?;
                continue;
            };
            let Some(Ok(chunk)) = answer.body.next().await else {
                self.answer = None;
                self.breaks += 1;
                if self.breaks > CELL_STREAM_BREAKS_MAX {
                    return Err(unavailable(rest, self.cell, "the cell's export stream was interrupted repeatedly"));
                }
                continue;
            };
            self.take(&chunk).map_err(|error| unavailable(rest, self.cell, &error))?;
        }
        Ok(())
    }

    /// Appends a received chunk, and queues the lines that it completes.
    fn take(&mut self, chunk: &[u8]) -> Result<(), String> {
        let mut rest = chunk;
        while let Some(end) = memchr::memchr(b'\n', rest) {
            let mut line = std::mem::take(&mut self.unread);
            line.extend_from_slice(&rest[..end]);
            rest = &rest[end + 1..];

            let read: ExportLineKey<'_> = serde_json::from_slice(&line).map_err(|error| error.to_string())?;
            let head = match (read.site, read.id, read.end) {
                (Some(site), Some(id), _) => {
                    let key = (site.to_owned(), id.to_owned());
                    self.after = Some(key.clone());
                    NextExportLine::Twin(key, line)
                }
                (_, _, Some(true)) => NextExportLine::End,
                _ => NextExportLine::Broken(line),
            };
            self.breaks = 0;
            self.heads.push_back(head);
        }

        self.unread.extend_from_slice(rest);
        if self.unread.len() > CELL_ANSWER_BYTES_MAX {
            return Err(format!("an export line exceeds the limit of {CELL_ANSWER_BYTES_MAX} bytes"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn export_lines_are_reassembled_from_chunks_of_any_size() {
        let text = "{\"id\":\"a\",\"site\":\"s\",\"tags\":{\"id\":1}}\n{\"id\":\"b\",\"site\":\"s\"}\n{\"end\":true,\"twins\":2}\n";
        for size in 1..text.len() {
            let mut lines = CellExportLines {
                cell: CellId::new(1),
                answer: None,
                unread: Vec::new(),
                heads: VecDeque::new(),
                after: None,
                breaks: 0,
            };
            for chunk in text.as_bytes().chunks(size) {
                lines.take(chunk).unwrap();
            }
            assert_eq!(lines.after, Some(("s".to_owned(), "b".to_owned())));
            assert!(
                matches!(lines.heads.pop_front(), Some(NextExportLine::Twin(_, line)) if text.as_bytes().starts_with(&line))
            );
            assert!(matches!(lines.heads.pop_back(), Some(NextExportLine::End)));
            assert_eq!((lines.heads.len(), lines.unread.len()), (1, 0));
        }
    }
}
