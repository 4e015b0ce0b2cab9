//! Reads the definitions of a TOML file, each a table such as `[rule.warm]`.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use serde_json::{Number, Value};
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use twin_text::decode_text;

use super::folder::{Place, Problems};
use super::variables::expand;
use crate::commands::automation::code;
use crate::commands::body::read_given;

/// A kind of definition, as its TOML table name and its REST collection name.
pub(super) type Kind = (&'static str, &'static str);

/// All kinds, in the order in which they are written to the cluster: a policy needs its sinks and roles, and a filter
/// checks a template's values.
pub(super) const KINDS: [Kind; 9] = [
    ("sink", "sinks"),
    ("role", "roles"),
    ("sign-in", "sign-in"),
    ("policy", "policies"),
    ("filter", "filters"),
    ("series", "series"),
    ("rule", "rules"),
    ("behaviour", "behaviours"),
    ("template", "templates"),
];

/// The `[converge]` table, which holds settings rather than a definition.
pub(super) const CONVERGE: Kind = ("converge", "");

/// A line number and an error message.
type Mistake = (u64, String);

/// A definition read from a file of the folder.
#[derive(Debug)]
pub(super) struct FolderDefinition {
    pub(super) kind: Kind,
    /// The definition's name. Empty for sign-in, which is a singleton.
    pub(super) name: String,
    /// The body of the PUT request that stores the definition.
    pub(super) body: Value,
    file: PathBuf,
    lines: Lines,
}

/// The line number of a value, and of each member that is on a different line. Stored as a tree, since full JSON
/// pointers would repeat each key for all values below it.
#[derive(Debug)]
struct Lines {
    line: u64,
    /// The members' line numbers, by JSON pointer segment.
    members: HashMap<String, Self>,
}

impl FolderDefinition {
    pub(super) fn key(&self) -> (Option<usize>, &str) {
        (KINDS.iter().position(|kind| *kind == self.kind), &self.name)
    }

    pub(super) fn title(&self) -> String {
        format!("{} {}", self.kind.0, self.name).trim_end().to_owned()
    }

    /// Returns the file and line of the member at `pointer` or, if none is recorded, of its nearest ancestor.
    pub(super) fn place(&self, pointer: &str) -> Place {
        let mut keys = pointer.split('/').skip(1);
        let nearest = std::iter::successors(Some(&self.lines), |lines| lines.members.get(keys.next()?)).last();
        Place(self.file.clone(), nearest.map_or(0, |lines| lines.line))
    }

    /// Reads the files that the definition references. Paths are relative to the definition's own file.
    fn include_files(&mut self) -> Result<(), Mistake> {
        let path = |name: &str| self.file.with_file_name(name);
        if self.kind.0 == "behaviour" {
            let mistake = |why: String| (self.place("/file").1, why);
            let file = self.body["file"]
                .as_str()
                .ok_or_else(|| mistake("a behaviour needs `file`, with its code".to_owned()))?;
            if self.body["where"].is_null() {
                return Err(mistake("a behaviour needs `where`; IS_DEFINED(deviceId) selects all twins".to_owned()));
            }
            let code = code(&path(file)).map_err(|error| mistake(error.to_string()))?;
            if let (Value::Object(members), Value::Object(code)) = (&mut self.body, code) {
                members.remove("file");
                members.extend(code);
            }
        }

        for member in ["ca", "clientCertificate", "clientKey"] {
            if let Some(name) = self.body[member].as_str().and_then(|text| text.strip_prefix('@')) {
                let text = read_given(&path(name).to_string_lossy());
                self.body[member] =
                    text.map_err(|error| (self.place(&format!("/{member}")).1, error.to_string()))?.into();
            }
        }
        Ok(())
    }
}

/// The offsets at which a text's lines begin.
struct LineStarts(Vec<usize>);

impl LineStarts {
    fn line(&self, offset: usize) -> u64 {
        self.0.partition_point(|start| *start <= offset) as u64
    }
}

