//! Determines each column's role from its header and the options.

use std::fmt;

use serde::{Deserialize, Serialize};
use twin_core::path::Path;
use twin_core::rules::check_path;
use twin_core::section::SectionKind;

use crate::limits::{KEY_COLUMNS_MAX, VALUE_COLUMNS_MAX};
use crate::options::{ColumnSetting, ColumnType};
use crate::problem::{ListProblem, quoted};

/// The property that a column sets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListField {
    /// Whether the property is in `tags` rather than `desired`.
    pub is_tag: bool,
    /// The property's path within `tags` or `desired`.
    pub path: Path,
}

impl ListField {
    /// The property's section.
    pub const fn section(&self) -> SectionKind {
        if self.is_tag { SectionKind::Tags } else { SectionKind::Desired }
    }
}

impl fmt::Display for ListField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.section().name(), self.path.keys().join("."))
    }
}

/// The fields by which a list selects twins. Used only if the list has no id column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListKeys {
    /// Whether the list has a site column, which is then the first part of the key.
    pub has_site: bool,
    /// The paths of the tags that select twins. Never empty.
    pub tags: Vec<Path>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ColumnRole {
    Id,
    Site,
    /// A tag that selects twins.
    Key(Path),
    Value(ListField),
    Ignored,
}

#[derive(Debug)]
pub(crate) struct Column {
    pub(crate) header: String,
    pub(crate) role: ColumnRole,
    /// Whether the role was set explicitly by a `column` option.
    pub(crate) is_role_given: bool,
    pub(crate) given_type: Option<ColumnType>,
    /// Whether the cells name sites. In a list with ids, such a column selects nothing, and its role is `Ignored`.
    pub(crate) names_sites: bool,
}

/// A predicate that returns true if a row with these cells is the table's header.
pub type IsHeader<'a> = &'a dyn Fn(&[&str]) -> bool;

/// Recognises a price list's header among the first rows.
pub(crate) struct HeaderTest<'a>(pub(crate) &'a [ColumnSetting]);

impl HeaderTest<'_> {
    pub(crate) fn accepts<'c>(&self, mut cells: impl Iterator<Item = &'c str>) -> bool {
        cells.any(|header| {
            let role = self.setting(header.trim()).and_then(|setting| setting.role.as_deref());
            matches!(
                role_named(role.unwrap_or(header.trim())),
                Some(ColumnRole::Id | ColumnRole::Value(ListField { is_tag: true, .. }))
            )
        })
    }

    fn setting(&self, header: &str) -> Option<&ColumnSetting> {
        self.0.iter().find(|setting| setting.header == header)
    }
}

pub(crate) fn no_header() -> ListProblem {
    let detail = "no column selects the twins: the header needs `id`, or a tag such as `tags.sku`";
    ListProblem::new("no-header", detail).decided_by("column", "HEADER=id").decided_by("column", "HEADER=tags.sku")
}

/// Gives each column its role.
pub(crate) fn read<'a>(
    headers: impl Iterator<Item = &'a str>,
    test: &HeaderTest<'_>,
) -> Result<Vec<Column>, ListProblem> {
    let mut columns = Vec::new();
    let ignores_rest = test.setting("*").is_some();
    for header in headers {
        let setting = test.setting(header);
        let given = setting.and_then(|setting| setting.role.as_deref());
        let role = match role_named(given.unwrap_or(header)) {
            _ if header.is_empty() || given == Some("ignore") => ColumnRole::Ignored,
            // Ignore these read-only fields, which appear in lists downloaded from the console.
            _ if given.is_none() && ["connectionState", "lastActivityTime"].contains(&header) => ColumnRole::Ignored,
            None | Some(ColumnRole::Value(ListField { is_tag: false, .. })) if ignores_rest && setting.is_none() => {
                ColumnRole::Ignored
            }
            Some(role) => role,
            None => {
                let problem = ListProblem::new("bad-column", "a list can set desired properties and tags only");
                return Err(problem.decided_by_column(header, &["ignore"]));
            }
        };

        let given_type = setting.and_then(|setting| setting.column_type);
        let names_sites = role == ColumnRole::Site;
        columns.push(Column {
            header: header.to_owned(),
            role,
            is_role_given: given.is_some(),
            given_type,
            names_sites,
        });
    }

    let is_unused = |setting: &&ColumnSetting| {
        setting.header != "*" && columns.iter().all(|column| column.header != setting.header)
    };
    if let Some(ColumnSetting { header, .. }) = test.0.iter().find(is_unused) {
        return Err(ListProblem::new("bad-option", format!("the list has no column {}", quoted(header))));
    }

    let has_ids = columns.iter().any(|column| column.role == ColumnRole::Id);
    for column in &mut columns {
        match &column.role {
            ColumnRole::Site if has_ids => column.role = ColumnRole::Ignored,
            ColumnRole::Value(ListField { is_tag: true, path }) if !has_ids => {
                column.role = ColumnRole::Key(path.clone());
            }
            ColumnRole::Value(ListField { is_tag: true, .. })
                if ignores_rest && test.setting(&column.header).is_none() =>
            {
                column.role = ColumnRole::Ignored;
            }
            _ => {}
        }
    }

    check(&columns)?;
    Ok(columns)
}

