//! Clusters of several nodes: replication, failover and membership.

use std::assert_matches;
use std::sync::Arc;
use std::time::{Duration, Instant};

use twin_cluster::membership::role::NodeRole;
use twin_cluster::peers::PeersOptions;
use twin_cluster::{ClusterOptions, NodeHandle};
use twin_cluster_harness::nodes::{LOG_BYTES, Member, PATIENCE, Three, free, more_than, peers, surely, value};
use twin_cluster_harness::world::{features, twin};
use twin_core::clock::SystemClock;
use twin_core::command::TwinCommand;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_storage::{DirectoryDisk, Storage, StorageOptions};
use twin_testkit::until;
use twin_transports::server::SessionBackend as _;
use twin_wires::{NetworkImpairment, PartitionKind, TestNetwork};

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn restarted_followers_cause_no_election_and_catch_up() {
    let mut three = Three::start().await;
    let term = |three: &Three, leads: usize| three.nodes[leads].cluster.overview().unwrap().nodes[leads].groups[0].term;
    let mut were_quiet = 0;
    // A CPU-starved machine causes spurious elections, so allow several rounds. If restarts caused elections, every
    // round would have an election.
    for round in 0..10 {
        let leads = three.active(|_| true).await;
        let before = term(&three, leads);
        three.restart((leads + 1 + round % 2) % 3).await;
        for number in 0..50 {
            three.put(|_| true, "t", number).await;
        }
        three.whole().await;
        let now = three.active(|_| true).await;
        were_quiet += usize::from((now, term(&three, now)) == (leads, before));
        if were_quiet == 2 {
            break;
        }
    }
    assert_eq!(were_quiet, 2, "restarts depose the leader");
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn node_keeps_its_name_when_given_an_empty_or_taken_one() {
    let mut three = Three::start().await;
    for given in ["", "n1"] {
        three.restart_as(1, given).await;
        three.prefer(1).await;
        let nodes = || three.nodes[1].cluster.overview().map_or_else(|_| Vec::new(), |view| view.nodes);
        // A node announces its address and its name together, so the new address shows that the name was processed.
        let http = format!("http://{given}");
        until("it has said who it is", || nodes().get(1).is_some_and(|node| node.http.as_deref() == Some(&http))).await;
        let names: Vec<String> = nodes().into_iter().map(|node| node.name).collect();
        assert_eq!(names, ["n1", "n2", "n3"], "given {given:?}");
    }
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn renamed_standby_announces_its_address_and_takes_the_name_only_if_free() {
    let mut three = Three::start().await;
    let active = three.active(|_| true).await;
    let standby = (active + 1) % 3;
    let of_another = format!("n{}", active + 1);
    for given in ["n9", &*of_another] {
        three.restart_as(standby, given).await;
        let http = format!("http://{given}");
        until("the others know it", || {
            let view = three.nodes.iter().find(|node| node.cluster.role() == NodeRole::Active);
            view.and_then(|node| node.cluster.overview().ok()).is_some_and(|view| {
                let node = &view.nodes[standby];
                (&*node.name, node.http.as_deref()) == ("n9", Some(&*http))
            })
        })
        .await;
    }
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn node_addresses_for_gateways_are_listed_only_once_a_second_node_joins() {
    let wires = TestNetwork::new().unwrap();
    let first = Member::found(&wires).await;
    until("the first one serves", || first.cluster.is_ready()).await;
    assert!(first.cluster.gateway_backend().gateway_addresses().is_empty());
    let (second, _) = first.join("n2", &wires).await;
    until("both are known", || first.cluster.gateway_backend().gateway_addresses() == ["n1:8443", "n2:8443"]).await;
    second.cluster.node().shutdown().await;
    first.cluster.node().shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn replica_has_every_write_older_than_its_reported_staleness() {
    let three = Three::start().await;
    let leads = three.active(|_| true).await;
    let aside = (leads + 1) % 3;
    let standby = &three.nodes[aside];
    let copied = async || value(standby.cluster.read_stale(&twin("t"), TwinCommand::Read).await);
    // Read the elapsed time before the staleness: a pause between the two reads then only makes the replica look
    // staler.
    let covers = |written: Instant| {
        let since = written.elapsed();
        standby.cluster.staleness().is_some_and(|age| age < since)
    };
    for number in 0..3 {
        three.put(|_| true, "t", number).await;
        let written = Instant::now();
        until("the copy is newer than the write", || covers(written)).await;
        assert_eq!(copied().await, Some(number.into()));
    }
    three.wires.cut(standby.socket, PartitionKind::BothWays);
    three.put(|at| at != aside, "t", 9).await;
    let written = Instant::now();
    until("the copy grows old", || standby.cluster.staleness().is_some_and(|age| age > Duration::from_secs(3))).await;
    assert!(!covers(written));
    assert_eq!(copied().await, Some(2.into()));
    three.wires.heal();
    until("the copy is newer than the write", || covers(written)).await;
    assert_eq!(copied().await, Some(9.into()));
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn partitioned_leader_serves_no_stale_reads_and_resets_its_observers() {
    let three = Three::start().await;
    let begun = Instant::now();
    // Retry if the leadership happens to move meanwhile.
    let (old, mut observation) = loop {
        let old = three.put(|_| true, "t", 1).await;
        let mut observation = three.nodes[old].cluster.observe(None).await;
        if three.nodes[old].put("t", 2).await.is_ok() && observation.events.recv().await.is_ok() {
            break (old, observation);
        }
        assert!(begun.elapsed() < PATIENCE, "an observer hears of no write");
    };
    let last = observation.begun_at;
    three.wires.cut(three.nodes[old].socket, PartitionKind::BothWays);
    // The old leader believes that it leads until its lease expires. In that window it could answer from stale state.
    assert!(three.nodes[old].read("t").await.is_err(), "no quorum says that this is the newest");
    three.put(|at| at != old, "t", 3).await;
    for _ in 0..20 {
        assert!(three.nodes[old].read("t").await.is_err(), "there is something newer");
        assert!(three.nodes[old].put("t", 9).await.is_err());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    until("the old leader knows that it serves nobody", || three.nodes[old].cluster.role() != NodeRole::Active).await;
    assert_eq!(three.nodes[old].cluster.role(), NodeRole::Standby { active: None }, "gateways do not wait for it");
    let waits = three.nodes[old].cluster.ready_or_standby();
    tokio::time::timeout(PATIENCE, waits).await.expect("the watchdog does not wait for a lead that is elsewhere");
    assert!(observation.events.recv().await.is_err(), "what was told ends");
    assert!(three.nodes[old].cluster.observe(Some(Ok(last))).await.reset.is_some(), "and is not gone on with");

    three.wires.heal();
    three.whole().await;
    assert_eq!(three.read("t").await, Some(3.into()));
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn restarted_leader_hands_over_and_rejoins_without_losing_writes() {
    let mut three = Three::start().await;
    // On a CPU-starved machine, a handover may fail or the same node may be re-elected, so allow several rounds.
    // Without handovers, the leader would stay the same in every round.
    for round in 1.. {
        let old = three.put(|_| true, "t", 1).await;
        assert_matches!(
            three.nodes[(old + 1) % 3].put("t", 9).await,
            Err(Refusal::Unavailable { .. }),
            "a standby takes no writes"
        );
        three.restart(old).await;
        let leads = three.active(|_| true).await;
        assert_eq!(three.read("t").await, Some(1.into()), "what was acknowledged is there");
        three.put(|_| true, "t", 2).await;
        three.whole().await;
        if leads != old {
            break;
        }
        assert!(round < 3, "who stops hands the lead over");
    }
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn late_joiner_gets_purged_entries_from_a_snapshot() {
    let wires = TestNetwork::new().unwrap();
    let first = Member::found(&wires).await;
    first.put_surely("early", 7).await;
    let begun = Instant::now();
    for number in 0.. {
        first.put_surely("t", number).await;
        if first.cluster.log_begins_at().is_some_and(|index| index > 100) {
            break;
        }
        assert!(begun.elapsed() < PATIENCE, "the log keeps its beginning");
    }
    let (second, told_second) = first.join("n2", &wires).await;
    let (third, told_third) = first.join("n3", &wires).await;
    let joined = vec![None, Some(told_second), Some(told_third)];
    let three = Three { nodes: vec![first, second, third], joined, wires };
    three.whole().await;
    // Retry if the handover is refused, or the first node is re-elected.
    let read = surely(async || {
        if three.nodes[0].cluster.role() == NodeRole::Active {
            three.nodes[0].cluster.hand_over().await?;
        }
        match three.nodes[1].read("early").await {
            Err(Refusal::Unavailable { .. }) => three.nodes[2].read("early").await,
            read => read,
        }
    })
    .await;
    assert_eq!(value(Ok(read)), Some(7.into()));
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn log_is_retained_while_a_node_installs_a_snapshot() {
    let wires = TestNetwork::new().unwrap();
    let first = Member::found(&wires).await;
    for (id, text) in more_than(2 * LOG_BYTES, "early") {
        first.put_surely(&id, &text).await;
    }
    wires.set_weather(NetworkImpairment { delay: Duration::from_millis(50), lost_every: None });
    let (second, _) = first.join("n2", &wires).await;
    until("the second one is sent a copy", || first.cluster.node().is_sending_snapshot()).await;
    wires.set_weather(NetworkImpairment { delay: Duration::from_millis(50), lost_every: Some(4) });
    for (id, text) in more_than(2 * LOG_BYTES, "t") {
        first.put_surely(&id, &text).await;
    }
    assert!(second.stats.snapshots_installed.get() == 0, "the copy was quicker than the changes: nothing was tried");
    wires.set_weather(NetworkImpairment::default());
    until("both have all", || {
        let view = first.cluster.overview();
        view.is_ok_and(|view| view.nodes.len() == 2 && view.nodes.iter().all(|node| node.lag_entries == Some(0)))
    })
    .await;
    assert_eq!(second.stats.snapshots_installed.get(), 1, "what followed the copy was gone");
    second.cluster.node().shutdown().await;
    first.cluster.node().shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn nodes_can_join_a_former_standalone_node_whose_log_was_purged() {
    let wires = TestNetwork::new().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let storage = Storage::open(StorageOptions::in_directory(directory.path())).unwrap();
    let alone =
        NodeHandle::start(storage, ClusterOptions::default(), Arc::new(SystemClock::new())).await.unwrap().first_cell();
    // Wait until the log is purged. The next node then gets a snapshot from the time when the founder was alone and had
    // no peer address.
    let begun = Instant::now();
    while alone.log_begins_at().is_none() {
        let command = TwinCommand::put(None, Value::empty_object(), Value::empty_object());
        alone.call(&twin("t"), command, 10).await.unwrap();
        assert!(begun.elapsed() < PATIENCE, "the log keeps its beginning");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    alone.node().shutdown().await;
    drop(alone);
    let socket = free();
    let options = peers(directory.path(), socket, wires.to(socket).unwrap());
    let first = Member::start(directory, "n1", options).await;
    let (second, told_second) = first.join("n2", &wires).await;
    let (third, told_third) = first.join("n3", &wires).await;
    let joined = vec![None, Some(told_second), Some(told_third)];
    let three = Three { nodes: vec![first, second, third], joined, wires };
    three.whole().await;
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn writes_continue_while_an_offline_node_lags_by_more_than_the_log_holds() {
    let three = Three::start().await;
    let leads = three.active(|_| true).await;
    let away = (leads + 1) % 3;
    three.wires.cut(three.nodes[away].socket, PartitionKind::BothWays);
    // Write twice as much as the log can hold.
    for (id, text) in more_than(2 * LOG_BYTES, "t") {
        three.put(|at| at != away, &id, &text).await;
    }
    three.put(|at| at != away, "t", 7).await;
    three.wires.heal();
    three.whole().await;
    let leads = three.active(|_| true).await;
    let other = (0..3).find(|at| ![away, leads].contains(at)).unwrap();
    three.wires.cut(three.nodes[other].socket, PartitionKind::BothWays);
    // This write needs the acknowledgement of the node that was offline.
    three.put(|at| at != other, "t", 8).await;
    three.wires.heal();
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn two_nodes_at_new_addresses_find_each_other_through_the_third() {
    async fn stop(node: Member) -> tempfile::TempDir {
        node.cluster.node().shutdown().await;
        node.directory
    }
    let mut three = Three::start().await;
    let first = three.nodes.remove(0);
    let (socket, wire) = (first.socket, first.wire);
    let first = stop(first).await;
    // The first node misses this write, so the second node wins a later election between the two.
    three.put(|_| true, "t", 1).await;
    let (third, second) = (stop(three.nodes.remove(1)).await, stop(three.nodes.remove(0)).await);
    let options = peers(first.path(), socket, wire);
    three.nodes.push(Member::start(first, "n1", options).await);

    // The second node announces its new address only once it leads.
    let socket = free();
    let wire = three.wires.to(socket).unwrap();
    let moved = PeersOptions { joined: three.joined[1].clone(), ..peers(second.path(), socket, wire) };
    let options = ClusterOptions { peers: Some(moved), features: features(), ..ClusterOptions::default() };
    let storage =
        Storage::open(StorageOptions { log_bytes_max: LOG_BYTES, ..StorageOptions::in_directory(second.path()) })
            .unwrap();
    let stats = storage.stats();
    let cluster = NodeHandle::start(storage, options, Arc::new(SystemClock::new())).await.unwrap().first_cell();
    until("the second node leads", || cluster.is_ready()).await;
    cluster.node().reached_at("http://n2".into(), "n2:8443".into());
    three.nodes.push(Member { directory: second, cluster, stats, socket, wire });

    let socket = free();
    let wire = three.wires.to(socket).unwrap();
    let moved = PeersOptions { joined: three.joined[2].clone(), ..peers(third.path(), socket, wire) };
    three.nodes.push(Member::start(third, "n3", moved).await);
    three.whole().await;
    assert_eq!(three.read("t").await, Some(1.into()));
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_replaced_node_is_removed_although_its_replacement_leads_first() {
    let mut three = Three::start().await;
    three.prefer(0).await;
    three.nodes.remove(2).cluster.node().shutdown().await;
    let first = &three.nodes[0];
    let ca = std::fs::read_to_string(first.directory.path().join("ca.pem")).unwrap();
    let invite =
        async || first.cluster.registry().invite_node(ca.clone(), Some("n3".to_owned())).await.ok().map(|made| made.0);
    let token = loop {
        // The invitation is refused until the lost node has been unresponsive for long enough.
        match invite().await {
            Some(token) => break token,
            None => tokio::time::sleep(Duration::from_millis(200)).await,
        }
    };
    let directory = tempfile::tempdir().unwrap();
    let disk = Arc::new(DirectoryDisk::new(directory.path()));
    let (new, _) = first.join_with(&token, Arc::new(SystemClock::new()), disk, directory, "n4", &three.wires).await;
    while new.cluster.role() != NodeRole::Active {
        // The request is refused until the new node is a voter.
        drop(first.cluster.registry().prefer_node("n4").await);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    // A leader writes its new addresses into its own row.
    new.cluster.node().reached_at("http://moved".to_owned(), "moved:8443".to_owned());
    until("n3 is removed", || new.cluster.overview().is_ok_and(|view| view.nodes.iter().all(|node| node.name != "n3")))
        .await;
}