/// Adds the file's valid definitions to `found`, and the errors of its invalid definitions to `problems`.
pub(super) fn read(
    file: &Path,
    bytes: &[u8],
    found: &mut Vec<FolderDefinition>,
    problems: &mut Problems,
) -> Result<(), Mistake> {
    let text = decode_text(bytes, None).checked().map_err(|error| (0, error.to_string()))?;
    let starts = LineStarts(std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect());
    let root = DeTable::parse(&text)
        .map_err(|error| (error.span().map_or(0, |span| starts.line(span.start)), error.message().to_owned()))?;

    for (table, value) in root.get_ref() {
        let line = starts.line(table.span().start);
        let kind = KINDS.into_iter().chain([CONVERGE]).find(|(noun, _)| noun == table.get_ref());
        let unknown = || {
            (
                line,
                format!(
                    "unknown table {:?}; valid ones are {}, converge",
                    table.get_ref(),
                    KINDS.map(|(noun, _)| noun).join(", ")
                ),
            )
        };
        let kind = kind.ok_or_else(unknown)?;

        let named: Vec<(&str, &Spanned<DeValue<'_>>)> = match value.get_ref() {
            DeValue::Table(_) if kind.0 == "sign-in" || kind == CONVERGE => vec![("", value)],
            DeValue::Table(all) if all.values().all(|one| one.get_ref().is_table()) => {
                all.iter().map(|(name, one)| (&**name.get_ref(), one)).collect()
            }
            _ => return Err((line, format!("expected a table such as [{}.NAME]", kind.0))),
        };

        for (name, value) in named {
            let definition = json_of(value, &starts).and_then(|(body, lines)| {
                let mut definition =
                    FolderDefinition { kind, name: name.to_owned(), body, file: file.to_owned(), lines };
                definition.include_files().map(|()| definition)
            });
            match definition {
                Ok(definition) => found.push(definition),
                Err((line, why)) => problems.push((Place(file.to_owned(), line), why)),
            }
        }
    }
    Ok(())
}

fn json_of(value: &Spanned<DeValue<'_>>, starts: &LineStarts) -> Result<(Value, Lines), Mistake> {
    let line = starts.line(value.span().start);
    let mut members = HashMap::new();
    let mut below = |key: &str, value| {
        let (json, lines) = json_of(value, starts)?;
        if lines.line != line || !lines.members.is_empty() {
            members.insert(key.replace('~', "~0").replace('/', "~1"), lines);
        }
        Ok::<_, Mistake>(json)
    };

    let out_of_range = || (line, "the number is out of range".to_owned());
    let json = match value.get_ref() {
        DeValue::String(text) => expand(text, |name| std::env::var(name).ok()).map_err(|why| (line, why))?.into(),
        DeValue::Integer(number) => {
            i64::from_str_radix(number.as_str(), number.radix()).map_err(|_| out_of_range())?.into()
        }
        DeValue::Float(number) => {
            number.as_str().parse().ok().and_then(Number::from_f64).ok_or_else(out_of_range)?.into()
        }
        DeValue::Boolean(flag) => (*flag).into(),
        DeValue::Datetime(_) => return Err((line, "put dates and times in quotes".to_owned())),
        DeValue::Array(items) => {
            items.iter().enumerate().map(|(at, item)| below(&at.to_string(), item)).collect::<Result<Value, _>>()?
        }
        DeValue::Table(members) => {
            let members =
                members.iter().map(|(key, value)| Ok((key.get_ref().to_string(), below(key.get_ref(), value)?)));
            Value::Object(members.collect::<Result<_, Mistake>>()?)
        }
    };
    Ok((json, Lines { line, members }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_key_is_not_stored_again_for_each_of_its_items() {
        let key = "k".repeat(10_000);
        let text = format!("[template.a]\n{key} = [\n{}]\n", "1,\n".repeat(500));
        let mut found = Vec::new();
        read(Path::new("a.toml"), text.as_bytes(), &mut found, &mut Problems::default()).unwrap();
        assert!(format!("{found:?}").len() < 10 * text.len());
        assert_eq!(found[0].place(&format!("/{key}/499/x")).1, 502);
    }
}
