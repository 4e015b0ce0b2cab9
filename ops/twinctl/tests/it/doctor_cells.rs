//! The findings of `twinctl doctor` about additional cells, zones and flags.

use crate::doctor::{METRICS, says, well};
use crate::server::{Server, answer, json};
use crate::twinctl::Operator;

#[test]
fn cell_without_majority_gets_recovery_advice() {
    let cells = r#"{"cells":[{"name":"first","leader":"n1","nodes":["n1","n2","n3","n4","n5"],"away":["n4","n5"],"sites":1},
        {"name":"berlin","leader":null,"nodes":["n4","n3","n5"],"away":["n4","n5"],"sites":2,"survivor":"n3"},
        {"name":"paris","leader":null,"nodes":["n4","n2","n3"],"away":["n4"],"sites":2}]}"#;
    let server = Server::start([
        json("200 OK", "{}"),
        json("200 OK", r#"{"info":{"version":"99.0.0"}}"#),
        answer("200 OK", "", METRICS),
        json("200 OK", "{}"),
        json("200 OK", r#"{"nodes":[]}"#),
        json("200 OK", r#"{"sites":[]}"#),
        json("200 OK", r#"{"entries":[]}"#),
        json("200 OK", cells),
    ]);
    let ran = Operator::new().run(&server.url(), &["doctor"]);
    says(&ran, "WRONG", "cells", &["no response from n4, n5", "`twinctl cell recover berlin --from n3`"]);
    says(&ran, "warn", "cells", &["cell paris has no leader"]);
    assert!(!ran.stdout.contains("twind recover") && !ran.stdout.contains("recover paris"), "{}", ran.stdout);
}

#[test]
fn a_cell_without_a_leader_for_half_a_minute_fails_with_its_remedy() {
    let cell = |name: &str, sites: u32, seconds: u32, others: &str| {
        format!(
            r#"{{"name":"{name}","nodes":["n1","n2","n3"],"sites":{sites},"leaderlessSeconds":{seconds},
                "replicas":{{"n1":"{others}","n2":"voter","n3":"{others}"}},"majorityLost":{},"survivor":"n2"}}"#,
            others != "voter"
        )
    };
    let cells = [
        r#"{"name":"first","leader":"n1","nodes":["n1","n2","n3"],"sites":1,"criticalZone":"eu/a"}"#.to_owned(),
        cell("auto-1", 2, 30, "no-copy"),
        cell("empty", 0, 30, "no-copy"),
        cell("cut", 1, 45, "voter"),
        cell("auto-2", 0, 29, "no-copy"),
        cell("behind", 4, 30, "learner"),
    ];
    let lists = [r#"{"nodes":[]}"#, r#"{"sites":[]}"#, r#"{"entries":[]}"#].map(str::to_owned);
    let ours = [
        format!(r#"{{"cells":[{}]}}"#, cells.join(",")),
        r#"{"enabled":true,"movesReplicas":true,"cellsNeeded":4,"lacking":{"n2":["--mqtt"]}}"#.to_owned(),
    ];
    let mut answers = well();
    answers[2] = answer("200 OK", "", METRICS);
    answers.extend(lists.iter().chain(&ours).map(|body| json("200 OK", body)));

    let ran = Operator::new().run(&Server::start(answers).url(), &["doctor"]);
    for (level, check, text) in [
        ("WRONG", "cells", "n1 has no replica; n3 has no replica -> run `twinctl cell recover auto-1 --from n2`"),
        ("WRONG", "cells", "n3 has no vote -> run `twinctl cell recover behind --from n2`"),
        ("WRONG", "cells", "`twinctl cell delete empty`"),
        ("WRONG", "cells", "cell cut has had no leader for 45 s"),
        ("warn", "cells", "cell auto-2 has no leader"),
        ("warn", "cells", "for each of auto-2, run"),
        ("warn", "cells", "the loss of zone eu/a would stop these cells: first"),
        ("warn", "nodes", "node n2 runs without --mqtt"),
        ("warn", "sites", "7 site(s) are not served"),
    ] {
        let is_it = |line: &str| line.starts_with(level) && line.contains(check) && line.contains(text);
        assert!(ran.stdout.lines().any(is_it), "{text}: {ran:?}");
    }
}
