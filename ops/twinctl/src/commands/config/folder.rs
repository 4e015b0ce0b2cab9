//! Reads the files of a configuration folder, and collects their problems.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};
use twin_automation::DefinitionKind;
use twin_core::ids::TwinId;
use twin_price_list::{ListProblem, Table, is_named};

use super::converge::Settings;
use super::device_table::{self, DeviceRow};
use super::listed_twins::ListedTwins;
use super::names::Names;
use super::new_twins::{future_bodies, stored_bodies};
use super::site_table::{self, SiteRow};
use super::toml_file::{self, FolderDefinition};
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::{CONFIG_FILE_BYTES_MAX, CONVERGE_LINES_MAX};

/// A file and a line number in it. Line 0 stands for the whole file.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place(pub(super) PathBuf, pub(super) u64);

impl Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.1 == 0 { write!(f, "{}", self.0.display()) } else { write!(f, "{}:{}", self.0.display(), self.1) }
    }
}

/// The errors or warnings found in a folder, each with its location.
pub(super) type Problems = Vec<(Place, String)>;

/// Converts a table's problem into a folder problem, with its file and line.
pub(super) fn located(file: &Path, problem: ListProblem) -> (Place, String) {
    let column = problem.column.filter(|column| !problem.detail.starts_with(&**column));
    let column = column.map_or_default(|column| format!("{column}: "));
    (Place(file.to_owned(), problem.line.unwrap_or(0)), column + &problem.detail)
}

/// The valid parts of a folder.
#[derive(Debug, Default)]
pub(super) struct Folder {
    /// The last part of the folder's path, which its definitions store.
    pub(super) name: String,
    /// The definitions, in the order in which they are written to the cluster.
    pub(super) definitions: Vec<FolderDefinition>,
    pub(super) rows: Vec<SiteRow>,
    /// Whether a table has the column `serial`. If not, the folder does not manage boxes.
    pub(super) lists_boxes: bool,
    /// The convergence settings. If `None`, existing twins are not modified.
    pub(super) converge: Option<Settings>,
    pub(super) devices: BTreeMap<TwinId, DeviceRow>,
    /// The hashes of the inputs that determine the twins' values: the tables, the templates and `[converge]`.
    pub(super) hashes: Vec<u8>,
    /// Warnings about probable typos that endanger no limit.
    pub(super) warnings: Problems,
    /// The locations of the tables' totals rows, which are skipped.
    pub(super) totals: Vec<Place>,
    /// Needed only while the tables are read.
    pub(super) listed: ListedTwins,
}

