//! `twinctl twin export`: writes twins to a file. Only a complete export has the end marker.

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Read, Seek as _, SeekFrom, Write};
use std::path::Path;

use serde::Deserialize;
use serde_json::json;
use twin_client::{ApiPath, Problem};

use super::lines::{self, LineReadOutcome};
use super::progress::BulkProgressBar;
use super::retry::RetryBudget;
use crate::cli::ExportArgs;
use crate::client::Client;
use crate::failure::CommandError;

/// The fields that `twinctl` parses from an export line. The line's other content is passed through unchanged.
#[derive(Deserialize)]
struct ExportLineFields {
    id: Option<String>,
    site: Option<String>,
    end: Option<bool>,
    #[serde(default, rename = "cursorSiteMissing")]
    cursor_site_missing: bool,
}

/// The progress of an export.
#[derive(Debug, Default, PartialEq)]
struct ExportProgress {
    twins: u64,
    bytes: u64,
    /// `<site>/<id>` of the last exported twin.
    cursor: Option<String>,
}

/// How one of an export's response streams ended.
enum ExportStreamEnd {
    Whole,
    Broken(CommandError),
}

/// Carries out `twinctl twin export`.
pub(crate) fn export(client: &Client, arguments: &ExportArgs) -> Result<(), CommandError> {
    let (mut so_far, mut sink): (ExportProgress, Box<dyn Write>) = match arguments.out.as_deref() {
        None => (ExportProgress::default(), Box::new(io::stdout().lock())),
        Some(path) if arguments.resume => {
            let Some((so_far, file)) = take_up(path)? else {
                eprintln!("export {} is already complete", path.display());
                return Ok(());
            };
            (so_far, Box::new(file))
        }
        Some(path) => (ExportProgress::default(), Box::new(create(path)?)),
    };

    let mut sink = BufWriter::with_capacity(256 * 1024, &mut sink);
    let progress = BulkProgressBar::new(None);
    let mut patience = RetryBudget::new();

    loop {
        let answer = client.open_lines(path(arguments, so_far.cursor.as_deref()));
        let broken = match answer {
            Ok(answer) => match copy(client, answer, &mut sink, &mut so_far, &progress, &mut patience) {
                Ok(ExportStreamEnd::Whole) => break,
                Ok(ExportStreamEnd::Broken(failure)) => failure,
                Err(failure) => return Err(failure),
            },
            Err(failure) => failure,
        };
        // Flush the partial export, so that --resume can continue from it.
        sink.flush()?;
        patience.wait(broken, |line| progress.say(line))?;
    }

    // One end marker covers the whole export, however many responses it took.
    writeln!(sink, "{}", json!({"end": true, "twins": so_far.twins}))?;
    sink.flush()?;
    drop(progress);
    if arguments.out.is_some() {
        eprintln!("exported {} twins", so_far.twins);
    }
    Ok(())
}

fn path(arguments: &ExportArgs, cursor: Option<&str>) -> ApiPath {
    let parameters = [
        ("site", arguments.site.as_deref()),
        ("prefix", arguments.prefix.as_deref()),
        ("where", arguments.condition.as_deref()),
        ("history", arguments.history.then_some("true")),
        ("cursor", cursor),
    ];
    let given = parameters.into_iter().filter_map(|(key, value)| Some((key, value?)));
    given.fold(ApiPath::new("exports"), |path, (key, value)| path.query(key, value))
}

fn create(path: &Path) -> Result<File, CommandError> {
    OpenOptions::new().write(true).create_new(true).open(path).map_err(|error| {
        let hint =
            if error.kind() == io::ErrorKind::AlreadyExists { " (use --resume to continue that export)" } else { "" };
        CommandError::Usage(format!("{}: {error}{hint}", path.display()))
    })
}

