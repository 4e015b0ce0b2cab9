//! `twinctl content`: uploads, downloads, lists and deletes content files.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

use indicatif::{HumanBytes, ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use ring::digest::{Context, SHA256};
use serde_json::Value;
use twin_client::{ApiPath, Method, Request};
use twin_core::content::{CHUNK_BYTES, CONTENT_BYTES_MAX, ContentId, SIGNATURE_BYTES_MAX};
use twin_small_file::{open_regular, read_given_file};

use crate::cli::{ContentCommand, ContentPutArgs};
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::CONTENT_TIMEOUT;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

pub(super) const OCTET_STREAM: &str = "application/octet-stream";

/// Carries out `twinctl content`.
pub(crate) fn run(client: &Client, output: ResultPrinter, command: ContentCommand) -> Result<(), CommandError> {
    match command {
        ContentCommand::Put(arguments) => put(client, output, &arguments),
        ContentCommand::Get { content, file: Some(file) } => get(client, content, &file),
        ContentCommand::List { hidden } => list(client, output, hidden),
        ContentCommand::Get { content, file: None } => output.document(&client.get(path_of(content, "/status"))?.body),
        ContentCommand::Delete { content } => {
            client.ask(Request::new(Method::DELETE, path_of(content, "")).timeout(CONTENT_TIMEOUT)).map(drop)
        }
    }
}

fn put(client: &Client, output: ResultPrinter, arguments: &ContentPutArgs) -> Result<(), CommandError> {
    let path = &arguments.file;
    let read_signature = |path: &Path| {
        let file = read_given_file(path, SIGNATURE_BYTES_MAX as u64).map_err(|error| unusable(path, error))?;
        twin_api::content::check_signature(&file).map(|()| file).map_err(|why| unusable(path, why))
    };
    let signature = arguments.signature.as_deref().map(read_signature).transpose()?;

    let file = open_regular(path).map_err(|error| unusable(path, error))?;
    let size_bytes = file.metadata().map_err(|error| unusable(path, error))?.len();
    if size_bytes > CONTENT_BYTES_MAX {
        return Err(unusable(path, "a content file may have at most 4 GiB"));
    }
    let id = copy_hashing(progress_bar("hashing", size_bytes).wrap_read(file), io::sink())
        .map_err(|error| unusable(path, error))?;

    let plain = |c: char| if c.is_ascii_alphanumeric() || ".-+".contains(c) { c } else { '_' };
    let name: String = arguments
        .name
        .clone()
        .unwrap_or_else(|| path.file_name().unwrap_or_default().to_string_lossy().chars().map(plain).collect());
    let flag = |value: Option<bool>| value.map(|value| if value { "true" } else { "false" });
    let route = path_of(id, "")
        .query("name", &name)
        .query_if("keep", flag(arguments.keep))
        .query_if("public", flag(arguments.public));

    let bar = progress_bar("uploading", size_bytes);
    let request = Request::new(Method::PUT, route).file(OCTET_STREAM, path).repeatable().timeout(CONTENT_TIMEOUT);
    let mut content: Value = client.ask(request.on_progress(move |sent_bytes| bar.set_position(sent_bytes)))?.read()?;

    if let Some(signature) = signature {
        if let Some(stored) = content.get_mut("signature") {
            *stored = Value::from(String::from_utf8_lossy(&signature).into_owned());
        }
        client.ask(Request::new(Method::PUT, path_of(id, "/signature")).body("text/plain", signature).repeatable())?;
    }

    output::line(&if output.json {
        content.to_string()
    } else {
        printable(content["reference"].as_str().unwrap_or_default())
    })
}

fn get(client: &Client, id: ContentId, path: &Path) -> Result<(), CommandError> {
    let status: Value = client.get(path_of(id, "/status"))?.read()?;
    let (url, body) = client.open_stream(Request::get(path_of(id, "/file.bin")), OCTET_STREAM)?;
    let file = File::create_new(path).map_err(|error| unusable(path, error))?;
    let bar = progress_bar("downloading", status["content"]["sizeBytes"].as_u64().unwrap_or_default());
    let reason = match copy_hashing(bar.wrap_read(body), file) {
        Ok(found) if found == id => return Ok(()),
        Ok(found) => format!("checksum mismatch: the download's SHA-256 is {found}"),
        Err(error) => error.to_string(),
    };
    let _ = fs::remove_file(path);
    Err(CommandError::Store { url, reason: format!("{reason}; {} was not saved", path.display()) })
}

fn list(client: &Client, output: ResultPrinter, hidden: bool) -> Result<(), CommandError> {
    // The content reference is too long for the table to align, so it is the last column.
    let mut table = TextTable::new(&["SIZE", "UPLOADED", "FLAGS", "CONTENT"]);
    each_content(client, hidden, |content| {
        if output.json {
            return output::line(&content.to_string());
        }
        let text = |member: &str| content[member].as_str().unwrap_or_default().to_owned();
        let mut flags: Vec<&str> =
            ["keep", "public", "hidden"].into_iter().filter(|flag| content[*flag] == true).collect();
        flags.extend(content["signature"].is_string().then_some("signed"));
        let size = HumanBytes(content["sizeBytes"].as_u64().unwrap_or_default()).to_string();
        table.row([size, text("uploadedAt"), flags.join(","), text("reference")]);
        Ok(())
    })?;
    if output.json { Ok(()) } else { output::text(&table.render()) }
}

/// Visits each content, fetching all pages of the list.
pub(super) fn each_content(
    client: &Client,
    hidden: bool,
    mut visit: impl FnMut(&Value) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let mut cursor: Option<String> = None;
    loop {
        let path = ApiPath::new("content").query_if("hidden", hidden.then_some("true"));
        let page: Value = client.get(path.query_if("cursor", cursor.as_deref()))?.read()?;
        page["contents"].as_array().into_iter().flatten().try_for_each(&mut visit)?;
        cursor = page["next"].as_str().map(str::to_owned);
        if cursor.is_none() {
            return Ok(());
        }
    }
}

pub(super) fn path_of(id: ContentId, suffix: &str) -> ApiPath {
    ApiPath::new(&format!("content/{id}{suffix}"))
}

/// Creates a progress bar that is shown only on a terminal, and is cleared on drop.
pub(super) fn progress_bar(doing: &str, total_bytes: u64) -> ProgressBar {
    let template = format!("{doing} {{bar:32}} {{bytes}}/{{total_bytes}} ({{bytes_per_sec}}, {{eta}} left)");
    let style = ProgressStyle::with_template(&template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::with_draw_target(Some(total_bytes), ProgressDrawTarget::stderr())
        .with_style(style)
        .with_finish(ProgressFinish::AndClear)
}

pub(super) fn unusable(path: &Path, error: impl std::fmt::Display) -> CommandError {
    CommandError::Usage(format!("{}: {error}", path.display()))
}

fn copy_hashing(mut from: impl Read, mut to: impl Write) -> io::Result<ContentId> {
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let read = from.read(&mut buffer)?;
        if read == 0 {
            let hash = hash.finish();
            return Ok(ContentId::new(std::array::from_fn(|at| hash.as_ref()[at])));
        }
        hash.update(&buffer[..read]);
        to.write_all(&buffer[..read])?;
    }
}
