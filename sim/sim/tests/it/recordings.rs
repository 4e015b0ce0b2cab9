//! Valid and malformed recordings.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tempfile::TempDir;
use twin_sim::replay::{Recording, RecordingError, Wrong};

pub(crate) struct Folder(TempDir);

impl Folder {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn file(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.path().join(name);
        std::fs::write(&path, content).unwrap();
        path
    }
}

pub(crate) fn rows(path: &Path) -> Vec<Value> {
    let recording = Recording::check(path, None).unwrap();
    recording.rows_after(0).unwrap().map(|row| serde_json::to_value(&row.unwrap().reported).unwrap()).collect()
}

fn refused(name: &str, content: impl AsRef<[u8]>) -> RecordingError {
    let folder = Folder::new();
    Recording::check(&folder.file(name, content), None).unwrap_err()
}

#[test]
fn a_row_has_an_unparsed_timestamp_and_numbers() {
    let folder = Folder::new();
    let path =
        folder.file("s1.csv", "timestamp,value,count\n2015-07-10 14:24:00,73.96732207,564\n 2015-07-11 ,1e3,-0\n");
    assert_eq!(
        rows(&path),
        [
            json!({"timestamp": "2015-07-10 14:24:00", "value": 73.967_322_07, "count": 564}),
            json!({"timestamp": " 2015-07-11 ", "value": 1000.0, "count": 0}),
        ]
    );
    assert_eq!(Recording::check(&path, None).unwrap().device().as_str(), "s1");
}

#[test]
fn columns_may_be_in_any_order_and_empty_cells_are_skipped() {
    let folder = Folder::new();
    let path = folder.file("s.csv", "a, b ,timestamp\n,2,t1\n 1 ,,t2\n,,\n");
    assert_eq!(rows(&path), [json!({"b": 2, "timestamp": "t1"}), json!({"a": 1, "timestamp": "t2"})]);
}

#[test]
fn line_ends_quotes_a_byte_order_mark_and_a_missing_last_line_end_do_not_change_the_rows() {
    let folder = Folder::new();
    let plain = rows(&folder.file("a.csv", "timestamp,value\nt1,1\nt2,2\n"));
    for (name, text) in [
        ("crlf.csv", "timestamp,value\r\nt1,1\r\nt2,2\r\n"),
        ("quotes.csv", "\"timestamp\",\"value\"\n\"t1\",\"1\"\nt2,2\n"),
        ("bom.csv", "\u{feff}timestamp,value\nt1,1\nt2,2\n"),
        ("last.csv", "timestamp,value\nt1,1\nt2,2"),
        ("blank.csv", "timestamp,value\n\nt1,1\n\n\nt2,2\n\n"),
        ("spaces.csv", "timestamp,value\r\n  \r\nt1,1\r\nt2,2\r\n\t\r\n"),
    ] {
        assert_eq!(rows(&folder.file(name, text)), plain, "{name}");
    }
    let quoted = rows(&folder.file("inner.csv", "timestamp,value\n\"a \"\"b\"\", c\nd\",1\n"));
    assert_eq!(quoted[0]["timestamp"], "a \"b\", c\nd");
}

#[test]
fn a_header_alone_is_a_recording_without_rows() {
    let folder = Folder::new();
    assert_eq!(rows(&folder.file("s.csv", "timestamp,value\n")), Vec::<Value>::new());
}

#[test]
fn errors_name_the_file_line_and_column() {
    let error = refused("s.csv", "timestamp,value\nt1,1\nt2,off\n");
    assert!(matches!(error.wrong(), Wrong::NotANumber { line: 3, column, cell } if column == "value" && cell == "off"));
    assert!(error.to_string().contains("s.csv: line 3, column \"value\": \"off\""), "{error}");
    let error = refused("s.csv", "timestamp,value\nt1,1\nt2,2,3\n");
    assert!(matches!(error.wrong(), Wrong::Cells { line: 3, found: 3, expected: 2 }), "{error}");
    let error = refused("s.csv", "timestamp,value\nt1\n");
    assert!(matches!(error.wrong(), Wrong::Cells { line: 2, found: 1, expected: 2 }), "{error}");
    let error = refused("s.csv", b"\xef\xbb\xbftimestamp,value\nt\xff,1\n");
    assert!(matches!(error.wrong(), Wrong::NotText { line: 2 }), "{error}");
}