/// Opens a partial export for appending after its last complete line. Returns `None` if the export is already complete.
fn take_up(path: &Path) -> Result<Option<(ExportProgress, File)>, CommandError> {
    let wrong = |what: String| CommandError::Usage(format!("{}: {what}", path.display()));
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)
        .map_err(|error| wrong(error.to_string()))?;

    let mut so_far = ExportProgress::default();
    let mut reader = BufReader::with_capacity(256 * 1024, &mut file);
    let mut last = None;
    while let LineReadOutcome::Whole(line) = lines::next(&mut reader).map_err(|error| wrong(error.to_string()))? {
        so_far.bytes += line.len() as u64;
        so_far.twins += 1;
        last = Some(line);
    }

    if let Some(line) = last {
        match serde_json::from_slice::<ExportLineFields>(&line) {
            Ok(ExportLineFields { end: Some(true), .. }) => return Ok(None),
            Ok(ExportLineFields { id: Some(id), site: Some(site), .. }) => so_far.cursor = Some(format!("{site}/{id}")),
            _ => {
                return Err(wrong(
                    "cannot resume: the last line is not an export record; the file is unchanged".to_owned(),
                ));
            }
        }
    }

    // Drop a partial last line; that twin is exported again.
    file.set_len(so_far.bytes)
        .and_then(|()| file.seek(SeekFrom::Start(so_far.bytes)))
        .map_err(|error| wrong(error.to_string()))?;
    Ok(Some((so_far, file)))
}

/// Copies the lines of one response until it ends or fails.
fn copy(
    client: &Client,
    answer: impl Read,
    sink: &mut impl Write,
    so_far: &mut ExportProgress,
    progress: &BulkProgressBar,
    patience: &mut RetryBudget,
) -> Result<ExportStreamEnd, CommandError> {
    let broken = |reason: String| {
        Ok(ExportStreamEnd::Broken(CommandError::Unreachable { url: client.base().to_owned(), reason, was_sent: true }))
    };
    let mut reader = BufReader::with_capacity(64 * 1024, answer);
    // The node is reachable, so a broken connection is retried from now on.
    patience.reached();

    loop {
        let line = match lines::next(&mut reader) {
            Ok(LineReadOutcome::Whole(line)) => line,
            Ok(LineReadOutcome::Torn(_) | LineReadOutcome::End) => {
                return broken("the export stream ended early".to_owned());
            }
            Err(error) => return broken(format!("the export stream was interrupted: {error}")),
        };

        let not_understood = |reason: String| CommandError::Answer { url: client.base().to_owned(), reason };
        let seen: ExportLineFields =
            serde_json::from_slice(&line).map_err(|error| not_understood(error.to_string()))?;
        match seen {
            ExportLineFields { end: Some(true), cursor_site_missing, .. } => {
                if cursor_site_missing {
                    progress
                        .say("note: the site of the last exported twin no longer exists; continued with the next site");
                }
                return Ok(ExportStreamEnd::Whole);
            }
            ExportLineFields { end: Some(false), .. } => {
                let mut problem: Problem = serde_json::from_slice(&line).unwrap_or_default();
                problem.retry_after_s = None;
                return Ok(ExportStreamEnd::Broken(CommandError::Refused(Box::new(problem))));
            }
            ExportLineFields { id: Some(id), site: Some(site), .. } => {
                sink.write_all(&line)?;
                so_far.cursor = Some(format!("{site}/{id}"));
                so_far.twins += 1;
                so_far.bytes += line.len() as u64;
                progress.at(so_far.twins, so_far.bytes);
                patience.refill();
            }
            _ => return Err(not_understood("an export record has no twin id or site".to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = "{\"id\":\"a\",\"site\":\"s\"}\n";

    #[test]
    fn export_resumes_after_last_complete_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("twins.ndjson");
        let (so_far, _) = take_up(&path).unwrap().unwrap();
        assert_eq!(so_far, ExportProgress::default(), "the file did not exist");
        std::fs::write(&path, format!("{LINE}{{\"id\":\"b\",\"site\":\"s\"}}\n{{\"id\":\"c\",\"si")).unwrap();
        let (so_far, mut file) = take_up(&path).unwrap().unwrap();
        assert_eq!((so_far.twins, so_far.cursor.as_deref()), (2, Some("s/b")));
        file.write_all(b"next\n").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), format!("{LINE}{{\"id\":\"b\",\"site\":\"s\"}}\nnext\n"));
        assert!(take_up(&path).is_err(), "the last line is not an export record");
        std::fs::write(&path, format!("{LINE}{{\"end\":true,\"twins\":1}}\n")).unwrap();
        assert!(take_up(&path).unwrap().is_none());
        assert!(create(&path).unwrap_err().to_string().contains("--resume"));
    }
}
