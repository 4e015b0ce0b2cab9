//! Reads the code of a behaviour from a file.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::commands::body::read_given_bytes;
use crate::failure::CommandError;
use crate::limits::INPUT_BYTES_MAX;

const MAP_COMMENT: &str = "//# sourceMappingURL=";

pub(super) enum CodeFile {
    JavaScript(String),
    Wasm(Vec<u8>),
}

pub(super) fn read(file: &Path) -> Result<CodeFile, CommandError> {
    let unusable = |why: &str| CommandError::Usage(format!("{}: {why}", file.display()));
    if file.extension().is_some_and(|extension| extension == "ts") {
        return Err(unusable(
            "compile TypeScript first, as with `esbuild FILE --bundle --format=esm --sourcemap --outfile=out.js`",
        ));
    }
    let bytes = read_given_bytes(&file.to_string_lossy(), INPUT_BYTES_MAX)?;
    if bytes.starts_with(b"\0asm") {
        return Ok(CodeFile::Wasm(bytes));
    }
    let text = twin_text::decode_text(&bytes, None)
        .checked()
        .map_err(|error| unusable(&format!("neither a WebAssembly module nor a script: {error}")))?;
    Ok(CodeFile::JavaScript(with_inline_map(file, &text).unwrap_or_else(|| text.to_string())))
}

/// Inlines the source map file that a bundle references, omitting the sources' text. Returns `None` if the code names
/// no readable map file.
fn with_inline_map(file: &Path, text: &str) -> Option<String> {
    let (code, name) = text.rsplit_once(MAP_COMMENT)?;
    let name = Some(name.trim()).filter(|name| !name.contains([':', '/', '\\', '\n']))?;
    let map: Value =
        serde_json::from_slice(&read_given_bytes(&file.with_file_name(name).to_string_lossy(), INPUT_BYTES_MAX).ok()?)
            .ok()?;
    let map = json!({"version": 3, "sources": map.get("sources")?, "mappings": map.get("mappings")?});
    Some(format!("{code}{MAP_COMMENT}data:application/json;base64,{}\n", STANDARD.encode(map.to_string())))
}
