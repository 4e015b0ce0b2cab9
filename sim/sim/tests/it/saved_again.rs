//! Recordings that spreadsheets, loggers and people have saved in another format.

use serde_json::{Value, json};
use twin_sim::replay::{Recording, Wrong};
use twin_table_file::DecimalSeparator;

use crate::recordings::{Folder, rows};

const PLAIN: &str = "timestamp,speed,load\n2026-01-05 08:00:00,12.5,3\n2026-01-05 08:05:00,13.75,4\n";

#[test]
fn a_recording_is_the_same_however_it_is_saved() {
    let folder = Folder::new();
    let plain = rows(&folder.file("a.csv", PLAIN));
    assert_eq!(plain[1], json!({"timestamp": "2026-01-05 08:05:00", "speed": 13.75, "load": 4}));
    let tabs = PLAIN.replace(',', "\t");
    let utf_16: Vec<u8> = tabs.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let (header, data) = PLAIN.split_once('\n').unwrap();
    for (text, what) in [
        (PLAIN.replace(',', ";").into_bytes(), "semicolons"),
        (PLAIN.replace(',', ";").replace('.', ",").into_bytes(), "decimal commas"),
        (tabs.into_bytes(), "tabs"),
        ([&b"\xff\xfe"[..], &utf_16].concat(), "UTF-16 with its mark"),
        (format!("sep=,\r\n{PLAIN}").into_bytes(), "a hint to Excel"),
        (format!("Report of pump 1,,\n,,\n{PLAIN}").into_bytes(), "a title"),
        (format!("# Exported: today\n# Source: pump; 1\n{PLAIN}").into_bytes(), "comments"),
        (format!("{header}\n,m/s,-\n{data}").into_bytes(), "units"),
        (format!("{header}\nUTC,m/s,%\n{data}").into_bytes(), "units with a zone"),
        (format!("{}\n{data}", header.to_uppercase()).into_bytes(), "capitals"),
        (format!("Timestamp,Speed,Load\n{data}").into_bytes(), "a capital each"),
        (format!("{header}\n# the pump was off before\n{data}").into_bytes(), "a comment among the data"),
        (format!("```csv\n{PLAIN}```\n").into_bytes(), "a fence around it"),
        (PLAIN.replace("12.5", "\u{ff11}\u{ff12}.5").into_bytes(), "wide digits"),
        ([format!("P\n{header}\n{data}").as_bytes(), b"\n"].concat(), "a title of its own width"),
    ] {
        assert_eq!(rows(&folder.file("b.csv", text)), plain, "{what}");
    }
    // A file encoded in Windows-1252.
    let windows = rows(&folder.file("w.csv", b"Temp\xe9ratures\ntimestamp;speed;place\n1;2;K\xe4se\n"));
    assert_eq!(windows, [json!({"timestamp": "1", "speed": 2, "place": "K\u{e4}se"})]);
    let workbook = Recording::check(&folder.file("x.csv", b"PK\x03\x04\x14\0"), None).unwrap_err();
    assert!(workbook.to_string().contains("save its sheet as CSV"), "{workbook}");
}

#[test]
fn thousands_separators_are_parsed_if_the_decimal_separator_is_known() {
    let folder = Folder::new();
    let values = |text: &str, decimal: Option<DecimalSeparator>| -> Result<Vec<Value>, String> {
        let recording = Recording::check(&folder.file("t.csv", text), decimal).map_err(|error| error.to_string())?;
        let rows = recording.rows_after(0).unwrap();
        Ok(rows.map(|row| serde_json::to_value(&row.unwrap().reported).unwrap()["v"].clone()).collect())
    };
    for (text, expected) in [
        ("timestamp,v\n1,\"1,234.5\"\n2,\"1,250\"\n", [json!(1234.5), json!(1250)]),
        ("timestamp;v\n1;1.234,5\n2;1.250\n", [json!(1234.5), json!(1250)]),
        ("timestamp;v\n1;1\u{a0}234,5\n2;1\u{a0}250\n", [json!(1234.5), json!(1250)]),
        ("timestamp;v;w\n1;1.250;0.5\n2;2.500;1\n", [json!(1.25), json!(2.5)]),
        ("timestamp,v\n1,1.250\n2,2.500\n", [json!(1.25), json!(2.5)]),
    ] {
        assert_eq!(values(text, None).as_deref(), Ok(&expected[..]), "{text}");
    }
    let open = "timestamp;v\n1;7\n2;1.250\n";
    let refused = values(open, None).unwrap_err();
    for said in ["line 3", "\"v\"", "\"1.250\"", "--decimal point", "--decimal comma"] {
        assert!(refused.contains(said), "{refused}");
    }
    assert_eq!(values(open, Some(DecimalSeparator::Point)), Ok(vec![json!(7), json!(1.25)]));
    assert_eq!(values(open, Some(DecimalSeparator::Comma)), Ok(vec![json!(7), json!(1250)]));
    assert!(values("timestamp,v\n1,\"1,250\"\n", None).is_err());
}

