//! Dates and amounts as a spreadsheet writes them to a CSV file.

use crate::reading::read;

const ISO: &str = r#"{"x": "2026-12-01"}"#;

/// Reads a list whose value column has these cells, and returns the resulting values, separated by spaces.
fn column(cells: &[&str], held: &str, options: &str) -> String {
    let lines: Vec<String> = cells.iter().zip('a'..).map(|(cell, id)| format!("{id};{cell}")).collect();
    let result = read(format!("id;x\n{}", lines.join("\n")), held, options);
    let values =
        result.split("; ").map(|row| row.split_once(r#"{"x":"#).map_or(row, |(_, value)| value.trim_end_matches('}')));
    values.collect::<Vec<_>>().join(" ")
}

#[test]
fn dates_whose_column_proves_their_order_become_iso_dates() {
    for cells in [
        ["05.01.2027", "24.12.2026"],
        ["5. 1. 2027", "24. 12. 2026"],
        ["1/5/2027", "12/24/2026"],
        ["2027/1/5", "2026/12/24"],
        ["2027-01-05", "24-12-2026"],
    ] {
        assert_eq!(column(&cells, ISO, ""), r#""2027-01-05" "2026-12-24""#);
    }
    assert_eq!(column(&["01.01.2027", "never"], ISO, ""), r#""2027-01-01" "never""#);
    assert_eq!(
        column(&["29.02.2028"], &format!(r#"{{"x": "06:00"}}|{{"x": "1.2.2027"}}|{ISO}"#), ""),
        r#""2028-02-29""#
    );
}

#[test]
fn a_century_is_a_leap_year_only_every_400_years() {
    assert_eq!(column(&["29.02.2000"], ISO, ""), r#""2000-02-29""#);
    assert_eq!(column(&["29.02.2100"], ISO, ""), "held: date-format 2 x");
}

#[test]
fn other_respelled_dates_hold_the_list() {
    for cells in [
        &["05.01.2027"][..],
        &["1/5/2027", "2/2/2027"],
        &["24/12/2026", "12/24/2026"],
        &["1/5/2027", "24.12.2026"],
        &["05.01.2027", "05.13.2027"],
        &["2027-01-05 06:00"],
        &["29.02.2027"],
        &["31.04.2027"],
        &["24.12.26"],
        &["24.12.2026 06:00"],
        &["24-Dec-26"],
        &["24. Dez"],
        &["Thursday, December 24, 2026"],
    ] {
        assert_eq!(column(cells, ISO, ""), "held: date-format 2 x", "{cells:?}");
    }
    let german = r#"{"x": "01.12.2026"}"#;
    assert_eq!(column(&["5.1.2027"], german, ""), r#""5.1.2027""#);
    assert_eq!(column(&["12/24/2026"], german, ""), "held: date-format 2 x");
    assert_eq!(column(&["2026-12-24"], german, ""), "held: date-format 2 x");
}

#[test]
fn times_keep_their_form() {
    for (held, same, respelled) in [
        ("06:00", "18:30", &["6:00", "06:00 AM", "06:00:00"][..]),
        ("6:00", "18:30", &["6:00:00"]),
        (
            "2026-12-01T06:00:00Z",
            "2027-01-05T06:00:00+01:00",
            &["2027-01-05 06:00", "2027-01-05T06:00:00", "24.12.2026"],
        ),
    ] {
        let held = format!(r#"{{"x": "{held}"}}"#);
        assert_eq!(column(&[same], &held, ""), format!("{same:?}"));
        for cell in respelled {
            assert_eq!(column(&[cell], &held, ""), "held: date-format 2 x", "{cell}");
        }
    }
}

#[test]
fn an_option_decides_the_order_of_dates() {
    let cells = ["05.01.2027", "2027-03-04", "13.13.2027", "46392"];
    let faults = "date-format 4 x date-format 5 x";
    assert_eq!(column(&cells, ISO, "column x=day-first"), format!(r#""2027-01-05" "2027-03-04" {faults}"#));
    assert_eq!(column(&cells, "{}", "column x=month-first"), format!(r#""2027-05-01" "2027-03-04" {faults}"#));
    assert_eq!(column(&cells[..1], ISO, "column x=text"), r#""05.01.2027""#);
}

#[test]
fn a_column_of_amounts_in_one_currency_is_read_as_numbers() {
    let price = r#"{"x": 1.99}"#;
    for (cells, values) in [
        (["2,49 €", "1.299,50\u{a0}€"], "2.49 1299.5"),
        (["$2.49", "-$1,299.50"], "2.49 -1299.5"),
        (["(£2.49)", "£ 3"], "-2.49 3"),
        (["Fr. 1'299.50", "Fr. 2.–"], "1299.5 2"),
        (["2,- zł", "1 299,50 zł"], "2 1299.5"),
        (["EUR 2,49", "3 EUR"], "2.49 3"),
    ] {
        for held in [price, "{}"] {
            assert_eq!(column(&cells, held, ""), values);
        }
    }
    assert_eq!(column(&["2,49 €", "ask"], price, ""), "2.49 text-for-number 3 x");
    assert_eq!(column(&["2,49 €"], r#"{"x": "1,99 €"}"#, ""), r#""2,49 €""#);
    assert_eq!(column(&["1.250 €"], price, ""), "held: decimal-mark 2 x");
    assert_eq!(column(&["1.250 €"], price, "column x=decimal-comma"), "1250");
}

#[test]
fn cents_and_mixed_currencies_are_refused() {
    let price = r#"{"x": 1.99}"#;
    for cells in [["2,49 €", "3 CHF"], ["99 ct", "49 ct"], ["2 k€", "3 k€"], ["2 T€", "3 T€"], ["€ 2 k", "€ 3 k"]]
    {
        assert_eq!(column(&cells, price, ""), "text-for-number 2 x text-for-number 3 x");
    }
    assert_eq!(column(&["2,49 €", "3"], price, ""), "text-for-number 2 x 3");
}
