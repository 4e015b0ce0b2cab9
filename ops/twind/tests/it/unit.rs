//! Checks `ops/deploy/twind.service`: its options, its watchdog and restart settings, and joining a cluster.

use std::os::unix::net::UnixDatagram;
use std::process::Stdio;
use std::time::Duration;

use serde_json::json;
use twin_runner::{Code, Runner, RunnerCommand};
use twin_testkit::blocking::wait_for;

use crate::compose::NODE_STOPS_WITHIN_S;
use crate::process::{Twind, twind};

const UNIT: &str = include_str!("../../../deploy/twind.service");

/// Parses a unit file into (section, key, value) triples, in order. Panics on invalid syntax.
fn read(text: &str) -> Vec<(&str, &str, &str)> {
    let (mut found, mut section) = (Vec::new(), None);
    for (number, line) in text.lines().enumerate() {
        let at = format!("line {}: {line}", number + 1);
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            assert!(["Unit", "Service", "Install"].contains(&name), "{at}");
            section = Some(name);
            continue;
        }
        let (key, value) = line.split_once('=').unwrap_or_else(|| panic!("{at}"));
        assert!(key.starts_with(char::is_uppercase) && key.chars().all(char::is_alphanumeric), "{at}");
        assert!(!value.ends_with('\\'), "{at}: continuation lines are not supported");
        found.push((section.unwrap_or_else(|| panic!("{at}: a key outside any section")), key, value));
    }
    found
}

/// All values of a key in the `[Service]` section.
fn services(wanted: &str) -> Vec<&'static str> {
    let unit = read(UNIT);
    unit.iter().filter(|(section, key, _)| (*section, *key) == ("Service", wanted)).map(|found| found.2).collect()
}

/// The only value of a key in the `[Service]` section.
fn service(wanted: &str) -> &'static str {
    let [value] = services(wanted)[..] else { panic!("{wanted} is {:?}", services(wanted)) };
    value
}

/// The variables of the unit's `Environment` lines.
fn variables() -> Vec<(&'static str, &'static str)> {
    services("Environment")
        .iter()
        .flat_map(|pairs| pairs.split(' '))
        .map(|pair| pair.split_once('=').unwrap())
        .collect()
}

#[test]
fn unit_parser_rejects_invalid_syntax() {
    for wrong in
        ["Type=notify\n", "[Service]\nType\n", "[Servce]\n", "[Service]\nexec start=x\n", "[Service]\nA=b \\\n"]
    {
        assert!(std::panic::catch_unwind(|| read(wrong)).is_err(), "{wrong}");
    }
    assert_eq!(read("# a\n[Unit]\nA=b=c\n\n[Service]\nB=\n"), [("Unit", "A", "b=c"), ("Service", "B", "")]);
}

