//! Tests that workbooks are parsed in a child process, so that a malicious one cannot harm the node.

use std::fs;
use std::io::{Cursor, Write as _};

use serde_json::{Value, json};
use twin_client::{ApiPath, Method, Request};
use twin_node_harness::http;
use twin_testkit::blocking::until;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use crate::cluster::three::twinctl;
use crate::process::{TIMEOUT, Twind};

const ROWS: &str = r#"<row><c t="str"><v>id</v></c><c t="str"><v>price</v></c></row><row><c t="str"><v>a</v></c><c><v>2.49</v></c></row>"#;

fn workbook(rows: &str, styles: &str, strings: &str) -> Vec<u8> {
    let office = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";
    let link = |kind: &str, target: &str| {
        format!(r#"<Relationships><Relationship Id="r" Type="{office}/{kind}" Target="{target}"/></Relationships>"#)
    };
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in [
        ("_rels/.rels", link("officeDocument", "xl/workbook.xml")),
        ("xl/_rels/workbook.xml.rels", link("worksheet", "worksheets/one.xml")),
        (
            "xl/workbook.xml",
            format!(r#"<workbook xmlns:r="{office}"><sheets><sheet name="One" r:id="r"/></sheets></workbook>"#),
        ),
        ("xl/styles.xml", format!("<styleSheet>{styles}</styleSheet>")),
        ("xl/sharedStrings.xml", format!("<sst>{strings}</sst>")),
        ("xl/worksheets/one.xml", format!("<worksheet><sheetData>{rows}</sheetData></worksheet>")),
    ] {
        archive.start_file(name, SimpleFileOptions::default()).unwrap();
        archive.write_all(content.as_bytes()).unwrap();
    }
    archive.finish().unwrap().into_inner()
}

fn preview(node: &Twind, file: Vec<u8>) -> Value {
    let request = Request::new(Method::POST, ApiPath::new("lists:preview")).body("application/octet-stream", file);
    node.client().send(&request).unwrap().json().unwrap()
}

/// The contents of `/proc/PID/limits` for each of the node's child processes.
fn limits_of_children(node: &Twind) -> Vec<String> {
    let parent = format!("PPid:\t{}\n", node.pid());
    let processes = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
    let children = processes.filter(|path| {
        fs::read_to_string(path.join("status"))
            .is_ok_and(|status| status.contains(&parent) && !status.contains("zombie"))
    });
    children.filter_map(|path| fs::read_to_string(path.join("limits")).ok()).collect()
}

#[test]
fn workbook_that_exhausts_reader_memory_is_refused_and_next_one_is_read() {
    let node = Twind::temporary();
    node.expect(201, "PUT", "twins/a", Some(json!({"desired": {"price": 1}})));
    // The parser copies the font for each style, which would take 2 GB of memory.
    let styles = format!(
        r#"<fonts><font><name val="{}"/></font></fonts><cellXfs>{}</cellXfs>"#,
        "A".repeat(200_000),
        r#"<xf fontId="0"/>"#.repeat(10_000)
    );
    assert_eq!(preview(&node, workbook(ROWS, &styles, ""))["problems"][0]["code"], "too-large");
    assert_eq!(
        preview(&node, workbook("", "", ""))["problems"][0]["options"][0],
        json!({"name": "column", "value": "HEADER=id"})
    );
    let report = preview(&node, workbook(ROWS, "", ""));
    assert_eq!(report["preview"]["twins"], 1, "{report}");
}

#[test]
fn twinctl_reads_the_named_sheet() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(&dir.path().join("data"));
    node.expect(201, "PUT", "twins/a", Some(json!({"desired": {"price": 1}})));
    let file = dir.path().join("prices.xlsx");
    fs::write(&file, workbook(ROWS, "", "")).unwrap();
    for (sheet, expected) in [("One", r#"-> {"price":2.49}"#), ("Two", "resolve with --sheet 'One'")] {
        let start = ["change", "start", "prices", "--dry-run", "--from", file.to_str().unwrap(), "--sheet", sheet];
        let output = twinctl(dir.path(), &node, &start);
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn workbook_reader_has_cpu_limit_and_exits_when_client_disconnects() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    // Every spreadsheet cell holds a megabyte of white space, so that trimming keeps the reader process busy.
    let strings = format!(r#"<si><t xml:space="preserve">{}</t></si>"#, " ".repeat(1 << 20));
    let file = workbook(&(ROWS.to_owned() + &r#"<row><c t="s"><v>0</v></c></row>"#.repeat(100_000)), "", &strings);
    let request = http::Request::api("POST", "lists:preview", &node.token).typed_body("text/csv", file).keep_alive();
    let stream = request.write(node.door.connect(TIMEOUT).unwrap()).unwrap();
    let cpu_limit = twin_price_list::limits::CHILD_CPU_S_MAX.to_string();
    let is_limit = |line: &str| line.starts_with("Max cpu time") && line.contains(&cpu_limit);
    until("the reader has set its limits", || limits_of_children(&node).concat().lines().any(is_limit));
    let status = r#"twinmesh_http_requests_total{method="POST",route="/api/v1/lists:preview",status="408"}"#;
    drop(stream);
    until("the reader has ended", || limits_of_children(&node).is_empty());
    // The 408 shows that the client's disconnect terminated the reader process. Had the reader hit its CPU limit, the
    // node would have responded with a list of problems.
    assert_eq!(node.metric(status), 1);
}
