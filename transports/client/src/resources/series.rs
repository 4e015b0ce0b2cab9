//! The recent values of a twin's reported numbers.

use serde::Deserialize;

use super::{Items, twins};
use crate::{Client, Error, Request};

/// A twin's points of one series.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct Series {
    /// The series' name.
    pub name: String,
    /// The property, as the query language names it.
    pub path: String,
    /// The length of a step, in ISO 8601.
    pub step: String,
    /// The steps in which the property was reported, oldest first.
    pub points: Vec<SeriesPoint>,
}

/// The extremes of a value within one step.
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