#[test]
fn unit_restarts_on_watchdog_timeout_and_healthy_node_pings() {
    assert_eq!(service("Type"), "notify");
    // Each of these policies restarts the service after a watchdog timeout.
    assert!(["always", "on-failure", "on-abnormal", "on-watchdog"].contains(&service("Restart")));
    let watchdog = Duration::from_secs(service("WatchdogSec").parse().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    let watchdog_us = watchdog.as_micros().to_string();
    let variables = [("NOTIFY_SOCKET", path.as_os_str()), ("WATCHDOG_USEC", watchdog_us.as_ref())];
    let node = Twind::start_with_env(&dir.path().join("data"), &variables);
    // One ping is enough here. `daemon.rs` tests repeated pings, with a shorter timeout.
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut message = [0; 4096];
    while !message.starts_with(b"WATCHDOG=1") {
        message.fill(0);
        socket.recv(&mut message).expect("a ping");
    }
    node.kill();
}

#[test]
fn unit_starts_twind_with_valid_options() {
    let words: Vec<&str> = service("ExecStart").split(' ').collect();
    assert_eq!(words[..2], ["/usr/bin/twind", "serve"]);
    // Also checks the options that the unit's comments suggest.
    let said = UNIT.split(|c: char| !(c.is_ascii_alphanumeric() || c == '-')).filter(|word| word.starts_with("--"));
    let own = said.filter(|word| *word != "--now" && *word != "--name");
    let help = String::from_utf8(twind(&["serve", "--help"]).output().unwrap().stdout).unwrap();
    for option in own {
        assert!(help.lines().any(|line| line.trim_start().split(' ').next() == Some(option)), "{option}:\n{help}");
    }
    let said = UNIT.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_')).filter(|word| word.starts_with("TWIND_"));
    for name in variables().iter().map(|(name, _)| *name).chain(said) {
        assert!(help.contains(&format!("[env: {name}=")), "{name} is not a variable of twind serve:\n{help}");
    }
    // Checks the option values too: with an unknown option appended, the error must name that option and must not
    // report an invalid value.
    let refused = twind(&[&words[1..], &["--no-such-option"]].concat()).output().unwrap();
    let said = String::from_utf8(refused.stderr).unwrap();
    assert!(said.contains("--no-such-option") && !said.contains("invalid value"), "{said}");
}

#[test]
fn unit_joins_cluster_with_token_from_systemd_credential() {
    let dir = tempfile::tempdir().unwrap();
    let first = Twind::start_with(&dir.path().join("n1"), &["--node-name", "n1", "--peer", "127.0.0.1:0"]);
    let nodes = || first.request("GET", "nodes", None).1;
    let peer = wait_for("the node's peer address is known", nodes, |nodes| nodes["nodes"][0]["peer"].is_string());
    let made = first.expect(201, "POST", "nodes:invite", Some(json!({})));
    let root = dir.path().to_str().unwrap();
    let here = |text: &str| text.replace("%S", root).replace("%t", root).replace("%n", "twind.service");
    let words: Vec<String> = service("ExecStart").split(' ').skip(1).map(here).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let mut unit = twind(&words);
    unit.envs(variables().into_iter().map(|(name, value)| (name, here(value))));
    // The variables that an operator would set in `/etc/twinmesh/twind.env`.
    let any = ["TWIND_HTTP", "TWIND_QUIC", "TWIND_PEER"].map(|name| (name, "127.0.0.1:0"));
    unit.envs(any).env("TWIND_NODE_NAME", "n2").env("TWIND_JOIN", peer["nodes"][0]["peer"].as_str().unwrap());

    // Passes the credential as systemd does: first the placeholder, as if `/etc/credstore/join.token` were missing,
    // then the real token.
    let (name, placeholder) = service("SetCredential").split_once(':').unwrap();
    assert_eq!(service("LoadCredential"), format!("{name}:/etc/credstore/{name}"));
    let credentials = dir.path().join("credentials/twind.service");
    std::fs::create_dir_all(&credentials).unwrap();
    std::fs::write(credentials.join(name), placeholder).unwrap();
    let said = String::from_utf8(unit.stderr(Stdio::piped()).output().unwrap().stderr).unwrap();
    assert!(said.contains("/etc/credstore/join.token is missing"), "{said}");
    std::fs::write(credentials.join(name), made["token"].as_str().unwrap()).unwrap();
    unit.stderr(Stdio::null());
    let second = Twind::run(unit, &dir.path().join("twinmesh"));
    wait_for("n2 is a member", nodes, |nodes| nodes["nodes"][1]["name"] == "n2");
    second.kill();
}

/// Ubuntu 22.04 ships systemd 249, which ignores lines with unknown directives or specifiers. Check any new directive
/// or specifier against that version's manual.
#[test]
fn both_units_use_only_what_systemd_249_has() {
    const DIRECTIVES: &str = "After AmbientCapabilities CapabilityBoundingSet Description DevicePolicy DynamicUser Environment \
        EnvironmentFile ExecReload ExecStart KeyringMode KillMode LimitCORE LimitNOFILE LoadCredential \
        LockPersonality MemoryDenyWriteExecute NoNewPrivileges NotifyAccess OOMPolicy PrivateDevices \
        PrivateMounts PrivateTmp PrivateUsers ProcSubset ProtectClock ProtectControlGroups ProtectHome \
        ProtectHostname ProtectKernelLogs ProtectKernelModules ProtectKernelTunables ProtectProc \
        ProtectSystem RemoveIPC Restart RestartSec RestrictAddressFamilies RestrictNamespaces \
        RestrictRealtime RestrictSUIDSGID RuntimeDirectory SetCredential StartLimitIntervalSec \
        StateDirectory StateDirectoryMode SupplementaryGroups SystemCallArchitectures SystemCallErrorNumber \
        SystemCallFilter TimeoutStartSec TimeoutStopSec Type UMask User WantedBy Wants WatchdogSec";
    for (_, key, value) in [UNIT, include_str!("../../../deploy/agent/twin-agent.service")].into_iter().flat_map(read) {
        assert!(DIRECTIVES.split(' ').any(|known| known == key), "{key}");
        assert!(value.split('%').skip(1).all(|rest| rest.starts_with(['S', 'n', 't'])), "{key}={value}");
        assert!(key != "LoadCredential" || value.contains(":/"), "{key}={value} needs an absolute path");
    }
}

#[test]
fn unit_stop_timeout_leaves_time_for_handover() {
    let seconds: u64 = service("TimeoutStopSec").parse().unwrap();
    assert!(seconds > NODE_STOPS_WITHIN_S, "{seconds}");
    // The unit keeps systemd's defaults: SIGTERM first, and SIGKILL after the timeout.
    for key in ["KillSignal", "SendSIGKILL", "ExecStop"] {
        assert_eq!(services(key), [""; 0], "{key}");
    }
}

#[tokio::test]
async fn twind_runs_behaviours_in_a_child_whose_exit_does_not_stop_the_unit() {
    assert_eq!([service("KillMode"), service("OOMPolicy")], ["mixed", "continue"]);
    let code = Code::new("double.js", "const turn = number => 2 * number".into()).unwrap();
    let mut runner = Runner::new(RunnerCommand::new(env!("CARGO_BIN_EXE_twind")));
    assert_eq!(runner.run(&code, b"21").await.output.unwrap(), b"42");
}
