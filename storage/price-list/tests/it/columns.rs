//! The role, type and number format of columns.

use twin_core::json::parse;
use twin_price_list::{ColumnType, HeldValues, ListOptions, PriceList};

use crate::reading::read;

#[test]
fn a_column_has_the_type_that_the_twins_hold() {
    let texts = r#"{"firmware": "1.9", "ean": "1", "name": "Tea"}"#;
    let list = "id,firmware,ean,name\na,1.10,4012345678901,NAN\nb,2,n/a,#1 Seller!";
    assert_eq!(
        read(list, texts, ""),
        r##"a {"ean":"4012345678901","firmware":"1.10","name":"NAN"}; b {"firmware":"2","name":"#1 Seller!"}"##
    );
    let price = r#"{"price": 1.99}"#;
    assert_eq!(
        read("id,price\na,False\nb,.5\nc,007", price, ""),
        r#"text-for-number 2 price; b {"price":0.5}; text-for-number 4 price"#
    );
    assert_eq!(
        read("id;sale\na;FALSCH\nb;1\nc;maybe", r#"{"sale": true}"#, ""),
        r#"a {"sale":false}; b {"sale":true}; type-conflict 4 sale"#
    );
    assert_eq!(read("id,tags.sku\na,4711", r#"{"sku": "1"}"#, ""), r#"a {"sku":"4711"}"#);
    let mixed = r#"{"price": 1}|{"price": "1"}"#;
    assert_eq!(read("id,price\na,2", mixed, ""), "held: type-conflict 2 price");
    assert_eq!(read("id,price\na,2", mixed, "column price=text"), r#"a {"price":"2"}"#);
    assert_eq!(read("id,unit.per\na,kg", r#"{"unit": "kg"}"#, ""), "held: type-conflict 2 unit.per");
}

#[test]
fn a_new_property_is_typed_by_its_whole_column() {
    for (cells, expected) in [
        (["1.5", "2"], "1.5 2"),
        (["TRUE", "false"], "true false"),
        (["007", "12"], r#""007" "12""#),
        (["4006381333931", "4012345678901"], r#""4006381333931" "4012345678901""#),
        (["+49301234567", "+49 30 1"], r#""+49301234567" "+49 30 1""#),
        (["12E3", "10E4"], r#""12E3" "10E4""#),
        (["$1.99", "$2"], "1.99 2"),
        (["$1.99", "£2"], "held"),
        (["2.49 €", "99 ct"], "held"),
        (["$1.99", "2.49"], "held"),
        (["1.10", "1.10.2"], "held"),
        (["true", "2"], "held"),
        (["1700000000001", "5"], "held"),
        (["\"1.10\"", "1.2"], "held"),
    ] {
        let result = read(format!("id,x\na,{}\nb,{}", cells[0], cells[1]), "{}", "");
        let values = result.replace("a {\"x\":", "").replace("}; b {\"x\":", " ").replace('}', "");
        assert_eq!(values.split(':').next(), Some(expected), "{cells:?}: {result}");
    }
    assert_eq!(
        read("id,name\na,Tea\nb,1664\nc,Milk", "{}", ""),
        r#"a {"name":"Tea"}; b {"name":"1664"}; c {"name":"Milk"}"#
    );
    assert_eq!(
        read("\"id\",\"x\"\n\"a\",\"1.10\"", "{}", ""),
        r#"a {"x":1.1}"#,
        "quotes around every cell mean nothing"
    );
}

#[test]
fn each_column_has_its_own_decimal_mark() {
    let held = r#"{"price": 1, "size": 1}"#;
    assert_eq!(read("id;price;size\na;1,799;2.9", held, ""), "held: decimal-mark 2 price");
    assert_eq!(read("id;price;size\na;1,799;2.9", held, "decimal comma"), r#"a {"price":1.799,"size":2.9}"#);
    assert_eq!(read("id;price\na;1,799", held, "column price=decimal-point"), r#"a {"price":1799}"#);
    assert_eq!(read("id;price\na;1.5\nb;1,5", held, ""), "held: decimal-mark 2 price");
    assert_eq!(
        read("id;price\na;2,-\nb;1.299,-\nc;2-", held, ""),
        r#"a {"price":2}; b {"price":1299}; text-for-number 4 price"#
    );
}

#[test]
fn a_header_that_may_mean_something_else_holds_the_list() {
    let held = r#"{"price": 1}"#;
    assert_eq!(read("ID,Price\na,2", held, ""), "held: header-case 1 Price");
    assert_eq!(read("ID,Price\na,2", held, "column Price=desired.price"), r#"a {"price":2}"#);
    for typo in ["prcie", "prie", "pricce", "prise"] {
        assert_eq!(read(format!("id,{typo}\na,2"), held, ""), format!("held: header-spelling 1 {typo}"));
    }
    assert_eq!(read("id,weight,name_pt\na,2,3", r#"{"height": 1, "name_it": 1}"#, ""), r#"a {"name_pt":3,"weight":2}"#);
    assert_eq!(read("id,price2\na,2", held, ""), r#"a {"price2":2}"#);
    assert_eq!(read("Store_No;tags.sku;price\n17;4711;2", held, ""), "held: site-column 1 Store_No");
    assert_eq!(read("where;tags.sku;price\ns1;4711;2", held, ""), "held: site-column 2 where");
    let stores = "store;tags.sku;price\ns1;4711;2\ns2;4711;3";
    assert_eq!(read(stores, held, ""), "held: site-column 1 store");
    assert_eq!(read(stores, held, "column store=site"), r#"s1/4711 {"price":2}; s2/4711 {"price":3}"#);
    assert_eq!(
        read("tags.sku;Site;price\n1;s1;7", held, ""),
        r#"s1/1 {"price":7}"#,
        "a price may equal the id of a site"
    );
    assert_eq!(read("id,site,properties.desired.price\na,s1,2", held, ""), r#"a {"price":2}"#);
    assert_eq!(read("id,unit,unit.per\na,1,2", held, ""), "held: bad-column 1 unit.per");
    assert_eq!(read("id,price\na,2", held, "column prize=text"), "held: bad-option 1");
    assert_eq!(read("id,price\na,2", held, "column price=txt"), "held: bad-option 0");
}

#[test]
fn options_make_a_raw_export_readable() {
    let export = "ID,SKU,Name,Regular price,Sale price\n17,4711,Tea,2.49,DELETE";
    assert_eq!(read(export, "{}", ""), "held: bad-column 1 Regular price");
    let options = "column ID=ignore|column SKU=tags.sku|column Regular price=desired.price|column Sale price=desired.sale|column *=ignore|remove DELETE";
    assert_eq!(read(export, "{}", options), r#"4711 {"price":2.49,"sale":null}"#);
}

#[test]
fn placeholders_leave_values_alone_and_errors_reject_their_line() {
    let held = r#"{"price": 1, "name": "x"}"#;
    assert_eq!(read("id;price;name\na;n/a;NULL\nb;-;Tea\nc;2", held, ""), r#"b {"name":"Tea"}; c {"price":2}"#);
    let errors = "id;price;name\na;#N/A;\nb;2;#NV\n4,01235E+12;2;x";
    assert_eq!(read(errors, held, ""), "spreadsheet-error 2 price; spreadsheet-error 3 name; spreadsheet-error 4 id");
    assert_eq!(
        read("id,name\na,'-20%\nb,'-\nc,''=x\nd,'s\ne,\"x;'=1\"", held, ""),
        r#"a {"name":"-20%"}; b {"name":"-"}; c {"name":"'=x"}; d {"name":"'s"}; e {"name":"x;=1"}"#
    );
}

#[test]
fn of_lines_with_the_same_key_none_counts_unless_they_agree() {
    assert_eq!(
        read("id,x\na,1\nb,2\na,3\nb,2", "{}", ""),
        r#"b {"x":2}; listed-twice 2; listed-twice 4; listed-twice 5"#
    );
}

#[test]
fn a_serial_number_in_place_of_a_date_holds_the_list() {
    for (held, serial) in [
        ("2027-01-05", "46392"),
        ("2027-01-05T06:00:00Z", "46392,25"),
        ("5.1.2027", "46.392"),
        ("1/5/27 6:00", "\"2958465\""),
        ("06:00", "0.25"),
    ] {
        let twins = format!(r#"{{"until": "never"}}|{{"until": "{held}"}}"#);
        assert_eq!(read(format!("id;until\na;{held}\nb;{serial}"), &twins, ""), "held: serial-date 3 until", "{held}");
    }
    let dates = r#"{"until": "2027-01-05"}"#;
    assert_eq!(read("id;until\na;46392", dates, "column until=text"), r#"a {"until":"46392"}"#);
    assert_eq!(read("id;until\na;2027-02-01\nb;2028", dates, ""), r#"a {"until":"2027-02-01"}; b {"until":"2028"}"#);
    for other in ["1.10.2", "12345", "10.20.30.40", "A-1-2027", ""] {
        assert_eq!(read("id;x\na;46392", &format!(r#"{{"x": "{other}"}}"#), ""), r#"a {"x":"46392"}"#, "{other}");
    }
}

#[test]
fn a_number_that_a_spreadsheet_took_for_a_date_holds_the_list() {
    for (twins, cells) in [
        (r#"{"x": 1.09}"#, &["46143", "36161", "46.143,00"][..]),
        (r#"{"x": "1.09"}"#, &["46143", "01. Mai", "1-May", "Jan 99", "01.05.2026", "2026-05-01"]),
        ("{}", &["01. Mai", "MÄR 49", "janv.-99"]),
    ] {
        for cell in cells {
            assert_eq!(read(format!("id;x\na;{cell}"), twins, ""), "held: number-as-date 2 x", "{cell} for {twins}");
        }
    }
    assert_eq!(read("id;x\na;0.99\nb;46143", "{}", ""), "held: number-as-date 3 x");
}

#[test]
fn large_numbers_and_real_dates_pass() {
    for (twins, cell, options, value) in [
        (r#"{"x": 1.09}"#, "46143", "column x=number", "46143"),
        (r#"{"x": 1.09}"#, "30000", "", "30000"),
        (r#"{"x": 1.09}|{"x": 39999}"#, "46143", "", "46143"),
        (r#"{"x": 500}"#, "46143", "", "46143"),
        (r#"{"x": "24. Dez"}"#, "01. Mai", "", r#""01. Mai""#),
        ("{}", "2026-05-01", "", r#""2026-05-01""#),
        ("{}", "Aisle 12", "", r#""Aisle 12""#),
    ] {
        assert_eq!(read(format!("id;x\na;{cell}"), twins, options), format!(r#"a {{"x":{value}}}"#));
    }
}

#[test]
fn a_name_that_looks_like_a_date_passes_among_other_names() {
    assert_eq!(read("id;x\na;Mars 12\nb;Milk", "{}", ""), r#"a {"x":"Mars 12"}; b {"x":"Milk"}"#);
}

#[test]
fn the_read_only_fields_of_a_downloaded_device_list_are_ignored() {
    let list =
        "deviceId,site,properties.desired.x,connectionState,lastActivityTime\na,s1,2,Connected,2026-12-24T06:00:00Z";
    assert_eq!(read(list, "{}", ""), r#"a {"x":2}"#);
}

#[test]
fn a_new_column_of_nothing_but_numbered_sites_is_held() {
    assert_eq!(read("id,x\na,7\nb,7", "{}", ""), "held: site-column 2 x");
    assert_eq!(read("id,x\na,7\nb,8", "{}", ""), r#"a {"x":7}; b {"x":8}"#);
}

#[test]
fn a_column_whose_rows_select_no_twin_has_the_twins_type() {
    let list = PriceList::read(b"id,sale\na,true", &ListOptions::default()).unwrap();
    let mut held = HeldValues::default();
    held.add(&list.fields()[0], "twin", &parse(br#"{"sale": false}"#, "held").unwrap(), None);
    let readings = list.column_readings(&[held], &[false], &|_| false).unwrap();
    assert_eq!(readings[1].value_type, Some((ColumnType::Boolean, "twins")));
}
