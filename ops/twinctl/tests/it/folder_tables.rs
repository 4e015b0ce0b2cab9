//! Tests a folder's tables in the forms in which spreadsheet users save them, against a real node.

use crate::config::{APPLY, edit, with_folder, write};

#[test]
fn an_ordinary_table_gives_the_clean_tables_result() {
    let node = with_folder("../../examples/chain");
    edit(&node, "sites.csv", "0001,bs-1,,", "0001,bs-1,2099-03-15,all");
    node.succeed(&format!("{APPLY} --discard coverage"));

    let sites = "Our stores\n\nSITE;TITLE;TIME ZONE;TAGS.REGION;TAGS.BUS;SERIAL;GATEWAY;CLOSED;OFF;ARCHIVED;UPLINK\n\
                 store-1;Kassel Harbour;Europe/Berlin;north;tcp://127.0.0.1:5020;SN-0001;bs-1;15.03.2099;all;no;-\n\
                 store-2;Bremen Station;Europe/Berlin;north;tcp://127.0.0.1:5021;SN-0002;bs-1;-;-;no;-\n\
                 store-3;Lyon Centre;Europe/Paris;south;tcp://127.0.0.1:5022;SN-0003;bs-1;-;-;no;one\n\
                 store-3;;;;;SN-0013;bs-2;;;;\nTotal;3;;;;;;;;;\n";
    write(&node, "sites.csv", sites);
    edit(&node, "devices.csv", "tags.limit,modbus.bus", "tags.Limit (°C),Modbus.Bus");
    edit(&node, "devices.csv", "fridge,5,", "fridge,5.0 °C,");

    let ran = node.run(APPLY);
    assert_eq!(ran.stdout, "the cluster matches the folder\n", "{ran:?}");
    assert_eq!(ran.stderr, "note: chain/sites.csv:8 is skipped as a row of totals\n");

    edit(&node, "sites.csv", "15.03.2099", "05/03/2099");
    edit(&node, "devices.csv", "5.0 °C", "5.0 °F");
    node.fail(APPLY, 1, "sites.csv:4: closed: ");
    node.fail(APPLY, 1, "devices.csv:4: ");
}