#[test]
fn lines_are_counted_as_an_editor_counts_them() {
    let lines = ["timestamp,value", "t1,1", "", "t2,2", "", "", "t3,3"];
    for end in ["\n", "\r\n", "\r"] {
        for start in ["", "\u{feff}"] {
            for (wrong, line) in [("t4,x", 8), ("\n\nt4,x", 10), ("\"t\n4\",x", 8), ("t4,4,4", 8), ("t4", 8)] {
                let text = format!("{start}{}{end}{}{end}t5,5{end}", lines.join(end), wrong.replace('\n', end));
                let error = refused("s.csv", &text).to_string();
                assert!(error.contains(&format!("line {line}")), "{text:?}: {error}");
            }
        }
        let mut text = format!("\u{feff}{}{end}", lines.join(end)).into_bytes();
        text.extend(b"t\xff,1\n");
        assert!(matches!(refused("s.csv", text).wrong(), Wrong::NotText { line: 8 }));
    }
    // The line number is also correct in a file that is longer than the read buffer.
    let long = format!("timestamp,value\r\n{}t,x\r\n", "t,1\r\n\r\n".repeat(50_000));
    assert!(matches!(refused("s.csv", long).wrong(), Wrong::NotANumber { line: 100_002, .. }));
}

#[test]
fn numbers_that_no_twin_holds_are_refused_by_line() {
    for cell in ["inf", "1e999", "99999999999999999999999999x", "#DIV/0!"] {
        let error = refused("s.csv", format!("timestamp,value\nt0,0\nt1,{cell}\n"));
        assert!(matches!(error.wrong(), Wrong::NotANumber { line: 3, .. }), "{cell}: {error}");
    }
    let endless = refused("s.csv", format!("timestamp,value\nt1,{}\n", "9".repeat(9000)));
    assert!(matches!(endless.wrong(), Wrong::Row { line: 2, .. }), "{endless}");
}

#[test]
fn an_incomplete_last_line_is_left_to_the_next_run() {
    let folder = Folder::new();
    let whole = "timestamp,name,v\n2026-01-01T00:00Z,1,5\n2026-01-01T00:01Z,2,-6";
    let (first, last) = whole.rsplit_once('\n').unwrap();
    let mut left = 0;
    for cut in 1..last.len() {
        let path = folder.file("s.csv", format!("{first}\n{}", &last[..cut]));
        let recording = Recording::check(&path, None).unwrap();
        left += usize::from(recording.left().is_some());
        assert!(recording.left().is_some() || last[..cut].matches(',').count() == 2, "{:?}", &last[..cut]);
        assert_eq!(rows(&path).len() as u64, recording.rows());
        assert_eq!(rows(&path)[0]["v"], 5);
    }
    assert_eq!(left, last.len() - 3, "except where the last cell is empty or a lone minus");
    let path = folder.file("s.csv", whole);
    assert_eq!((rows(&path)[1]["v"].clone(), Recording::check(&path, None).unwrap().left()), (json!(-6), None));
    // Truncated in the middle of a character.
    let path = folder.file("s.csv", b"timestamp,v\n28. Feb 2026,1\n1. M\xc3");
    assert_eq!((rows(&path).len(), Recording::check(&path, None).unwrap().left()), (1, Some("line 3: not UTF-8")));
}

#[test]
fn a_sim_card_number_keeps_all_its_digits() {
    let folder = Folder::new();
    let path =
        folder.file("sim.csv", "timestamp,iccid,rssi\nt1,89491000001234567893,-71\nt2, 8949100000123456789 ,-70\n");
    let expected = [
        json!({"timestamp": "t1", "iccid": "89491000001234567893", "rssi": -71}),
        json!({"timestamp": "t2", "iccid": "8949100000123456789", "rssi": -70}),
    ];
    assert_eq!(rows(&path), expected);
}

