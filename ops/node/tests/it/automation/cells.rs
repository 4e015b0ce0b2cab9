//! Alarms, timers and queues follow their site to other cells and leaders.

use serde_json::json;
use twin_gateway::{Gateway, Options};
use twin_node_harness::shut_down;
use twin_wires::receiver::Receiver;

use super::{messages, report, summary, warm_rule, webhook};
use crate::cells::{add_gateway, answered, leader, put, three_with};
use crate::cells_moves::move_to;
use crate::polling::until;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn alarms_and_reminders_arrive_once_and_in_order_across_moves_and_a_failover() {
    let (folder, receiver) = (tempfile::tempdir().unwrap(), Receiver::start().unwrap());
    let hosts = vec![receiver.addr.to_string().parse().unwrap()];
    let (mut nodes, mut clients) = three_with(folder.path(), |options| options.sink_hosts.clone_from(&hosts)).await;
    let client = &clients[1];
    put(client, "rules/warm", &warm_rule());
    put(client, "sinks/ops", &webhook(&receiver));
    put(client, "series/temperature", &json!({"path": "properties.reported.temperature"}));
    answered(|| client.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    put(client, "sites/store", &json!({"enrolment": "open", "place": {"cell": "first"}}));
    let options = Options::new(nodes[0].quic_addr().to_string(), add_gateway(client), folder.path().join("outbox"));
    let gateway = Gateway::open(options).unwrap();

    // Make the receiver fail, so that the sink's queue is not empty when the site moves.
    receiver.answer_with(503);
    for (cell, temperature) in [("berlin", 9.0), ("first", 4.0), ("berlin", 10.0)] {
        report(&gateway, "fridge", temperature).await;
        move_to(client, cell);
        let open = answered(|| clients[2].get("alarms"), &[200]);
        assert_eq!(open["items"].as_array().unwrap().len(), usize::from(temperature > 8.0), "{open}");
    }
    assert_eq!(
        answered(|| client.get("twins/fridge/series/temperature"), &[200])["points"][0][1]
            .as_f64()
            .map(|min| min <= 9.0),
        Some(true)
    );
    put(client, "twins/fridge/reminders/defrost", &json!({"in": "PT2S"}));
    let lost = ["n1", "n2", "n3"].iter().position(|name| *name == leader(client, "berlin")).unwrap();
    clients.remove(lost);
    nodes.remove(lost).shutdown().await;
    receiver.answer_with(200);
    messages(&receiver, 4);
    report(&gateway, "fridge", 3.0).await;

    let queued = || answered(|| clients[0].get("sinks/ops"), &[200])["cells"].clone();
    until(queued, |cells| cells["berlin"]["queue"]["items"] == 0 && cells["first"]["queue"]["items"] == 0);
    let sent: Vec<String> =
        messages(&receiver, 5).iter().map(|message| summary(message).replace("fridge ", "")).collect();
    assert_eq!(
        sent,
        ["alarm warm opened", "alarm warm cleared", "alarm warm opened", "reminder defrost", "alarm warm cleared"]
    );
    shut_down(nodes).await;
}
