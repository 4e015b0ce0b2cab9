//! Pages of the manual that tests generate from the programs, or compare with them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Fails unless the file `page` in `docs` has this text. With `TWINMESH_UPDATE_DOCS` set, writes the file instead.
#[track_caller]
pub fn assert_page(page: &str, text: &str) {
    let path = path_of(page);
    if std::env::var_os("TWINMESH_UPDATE_DOCS").is_some() {
        return std::fs::write(path, text).unwrap();
    }
    let stored = std::fs::read_to_string(path).unwrap();
    let difference = stored.lines().zip(text.lines()).find(|(stored, generated)| stored != generated);
    assert!(stored == text, "docs/{page} is outdated; run this test with TWINMESH_UPDATE_DOCS=1: {difference:#?}");
}

/// Escapes plain text for Markdown, including for use in a table cell. Text in backticks remains a code span.
pub fn markdown(text: &str) -> String {
    let mut escaped = String::new();
    let mut is_code = false;
    for character in text.chars() {
        is_code ^= character == '`';
        if character == '|' || !is_code && "<>*[]\\".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

/// Fails unless the first table column below `heading` in `docs/folder.md` lists exactly the keys that the parsers
/// accept.
///
/// Each element of `errors` pairs a key prefix (for nested keys) with a parser's unknown-key error message, from which
/// the valid keys are extracted.
#[track_caller]
pub fn assert_folder_keys(heading: &str, errors: &[(&str, &str)]) {
    let without_value = |key: &str| key.split('=').next().unwrap().to_owned();

    let mut accepted = BTreeSet::new();
    for (prefix, error) in errors {
        let list = ["expected one of ", "expected ", " are "].into_iter().find_map(|start| error.split_once(start));
        let list = list.unwrap_or_else(|| panic!("the error lists no keys: {error}")).1;
        let ends = [". ", ", and one ", " (at "].into_iter().filter_map(|end| list.find(end));
        let words = list[..ends.min().unwrap_or(list.len())].split([',', ' ', '`']);
        let keys = words.filter(|word| !["", "and", "or"].contains(word));
        accepted.extend(keys.map(|key| format!("{prefix}{}", without_value(key))));
    }

    let page = std::fs::read_to_string(path_of("folder.md")).unwrap();
    let lines = page.lines().skip_while(|line| !line.ends_with(&format!("# {heading}"))).skip(1);
    let rows = lines.take_while(|line| !line.starts_with('#'));
    let cells = rows.filter_map(|row| row.strip_prefix('|')?.split('|').next());
    let listed: BTreeSet<String> =
        cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(without_value).collect();
    assert_eq!(listed, accepted, "docs/folder.md (left) differs from the code (right) under {heading:?}");
}

fn path_of(page: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs").join(page)
}