#[test]
fn rows_without_a_measurement_are_skipped_and_counted() {
    let folder = Folder::new();
    let path = folder.file("s.csv", "timestamp,a,b\r\nt1,1,\r\nt2,,\r\n,,\r\nt3,,3\r\n,,\r\n , ,\r\n");
    assert_eq!(rows(&path), [json!({"timestamp": "t1", "a": 1}), json!({"timestamp": "t3", "b": 3})]);
    let recording = Recording::check(&path, None).unwrap();
    assert_eq!((recording.rows(), recording.skipped()), (2, 4));
    assert_eq!(rows(&folder.file("h.csv", "timestamp\nt1\nt2\n")), [Value::Null; 0], "a timestamp is not a value");
    let missing = folder.file("m.csv", "timestamp,speed\nt1,n/a\nt2,NaN\nt3,13.75\n");
    assert_eq!(rows(&missing), [json!({"timestamp": "t3", "speed": 13.75})]);
}

#[test]
fn a_row_with_an_invalid_timestamp_is_refused_with_its_line() {
    let text = "timestamp,speed\r\n2026-01-01T00:00:00Z,12.5\r\n\r\n2026-01-01T00:01:00Z,13\r\n";
    for time in ["Total", "", "Mean of 2", "3", "24:00"] {
        let error = refused("s.csv", format!("{text}{time},25.5\r\n"));
        let said = format!(": timestamp {time:?}");
        assert!(matches!(error.wrong(), Wrong::Time { line: 5, .. }) && error.to_string().contains(&said), "{error}");
    }
    let first = refused("s.csv", text.replace("2026-01-01T00:00:00Z", ""));
    assert!(matches!(first.wrong(), Wrong::Time { line: 2, .. }), "{first}");
}

#[test]
fn the_index_that_pandas_writes_is_left_out() {
    let folder = Folder::new();
    let plain = rows(&folder.file("a.csv", "timestamp,speed\nt1,1\nt2,2\n"));
    for text in [",timestamp,speed\n0,t1,1\n1,t2,2\n", "Unnamed: 0,timestamp,speed,\nx,t1,1,\ny,t2,2,\n"] {
        let path = folder.file("b.csv", text);
        assert_eq!(rows(&path), plain);
        assert!(Recording::check(&path, None).unwrap().has_unnamed_column());
    }
}

#[test]
fn a_header_must_have_a_timestamp_and_names_that_can_be_properties() {
    assert!(matches!(refused("s.csv", "").wrong(), Wrong::NoTimestamp { .. }));
    assert!(matches!(refused("s.csv", "time,value\nt,1\n").wrong(), Wrong::NoTimestamp { .. }));
    let nameless = refused("s.csv", "\r\nt;v;1,5\r\n").to_string();
    assert!(nameless.contains("no header row with a \"timestamp\" column; the first row is \"t,v,1,5\""), "{nameless}");
    assert!(matches!(refused("s.csv", "t1,1\nt2,2\n").wrong(), Wrong::NoTimestamp { .. }));
    assert!(matches!(refused("s.csv", "timestamp,a,a\nt,1,2\n").wrong(), Wrong::ColumnTwice { .. }));
    for name in ["a.b", "a b", "$version", "$x", "a\tb"] {
        let error = refused("s.csv", format!("timestamp,\"{name}\"\nt,1\n"));
        assert!(matches!(error.wrong(), Wrong::Column { .. } | Wrong::ColumnReserved { .. }), "{name}: {error}");
    }
}