fn check(columns: &[Column]) -> Result<(), ListProblem> {
    let used: Vec<&Column> = columns.iter().filter(|column| column.role != ColumnRole::Ignored).collect();
    let values = used.iter().filter(|column| matches!(column.role, ColumnRole::Value(_))).count();
    if values == 0 {
        return Err(ListProblem::new("no-values", "the list has no value column, such as `price`"));
    } else if values > VALUE_COLUMNS_MAX {
        return Err(ListProblem::too_large("value columns", VALUE_COLUMNS_MAX).decided_by("column", "*=ignore"));
    } else if used.len() - values > KEY_COLUMNS_MAX {
        return Err(ListProblem::too_large("key columns", KEY_COLUMNS_MAX));
    }

    for (index, column) in used.iter().enumerate() {
        let invalid = |detail| {
            Err(ListProblem::new("bad-column", detail).decided_by_column(&column.header, &["desired.NAME", "ignore"]))
        };

        let checked = match &column.role {
            ColumnRole::Value(field) => check_path(&field.path, field.section()),
            ColumnRole::Key(path) => check_path(path, SectionKind::Tags),
            _ => Ok(()),
        };
        if let Err(violation) = checked {
            return invalid(format!("the header is not a valid property name: {}", violation.message));
        }

        if let Some(other) = used[..index].iter().find(|other| conflicts(&other.role, &column.role)) {
            return invalid(format!(
                "the column has the same role as column {}, or sets an overlapping property",
                quoted(&other.header)
            ));
        }
    }

    Ok(())
}

fn conflicts(one: &ColumnRole, other: &ColumnRole) -> bool {
    let (ColumnRole::Value(one), ColumnRole::Value(other)) = (one, other) else { return one == other };
    one.is_tag == other.is_tag
        && one.path.keys().iter().zip(other.path.keys()).all(|(one, other)| one.to_lowercase() == other.to_lowercase())
}

/// The role that a header implies, or `None` if it names a part of a twin that a list cannot set.
fn role_named(header: &str) -> Option<ColumnRole> {
    let after = |prefix: &str| {
        header
            .split_at_checked(prefix.len())
            .filter(|(start, _)| start.eq_ignore_ascii_case(prefix))
            .map(|(_, rest)| rest)
    };
    let value =
        |is_tag, keys: &str| Some(ColumnRole::Value(ListField { is_tag, path: Path::from_keys(keys.split('.')) }));
    if ["id", "deviceId", "twinId"].iter().any(|name| name.eq_ignore_ascii_case(header)) {
        Some(ColumnRole::Id)
    } else if header.eq_ignore_ascii_case("site") {
        Some(ColumnRole::Site)
    } else if let Some(keys) = after("tags.") {
        value(true, keys)
    } else if let Some(keys) = after("properties.desired.").or_else(|| after("desired.")) {
        value(false, keys)
    } else if after("properties.").or_else(|| after("reported.")).is_some() {
        None
    } else {
        value(false, header)
    }
}