impl Folder {
    pub(super) fn read(client: &Client, path: &Path, problems: &mut Problems) -> Result<Self, CommandError> {
        let unusable = |why: &dyn Display| CommandError::Usage(format!("{}: {why}", path.display()));
        let entries = std::fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut files: Vec<PathBuf> = entries.map_err(|error: std::io::Error| unusable(&error))?;
        // Skip names that begin with `.` or `~`, which editors and spreadsheets use for lock files and backups.
        files.retain(|file| !file.file_name().unwrap_or_default().to_string_lossy().starts_with(['.', '~']));
        files.sort();

        let name = path.canonicalize().map_err(|error| unusable(&error))?.file_name().map(ToOwned::to_owned);
        let mut folder = Self { name: name.unwrap_or_default().to_string_lossy().into_owned(), ..Self::default() };
        let mut tables = Vec::new();
        let extension_of = |file: &Path| file.extension().unwrap_or_default().to_string_lossy().to_lowercase();
        let is_exported = |file: &Path| {
            let is_table = |other: &&PathBuf| ["csv", "xlsx"].contains(&&*extension_of(other));
            files.iter().filter(is_table).any(|other| other.file_stem() == file.file_stem())
        };
        for file in &files {
            let read = || {
                twin_small_file::read_small_bytes(file, CONFIG_FILE_BYTES_MAX).map_err(|error| (0, error.to_string()))
            };
            let found = match extension_of(file).as_str() {
                "toml" => read().and_then(|bytes| toml_file::read(file, &bytes, &mut folder.definitions, problems)),
                "csv" | "xlsx" => read().map(|bytes| tables.push((file, bytes))),
                "xls" | "xlsm" | "xlsb" | "ods" | "tsv" if !is_exported(file) => Err((
                    0,
                    "this kind of spreadsheet cannot be read: save it as .csv or .xlsx, under the same name".to_owned(),
                )),
                "json" | "yaml" | "yml" | "xls" | "xlsm" | "xlsb" | "ods" | "tsv" => {
                    eprintln!("warning: {} is not read: only .toml, .csv and .xlsx files are", file.display());
                    Ok(())
                }
                _ => Ok(()),
            };
            problems.extend(found.err().map(|(line, why)| (Place(file.clone(), line), why)));
        }
        folder.definitions.sort_by(|one, other| one.key().cmp(&other.key()));
        for pair in folder.definitions.windows(2).filter(|pair| pair[0].key() == pair[1].key()) {
            problems.push((pair[1].place(""), format!("{} is also defined in {}", pair[1].title(), pair[0].place(""))));
        }
        for one in folder.definitions.iter().filter(|one| ["template", "converge"].contains(&one.kind.0)) {
            folder.hashes.extend(digest(&SHA256, one.body.to_string().as_bytes()).as_ref());
        }
        for table in folder.definitions.extract_if(.., |one| one.kind == toml_file::CONVERGE) {
            let settings =
                Settings::parse(&table).inspect_err(|why| problems.push((table.place(""), format!("converge: {why}"))));
            folder.converge = Some(settings.unwrap_or_default());
        }
        let empty = || unusable(&"the folder has no definitions in .toml files, and no sites in .csv or .xlsx files");
        if folder.definitions.is_empty() && tables.is_empty() && problems.is_empty() {
            return Err(empty());
        }

        let names = folder.names(client)?;
        for template in folder.definitions.iter().filter(|one| one.kind.0 == "template") {
            names.check_template(template, &mut folder.warnings);
        }
        if !tables.is_empty() {
            folder.listed = ListedTwins::read(client)?;
        }
        for (file, bytes) in tables {
            folder.hashes.extend(digest(&SHA256, &bytes).as_ref());
            folder.read_tables(file, &bytes, &names, problems);
        }
        folder.listed = ListedTwins::default();
        device_table::check_former_ids(&folder, problems);
        problems.extend(folder.warnings.extract_if(.., |(_, why)| names.is_fatal(why)));

        if folder.definitions.is_empty() && folder.devices.is_empty() && folder.rows.is_empty() && problems.is_empty() {
            return Err(empty());
        }
        Ok(folder)
    }

    /// Collects the tag and property names used by the folder's definitions and by the cluster's other definitions.
    fn names(&self, client: &Client) -> Result<Names, CommandError> {
        let future = future_bodies(&stored_bodies(client)?, self, false);
        let own = self.definitions.iter().map(|one| (&one.body, one.kind.0 == "template"));
        Ok(Names::of(own.chain(future.iter().map(|((kind, _), body)| (body, *kind == DefinitionKind::Template)))))
    }

    /// Adds the valid rows of a file's tables. A table with a `device` column lists devices; any other table lists
    /// sites.
    pub(super) fn read_tables(&mut self, file: &Path, bytes: &[u8], names: &Names, problems: &mut Problems) {
        let tables = match Table::read_all(bytes, &|cells| cells.iter().any(|cell| is_named(cell, &["site", "device"])))
        {
            Ok(tables) if tables.is_empty() => {
                return problems.push((Place(file.to_owned(), 0), "the table has no column `site`".to_owned()));
            }
            Ok(tables) => tables,
            Err(problem) => return problems.push(located(file, problem)),
        };

        for table in tables {
            let file =
                table.name.as_ref().map_or(file.to_owned(), |sheet| format!("{}[{sheet}]", file.display()).into());
            let has = |name: &str| table.headers().any(|header| is_named(header, &[name]));
            if has("device") || has("archived") {
                self.converge.get_or_insert_with(|| Settings::implied(Place(file.clone(), table.line(0))));
            }

            let read = if has("device") { device_table::read } else { site_table::read };
            let found = read(&file, &table, names, self, problems);
            problems.extend(found.err().map(|problem| located(&file, problem)));
            self.totals.extend(table.totals.iter().map(|line| Place(file.clone(), *line)));
        }
    }

    /// Adds a warning about a table, unless it is a duplicate or the folder already has `CONVERGE_LINES_MAX` warnings.
    pub(super) fn warn(&mut self, place: &Place, warning: Option<String>) {
        let is_new = |why: &String| {
            self.warnings.len() < CONVERGE_LINES_MAX && self.warnings.iter().all(|(_, known)| known != why)
        };
        let warning = warning.filter(is_new);
        self.warnings.extend(warning.map(|why| (place.clone(), why)));
    }
}
