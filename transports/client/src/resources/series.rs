//! The recent values of a twin's reported numbers.

use serde::Deserialize;

use super::{Items, twins};
use crate::{Client, Error, Request};

/// The data points of one series for one twin.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct Series {
    /// The series' name.
    pub name: String,
    /// The property's path, in the syntax of the query language.
    pub path: String,
    /// The length of a step, in ISO 8601.
    pub step: String,
    /// One point for each step in which the property was reported, oldest first.
    pub points: Vec<SeriesPoint>,
}

/// The minimum and maximum of a property within one step of a series.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct SeriesPoint {
    /// The start of the step, in RFC 3339.
    pub start: String,
    /// The lowest value.
    pub min: f64,
    /// The highest value.
    pub max: f64,
}

impl Client {
    /// Reads all series of a twin.
    pub fn series(&self, id: &str) -> Result<Vec<Series>, Error> {
        Ok(self.send(&Request::get(twins::path(id)?.segment("series")?))?.json::<Items<_>>()?.items)
    }
}