#[test]
fn an_open_quote_or_a_huge_cell_does_not_pull_the_file_into_memory() {
    let mut open_quote = b"timestamp,value\nt1,1\n\"t2,2\n".to_vec();
    open_quote.resize(8 * 1024 * 1024, b'x');
    let error = refused("s.csv", open_quote);
    assert!(matches!(error.wrong(), Wrong::TooLong { line: 3 }), "{error}");
    let long_cell = format!("timestamp,value\n{},1\n", "t".repeat(9000));
    assert!(matches!(refused("s.csv", long_cell).wrong(), Wrong::Row { line: 2, .. }));
    let long_header = format!("timestamp,{}\n", "c".repeat(1024 * 1024));
    assert!(matches!(refused("s.csv", long_header).wrong(), Wrong::TooLong { line: 1 }));
    let names: Vec<String> = (0..2000).map(|n| format!("c{n}")).collect();
    let wide = format!("timestamp,{}\nt{}\n", names.join(","), ",1".repeat(2000));
    assert!(matches!(refused("s.csv", wide).wrong(), Wrong::Row { line: 2, .. }));
}

#[test]
fn the_file_stem_must_be_a_valid_and_unique_twin_id() {
    assert!(matches!(refused("a b.csv", "timestamp\n").wrong(), Wrong::Name(_)));
    assert!(matches!(refused(&format!("{}.csv", "a".repeat(129)), "timestamp\n").wrong(), Wrong::Name(_)));
    let folder = Folder::new();
    let one = folder.file("s.csv", "timestamp\nt\n");
    let two = folder.file("s.txt", "timestamp\nt\n");
    let error = Recording::check_all(&[one.clone(), two], None).unwrap_err();
    assert!(matches!(error.wrong(), Wrong::SameDevice { .. }), "{error}");
    assert!(Recording::check_all(&[one.clone(), one], None).is_err());
    assert!(matches!(Recording::check(folder.0.path(), None).unwrap_err().wrong(), Wrong::NotAFile | Wrong::Name(_)));
    assert!(matches!(Recording::check(&folder.0.path().join("none.csv"), None).unwrap_err().wrong(), Wrong::Read(_)));
}

#[test]
fn a_recording_resumes_at_its_position_and_may_grow_meanwhile() {
    let folder = Folder::new();
    let path = folder.file("s.csv", "timestamp,v\nt1,1\nt2,2\nt3,3\n");
    let before = Recording::check(&path, None).unwrap();
    let rest: Vec<_> = before.rows_after(2).unwrap().map(Result::unwrap).collect();
    assert_eq!((rest.len(), rest[0].number, rest[0].line), (1, 3, 4));
    folder.file("s.csv", "timestamp,v\nt1,1\nt2,2\nt3,3\nt4,4\n");
    assert_eq!(before.rows_after(0).unwrap().count(), 3, "rows added after validation wait for the next run");
    let grown = Recording::check(&path, None).unwrap();
    assert_eq!(grown.rows(), 4);
}

#[test]
fn a_recording_that_shrank_is_refused_rather_than_miscounted() {
    let folder = Folder::new();
    let path = folder.file("s.csv", "timestamp,v\nt1,1\nt2,2\n");
    let recording = Recording::check(&path, None).unwrap();
    assert!(matches!(recording.rows_after(3).unwrap_err().wrong(), Wrong::Shrunk { rows: 2, done: 3 }));
    folder.file("s.csv", "timestamp,v\nt1,1\n");
    let rows: Vec<_> = recording.rows_after(0).unwrap().collect();
    assert!(matches!(rows.last().unwrap().as_ref().unwrap_err().wrong(), Wrong::Changed { rows: 2 }));
    assert!(recording.rows_after(2).is_err());
}

#[test]
fn a_header_loses_its_unit_and_a_word_in_the_first_row_does_not_turn_numbers_into_text() {
    let folder = Folder::new();
    let path = folder.file("s1.csv", "timestamp,Temp °C,Wind speed (m/s)\n2026-01-01,4.5,3\n");
    assert_eq!(rows(&path), [json!({"timestamp": "2026-01-01", "Temp": 4.5, "Wind_speed": 3})]);
    assert_eq!(Recording::check(&path, None).unwrap().renamed_columns()[0], ("Temp °C".to_owned(), "Temp".to_owned()));
    let error = refused("s1.csv", "timestamp,speed\n2026-01-01,about 12\n2026-01-02,13.5\n2026-01-03,14.5\n");
    assert!(matches!(error.wrong(), Wrong::NotANumber { line: 2, .. }), "{error}");
}
