//! `twinctl site explain`: why a site is in its cell.

use twin_api::sites::{CellDistance, PlaceExplanation};
use twin_client::ApiPath;

use super::site_move::describe_place;
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

/// Carries out `twinctl site explain ID`.
pub(super) fn run(client: &Client, output: ResultPrinter, id: &str) -> Result<(), CommandError> {
    let answer = client.get(ApiPath::new("sites").segment(id)?.segment("place")?)?;
    if output.json {
        return output::line(answer.body.trim_end());
    }
    let PlaceExplanation { place, rule, detail, measured_by, measured_at, cells } = answer.read()?;
    let Some(place) = place else { return output::line(&format!("site {}: {}", printable(id), printable(&detail))) };
    output::line(&format!("site {}: in cell {}", printable(id), describe_place(&place)))?;
    output::line(&format!("{}: {}\n", printable(&rule), printable(&detail)))?;
    let mut table = TextTable::new(&["CELL", "LED BY", "STORE TO LEADER", "LEADER TO VOTER", "TOTAL"]);
    let ms = |ms: Option<f64>| ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1} ms"));
    for CellDistance { name, leader, to_leader_ms, to_voter_ms, total_ms } in cells {
        table.row([name, leader.unwrap_or_else(|| "-".to_owned()), ms(to_leader_ms), ms(to_voter_ms), ms(total_ms)]);
    }
    output::text(&table.render())?;
    match measured_by.zip(measured_at) {
        Some((gateway, at)) => {
            output::line(&format!("measured by gateway {} at {}", printable(&gateway), printable(&at)))
        }
        None => Ok(()),
    }
}
