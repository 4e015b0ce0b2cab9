//! The syntax and encoding of CSV files.

use twin_price_list::limits::COLUMNS_MAX;
use twin_price_list::{ListOptions, PriceList};

use crate::reading::read;

#[test]
fn titles_quotes_and_line_ends_are_read_and_lines_are_counted() {
    let list = "sep=,\r\nPrices\r\nid,price,unit.per\r\n\"a\", \"1,234.5\",\"\"\"big\"\"\r\nbox\"\r\n\r\nb,x";
    assert_eq!(
        read(list, r#"{"price": 1}"#, ""),
        r#"a {"price":1234.5,"unit":{"per":"\"big\"\r\nbox"}}; text-for-number 7 price"#
    );
    assert_eq!(read("id,name\ra,5\" cable\rb,x\r", "{}", ""), r#"a {"name":"5\" cable"}; b {"name":"x"}"#);
    assert_eq!(read("id;price\na;2,49;\nb;3;", "{}", ""), r#"a {"price":2.49}; b {"price":3}"#);
    assert_eq!(read("id,price\n", "{}", ""), "");
}

#[test]
fn broken_syntax_holds_the_list() {
    for (list, expected) in [
        ("id,price,name\na,1,\"Best of\nb,2,Tea", "unclosed-quote 2"),
        ("id,price,name\na,1,\"Best of\nb,2,Cable 5\"\nc,3,x", "unclosed-quote 2"),
        ("id,price,name\na,1,x\nb,2,\"Best\" of", "unclosed-quote 3"),
        ("id,price,sale\na,2,49,", "too-many-cells 2"),
        ("id,price,\na,2,49", "too-many-cells 2"),
        ("id;name;note\na;Tea;x\nb;Tea; green;", "too-many-cells 3"),
        ("name;price\na;1", "no-header 0"),
        ("", "no-header 0"),
        (&format!("id,x\na{}", ",1".repeat(COLUMNS_MAX)), "too-large 2"),
    ] {
        assert_eq!(read(list, "{}", ""), format!("held: {expected}"), "{list:?}");
    }
}

#[test]
fn faults_are_counted_and_a_key_is_described_by_its_columns() {
    let list = PriceList::read(b"tags.sku,site,price\n4711,lyon,1\n,lyon,2\n,nice,3", &ListOptions::default()).unwrap();
    assert_eq!(list.faults().count(), 2);
    assert_eq!(list.describe_key(0), "site lyon, tags.sku 4711");
}

#[test]
fn the_encoding_is_guessed_unless_an_option_names_it() {
    let saved = |label: &str, name: &str| {
        let encoding = twin_text::Encoding::for_label(label.as_bytes()).unwrap();
        encoding.encode(&format!("id;name\na;{name}\n")).0.into_owned()
    };
    for name in [
        "Stück",
        "Crème brûlée",
        "Größe",
        "Açúcar",
        "Jalapeño",
        "Smørrebrød",
        "Pääsiäinen",
        "Caffè 2,50 €",
        "à",
        "L’Oréal®",
        "½ m²",
        "CAFÉ",
    ] {
        assert_eq!(read(saved("windows-1252", name), "{}", ""), format!(r#"a {{"name":"{name}"}}"#));
    }
    for (label, name) in [
        ("windows-1251", "Молоко"),
        ("windows-1251", "Чай"),
        ("windows-1250", "Mąka żytnia"),
        ("windows-1250", "Mléčná čokoláda s oříšky"),
        ("windows-1253", "Γάλα"),
        ("windows-1254", "Kaşar peyniri yağlı"),
        ("macintosh", "Stück Käse"),
        ("shift_jis", "牛乳"),
    ] {
        assert!(read(saved(label, name), "{}", "").starts_with(r#"a {"name":"#), "{name}");
        assert_eq!(read(saved(label, name), "{}", &format!("encoding {label}")), format!(r#"a {{"name":"{name}"}}"#));
    }
    let milk = "Молоко пастеризованное";
    assert_eq!(read(saved("windows-1251", milk), "{}", ""), format!(r#"a {{"name":"{milk}"}}"#));
    assert_eq!(read(saved("windows-1252", "Stück"), "{}", "encoding utf-8"), "held: bad-encoding 2");
    let utf_16: Vec<u8> = "\u{feff}id\tname\na\tЧай".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read(&utf_16[2..], "{}", "encoding utf-16le"), r#"a {"name":"Чай"}"#);
    assert_eq!(read(&utf_16[2..], "{}", ""), "held: no-header 0");
    assert_eq!(read(utf_16, "{}", ""), r#"a {"name":"Чай"}"#);
}
