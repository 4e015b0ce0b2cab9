//! Reads the files of a configuration folder, and collects what is wrong in them.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};
use twin_core::ids::TwinId;

use super::converge::Settings;
use super::device_table::{self, DeviceRow};
use super::site_table::{self, SiteRow};
use super::toml_file::{self, FolderDefinition};
use crate::failure::CommandError;
use crate::limits::CONFIG_FILE_BYTES_MAX;

/// A line of a file. Zero: the whole file.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place(pub(super) PathBuf, pub(super) u64);

impl Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.1 == 0 { write!(f, "{}", self.0.display()) } else { write!(f, "{}:{}", self.0.display(), self.1) }
    }
}

/// The mistakes in a folder.
pub(super) type Problems = Vec<(Place, String)>;

/// The valid parts of a folder.
#[derive(Debug, Default)]
pub(super) struct Folder {
    /// In the order in which they are stored.
    pub(super) definitions: Vec<FolderDefinition>,
    pub(super) rows: Vec<SiteRow>,
    /// Whether a table has the column `serial`. Otherwise the folder says nothing about boxes.
    pub(super) lists_boxes: bool,
    /// `None`: existing twins stay as they are.
    pub(super) converge: Option<Settings>,
    pub(super) devices: BTreeMap<TwinId, DeviceRow>,
    /// The hashes of the tables, the templates and `[converge]`, which decide the twins' values.
    pub(super) hashes: Vec<u8>,
}

impl Folder {
    pub(super) fn read(path: &Path, problems: &mut Problems) -> Result<Self, CommandError> {
        let unusable = |why: &dyn Display| CommandError::Usage(format!("{}: {why}", path.display()));
        let entries = std::fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut files: Vec<PathBuf> = entries.map_err(|error: std::io::Error| unusable(&error))?;
        // Editors and spreadsheets keep their lock files and backups under such names.
        files.retain(|file| !file.file_name().unwrap_or_default().to_string_lossy().starts_with(['.', '~']));
        files.sort();
        let mut folder = Self::default();
        let mut tables = Vec::new();
        for file in &files {
            let extension = file.extension().unwrap_or_default().to_string_lossy().to_lowercase();
            let read = || {
                twin_small_file::read_small_bytes(file, CONFIG_FILE_BYTES_MAX).map_err(|error| (0, error.to_string()))
            };
            let found = match extension.as_str() {
                "toml" => read().and_then(|bytes| toml_file::read(file, &bytes, &mut folder.definitions, problems)),
                "csv" | "xlsx" => read().map(|bytes| tables.push((file, bytes))),
                "json" | "yaml" | "yml" | "xls" | "ods" | "tsv" => {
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
        // The templates give the types of a table's columns.
        for (file, bytes) in tables {
            folder.hashes.extend(digest(&SHA256, &bytes).as_ref());
            let found = site_table::read(file, &bytes, &mut folder, problems);
            problems.extend(found.err().map(|(line, why)| (Place(file.clone(), line), why)));
        }
        device_table::check_former_ids(&folder, problems);
        if folder.definitions.is_empty() && folder.devices.is_empty() && folder.rows.is_empty() && problems.is_empty() {
            return Err(unusable(&"the folder has no definitions in .toml files, and no sites in .csv or .xlsx files"));
        }
        Ok(folder)
    }
}