#[test]
fn a_column_is_either_text_or_numeric() {
    let folder = Folder::new();
    let path = folder.file(
        "t.csv",
        "timestamp,address,firmware,remarks,temperature\n1,260012e5,00E1,checked,21.5\n2,26001234,1e3,,21.6\n",
    );
    assert_eq!(
        rows(&path),
        [
            json!({"timestamp": "1", "address": "260012e5", "firmware": "00E1", "remarks": "checked", "temperature": 21.5}),
            json!({"timestamp": "2", "address": "26001234", "firmware": "1e3", "temperature": 21.6}),
        ]
    );
    // Parentheses mark negative numbers in accounting notation, but may also enclose reference numbers.
    let accounts = rows(&folder.file("a.csv", "timestamp,v,w\n1,(1.5),(1)\n2,3,(2)\n3,4-,\n"));
    let of = |column: &str| accounts.iter().map(|row| row.get(column).cloned()).collect::<Vec<_>>();
    assert_eq!(of("v"), [Some(json!(-1.5)), Some(json!(3)), Some(json!(-4))]);
    assert_eq!(of("w"), [Some(json!("(1)")), Some(json!("(2)")), None]);
    let infinite = Recording::check(&folder.file("i.csv", "timestamp,v\n1,inf\n2,3\n"), None).unwrap_err();
    assert!(matches!(infinite.wrong(), Wrong::NotANumber { line: 2, .. }), "{infinite}");
    let word = Recording::check(&folder.file("w.csv", "timestamp,v\n1,2\n2,about 3\n"), None).unwrap_err();
    assert!(matches!(word.wrong(), Wrong::NotANumber { line: 3, .. }), "{word}");
    assert_eq!(
        rows(&folder.file("r.csv", "timestamp,room\n1,hall\n2,12\n"))[1],
        json!({"timestamp": "2", "room": "12"})
    );
    // A mistake in the first row does not turn the whole column into text.
    let numbers = (2..12).map(|n| format!("{n},{n}")).collect::<Vec<_>>().join("\n");
    let slip =
        Recording::check(&folder.file("s.csv", format!("timestamp,v\n1,about 1\n{numbers}\n")), None).unwrap_err();
    assert!(matches!(slip.wrong(), Wrong::NotANumber { line: 2, .. }), "{slip}");
}

#[test]
fn a_newest_first_recording_is_read_backwards() {
    let folder = Folder::new();
    let newest_first = |rows: u32| {
        let row = |n: u32| format!("2026-01-{:02} {:02}:{:02},{n}\n", 1 + n / 1440, n / 60 % 24, n % 60);
        format!("timestamp,v\n{}", (0..rows).rev().map(row).collect::<String>())
    };
    let path = folder.file("n.csv", newest_first(10_000));
    let recording = Recording::check(&path, None).unwrap();
    let read: Vec<_> = recording.rows_after(9_990).unwrap().map(Result::unwrap).collect();
    assert_eq!((read.len(), read[9].number, read[9].line), (10, 10_000, 2));
    let values: Vec<Value> = rows(&path).into_iter().map(|row| row["v"].clone()).collect();
    assert_eq!(values, (0..10_000).map(Value::from).collect::<Vec<_>>());
    // Even in a newest-first recording, a totals row is at the end of the file.
    let total = Recording::check(&folder.file("t.csv", newest_first(9) + "Total,36\n"), None).unwrap_err();
    assert!(matches!(total.wrong(), Wrong::Time { line: 11, .. }), "{total}");
}
