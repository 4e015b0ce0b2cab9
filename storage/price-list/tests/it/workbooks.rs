//! Lists in xlsx files.

use std::fmt::Write as _;
use std::io::{Cursor, Write};

use twin_price_list::limits::METADATA_BYTES_MAX;
use twin_price_list::{ListOptions, UnpackedFile};
use twin_table_file::limits::HEAD_ROWS_MAX;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use crate::reading::read;

/// A style sheet whose styles 1 to 4 are the formats `0000`, `0.00`, a date, and a percentage.
pub(crate) const STYLES: &str = r#"<styleSheet><numFmts><numFmt numFmtId="164" formatCode="0000"/></numFmts><cellXfs><xf numFmtId="0"/>
    <xf numFmtId="164"/><xf numFmtId="2"/><xf numFmtId="14"/><xf numFmtId="9"/></cellXfs></styleSheet>"#;

/// Builds a worksheet's XML from `rows`. Each cell is written as `'text`; a number with an optional `@style`; an error
/// such as `#N/A`; `=` followed by a formula's stored result; or `{` followed by an array formula's range.
fn sheet(rows: &str) -> String {
    let mut xml = String::from("<worksheet><sheetData>");
    for (row, cells) in (1..).zip(rows.lines()) {
        write!(xml, r#"<row r="{row}" hidden="{}">"#, cells.contains("hidden")).unwrap();
        for (column, cell) in ('A'..).zip(cells.split(';')).filter(|(_, cell)| !cell.is_empty()) {
            let (value, style) = cell.split_once('@').unwrap_or((cell, "0"));
            let content = match value.split_at(1) {
                ("'", text) => format!(r#"t="inlineStr"><is><t>{text}</t></is>"#),
                ("#", _) => format!(r#"t="e"><v>{value}</v>"#),
                ("{", range) => format!(r#"><f t="array" ref="{range}">E1:F2*2</f><v>0</v>"#),
                ("=", result) => format!("><f>1+1</f><v>{result}</v>"),
                _ => format!("><v>{value}</v>"),
            };
            write!(xml, r#"<c r="{column}{row}" s="{style}" {content}</c>"#).unwrap();
        }
        xml.push_str("</row>");
    }
    let merged = if rows.contains("merged") { r#"<mergeCells><mergeCell ref="B2:B3"/></mergeCells>"# } else { "" };
    xml + "</sheetData>" + merged + "</worksheet>"
}

pub(crate) fn workbook(sheets: &[(&str, &str)], styles: &str) -> Vec<u8> {
    workbook_with(sheets, styles, "")
}

fn workbook_with(sheets: &[(&str, &str)], styles: &str, settings: &str) -> Vec<u8> {
    let relationship = |id: &str, kind: &str, target: &str| {
        format!(
            r#"<Relationship Id="{id}" Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/{kind}" Target="{target}"/>"#
        )
    };
    let (mut parts, mut listed, mut related) = (Vec::new(), String::new(), String::new());
    for (name, rows) in sheets {
        write!(listed, r#"<sheet name="{name}" sheetId="1" r:id="{name}"/>"#).unwrap();
        related += &relationship(name, "worksheet", &format!("worksheets/{name}.xml"));
        parts.push((format!("xl/worksheets/{name}.xml"), sheet(rows)));
    }
    let namespace = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";
    let fixed = [
        (
            "_rels/.rels",
            format!("<Relationships>{}</Relationships>", relationship("book", "officeDocument", "xl/workbook.xml")),
        ),
        (
            "xl/workbook.xml",
            format!(r#"<workbook xmlns:r="{namespace}"><sheets>{listed}</sheets>{settings}</workbook>"#),
        ),
        ("xl/_rels/workbook.xml.rels", format!("<Relationships>{related}</Relationships>")),
        ("xl/styles.xml", styles.to_owned()),
    ];
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in parts.into_iter().chain(fixed.map(|(name, content)| (name.to_owned(), content))) {
        archive.start_file(name, SimpleFileOptions::default()).unwrap();
        archive.write_all(content.as_bytes()).unwrap();
    }
    archive.finish().unwrap().into_inner()
}

#[test]
fn cells_are_read_as_the_spreadsheet_shows_them() {
    let rows = "'Prices\n\n'tags.sku;'price;'note\n471@1;1.799;1.1@2\n4006381333931;3.3000000000000003;46027@3\n'a;2.4875@2\n'b;#N/A\n'c;;0.2@4";
    let expected = [
        r#"0471 {"note":"1.10","price":1.799}"#,
        r#"4006381333931 {"note":"2026-01-05","price":3.3}"#,
        "rounded-number 6 price",
        "spreadsheet-error 7 price",
        r#"c {"note":"20%"}"#,
    ];
    assert_eq!(read(workbook(&[("One", rows)], STYLES), r#"{"price": 1, "note": "x"}"#, ""), expected.join("; "));
    assert_eq!(read(workbook(&[("One", "'id;'price\n'a;1\n'b;=")], STYLES), "{}", ""), "held: spreadsheet-error 3");
    assert_eq!(read(workbook(&[("One", "'id;'price\n'a;1\n'merged")], STYLES), "{}", ""), "held: merged-cells 2");
    for scaling in [r"0\.00", "#,##0,"] {
        let styles = STYLES.replace("0000", scaling);
        assert_eq!(read(workbook(&[("One", "'id;'price\n'a;2490@1")], &styles), "{}", ""), "rounded-number 2 price");
    }
}

#[test]
fn a_hidden_row_is_invalid_only_in_its_own_sheet_and_conflicts_with_no_visible_row() {
    let sheets = [("One", "'id;'price\n'a;1\n'hidden;2"), ("Two", "'id;'price;'note\n'b;3;'hidden\n'b;4")];
    assert_eq!(read(workbook(&sheets, STYLES), "{}", "sheet One"), r#"a {"price":1}; hidden-row 3"#);
    assert_eq!(read(workbook(&sheets, STYLES), "{}", "sheet Two"), r#"b {"price":4}; hidden-row 2"#);
}

#[test]
fn formulas_that_no_spreadsheet_has_calculated_hold_the_list() {
    let read =
        |rows: &str, settings: &str, options| read(workbook_with(&[("One", rows)], STYLES, settings), "{}", options);
    let (zero, price) = ("'id;'price\n'a;=0", "'id;'price\n'a;=2.49");
    let xlsx_writer = r#"<calcPr calcId="124519" fullCalcOnLoad="1"/>"#;
    for stale in
        [xlsx_writer, r#"<calcPr calcMode="manual" calcOnSave="0"/>"#, r#"<calcPr calcCompleted="false"></calcPr>"#]
    {
        assert_eq!([read(zero, stale, ""), read(price, stale, "")], ["held: spreadsheet-error 2"; 2], "{stale}");
    }
    for calculated in [r#"<calcPr calcId="191029"/>"#, r#"<calcPr calcMode="manual" fullCalcOnLoad="0"/>"#] {
        assert_eq!(read("'id;'price;'net\n'a;=0;=1", calculated, ""), "held: spreadsheet-error 2 price");
        assert_eq!(read(zero, calculated, "column price=number"), r#"a {"price":0}"#);
        assert_eq!(read("'id;'price\n'a;=0\n'b;=1", calculated, ""), r#"a {"price":0}; b {"price":1}"#);
        assert_eq!(read("'id;'price\n'a;=", calculated, ""), "held: spreadsheet-error 2");
    }
    assert_eq!([read(zero, "", ""), read(price, "", "")], ["held: spreadsheet-error 2 price", r#"a {"price":2.49}"#]);
    assert_eq!(read("'id;'price\n=0;1", xlsx_writer, ""), "held: spreadsheet-error 2");
    assert_eq!(read("'id;'price;=\n'a;1;2", xlsx_writer, ""), "held: spreadsheet-error 1");
    let unread = ";=0\n'id;'price;'margin\n'a;1;=0;=0";
    assert_eq!(read(unread, xlsx_writer, "column margin=ignore"), r#"a {"price":1}"#);
}

#[test]
fn the_placeholders_in_the_range_of_an_array_formula_hold_the_list() {
    let read =
        |rows: &str, settings: &str| read(workbook_with(&[("One", rows)], STYLES, settings), "{}", "column net=ignore");
    let spilled = "'id;'net;'price\n'a;{B2:C3;0\n'b;0;0";
    assert_eq!(read(spilled, r#"<calcPr fullCalcOnLoad="1"/>"#), "held: spreadsheet-error 2");
    assert_eq!(read(spilled, ""), "held: spreadsheet-error 2 price");
    assert_eq!(read("'id;'net;'price\n'a;{B2:B3;0\n'b;0;0", ""), r#"a {"price":0}; b {"price":0}"#);
}

#[test]
fn a_column_whose_formats_name_several_currencies_holds_the_list() {
    let styles = r#"<styleSheet><numFmts><numFmt numFmtId="164" formatCode="0.00 €"/><numFmt numFmtId="165" formatCode="0.00 [$€-407]"/>
        <numFmt numFmtId="166" formatCode="[$CHF-807] 0.00"/></numFmts><cellXfs><xf/><xf numFmtId="164"/><xf numFmtId="165"/>
        <xf numFmtId="166"/></cellXfs></styleSheet>"#;
    let read = |rows: &str, options| read(workbook(&[("One", rows)], styles), r#"{"price": 1}"#, options);
    let both = r#"a {"price":1.5}; b {"price":2.5}"#;
    assert_eq!(read("'id;'price@3\n'a;1.5@1\n'b;2.5@2", ""), both);
    assert_eq!(read("'Rate;1@3\n'id;'price\n'a;1.5@1\n'b;2.5", ""), both);
    let mixed = "'id;'price\n'a;1.5@1\n'b;2.5@3";
    assert_eq!(read(mixed, ""), "held: type-conflict 3 price");
    assert_eq!(read(mixed, "column price=number"), both);
}

#[test]
fn the_sheet_is_the_only_one_with_a_header_or_the_one_that_is_named() {
    let (notes, old, new) = (("Notes", "'Hello"), ("Old", "'id;'price\n'a;1"), ("New", "'id;'price\n'a;2"));
    assert_eq!(read(workbook(&[notes, new], STYLES), "{}", ""), r#"a {"price":2}"#);
    let both = workbook(&[old, new], STYLES);
    assert_eq!(read(&both, "{}", ""), "held: which-sheet 0");
    assert_eq!(read(&both, "{}", "sheet New"), r#"a {"price":2}"#);
    assert_eq!(read(&both, "{}", "sheet Newer"), "held: which-sheet 0");
}

#[test]
fn the_header_is_looked_for_in_the_first_rows_only() {
    let below =
        |titles| read(workbook(&[("One", &("'Title\n".repeat(titles) + "'id;'price\n'a;1"))], STYLES), "{}", "");
    assert_eq!([HEAD_ROWS_MAX - 1, HEAD_ROWS_MAX].map(below), [r#"a {"price":1}"#, "held: no-header 0"]);
}

#[tokio::test]
async fn only_a_workbook_needs_a_child_process() {
    let unpack = async |file| UnpackedFile::unpack(file, &ListOptions::default(), "/no/such/program".as_ref()).await;
    assert!(unpack(b"id,price\na,1".to_vec()).await.is_ok());
    assert!(unpack(workbook(&[("One", "'id;'price\n'a;1")], STYLES)).await.is_err());
}

#[test]
fn a_damaged_workbook_or_one_that_unpacks_past_a_limit_is_refused() {
    let list = [("One", "'id;'price\n'a;1")];
    let whole = workbook(&list, STYLES);
    assert_eq!(read(&whole[..whole.len() / 2], "{}", ""), "held: bad-workbook 0");
    let padded = workbook(&list, &(STYLES.to_owned() + &" ".repeat(METADATA_BYTES_MAX as usize)));
    assert!(padded.len() < 100_000);
    assert_eq!(read(padded, "{}", ""), "held: too-large 0");
}

#[test]
fn a_date_cell_that_has_lost_its_format_holds_the_list() {
    let dated = |rows: &str| read(workbook(&[("One", rows)], STYLES), r#"{"until": "2026-12-24"}"#, "");
    assert_eq!(dated("'id;'until\n'a;46392@3"), r#"a {"until":"2027-01-05"}"#);
    assert_eq!(dated("'id;'until\n'a;46392@3\n'b;46392"), "held: serial-date 3 until");
}
