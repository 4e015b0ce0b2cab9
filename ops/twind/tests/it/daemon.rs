//! Tests a node under a mock supervisor that speaks systemd's notification protocol.

use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::json;
use twin_node_harness::http::Request;
use twin_testkit::blocking::wait_for;

use crate::process::Twind;
use crate::stall::{Part, Stall};

/// The timeout for an expected message.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The watchdog timeout. The node pings three times per timeout.
const WATCHDOG: Duration = Duration::from_secs(3);
const WATCHDOG_US: &str = "3000000";

/// The supervisor's end of the socket.
struct Supervisor {
    _folder: tempfile::TempDir,
    path: PathBuf,
    socket: UnixDatagram,
}

impl Supervisor {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        Self { _folder: folder, path, socket }
    }

    /// Receives the next message, or `None` if none arrives in time.
    fn receive(&self, within: Duration) -> Option<String> {
        receive(&self.socket, within)
    }

    /// Waits for a message that contains `line`, skipping others.
    fn wait_for_line(&self, line: &str) {
        let begun = Instant::now();
        while begun.elapsed() < TIMEOUT {
            if self.receive(TIMEOUT).is_some_and(|message| message.lines().any(|said| said == line)) {
                return;
            }
        }
        panic!("{line} was not received");
    }

    /// Whether the watchdog would fire: waits up to `TIMEOUT` for a gap of `WATCHDOG` between messages.
    fn watchdog_fires(&self) -> bool {
        let begun = Instant::now();
        while begun.elapsed() < TIMEOUT {
            if self.receive(WATCHDOG).is_none() {
                return true;
            }
        }
        false
    }
}

fn receive(socket: &UnixDatagram, within: Duration) -> Option<String> {
    socket.set_read_timeout(Some(within)).unwrap();
    let mut bytes = [0; 4096];
    match socket.recv(&mut bytes) {
        Ok(read) => Some(String::from_utf8(bytes[..read].to_vec()).unwrap()),
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => None,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn node_notifies_ready_then_watchdog_pings_then_stopping() {
    let dir = tempfile::tempdir().unwrap();
    let supervisor = Supervisor::new();
    let variables = [("NOTIFY_SOCKET", supervisor.path.as_os_str()), ("WATCHDOG_USEC", OsStr::new(WATCHDOG_US))];
    let node = Twind::start_with_env(dir.path(), &variables);
    let first = supervisor.receive(TIMEOUT).unwrap();
    assert!(first.starts_with("READY=1\nSTATUS=REST at http://127.0.0.1:"), "{first}");
    node.expect(201, "PUT", "twins/t", Some(json!({})));
    for _ in 0..3 {
        assert_eq!(supervisor.receive(TIMEOUT).as_deref(), Some("WATCHDOG=1"));
    }
    node.signal("-TERM");
    supervisor.wait_for_line("STOPPING=1");
    assert!(node.wait().0.success());
    assert_eq!(supervisor.receive(Duration::from_millis(1)), None, "no further message is expected");
}

#[test]
fn notify_socket_may_be_abstract_and_a_watchdog_for_another_process_is_not_pinged() {
    let dir = tempfile::tempdir().unwrap();
    let name = format!("twind-test-{}", std::process::id());
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    let at = format!("@{name}");
    let variables = [
        ("NOTIFY_SOCKET", OsStr::new(&at)),
        ("WATCHDOG_USEC", OsStr::new("100000")),
        ("WATCHDOG_PID", OsStr::new("1")),
    ];
    let node = Twind::start_with_env(dir.path(), &variables);
    assert!(receive(&socket, TIMEOUT).unwrap().starts_with("READY=1\n"));
    assert_eq!(receive(&socket, Duration::from_millis(300)), None);
    node.kill();
}

#[test]
fn node_runs_with_missing_notify_socket() {
    let dir = tempfile::tempdir().unwrap();
    let nowhere = dir.path().join("nowhere");
    let variables = [("NOTIFY_SOCKET", nowhere.as_os_str()), ("WATCHDOG_USEC", OsStr::new("30000"))];
    let node = Twind::start_with_env(&dir.path().join("data"), &variables);
    node.expect(201, "PUT", "twins/t", Some(json!({})));
    node.signal("-TERM");
    assert!(node.wait().0.success());
}

/// Checks that a stalled node stops pinging the watchdog, and has its data after the supervisor restarts it.
fn check_stall_and_restart(part: Part) {
    let dir = tempfile::tempdir().unwrap();
    let (supervisor, stall) = (Supervisor::new(), Stall::new());
    let start =
        || stall.environment(&supervisor.path, WATCHDOG_US, |variables| Twind::start_with_env(dir.path(), variables));
    let node = start();
    node.expect(201, "PUT", "twins/kept", Some(json!({})));
    for _ in 0..3 {
        supervisor.wait_for_line("WATCHDOG=1");
    }

    stall.begin(part);
    // Gives the node something to commit. The response is never read.
    let request = Request::api("PUT", "twins/stuck", &node.token).json(&json!({})).keep_alive();
    let _unanswered = request.write(node.door.connect(TIMEOUT).unwrap()).unwrap();
    assert!(supervisor.watchdog_fires(), "the watchdog is pinged although {part:?} is stalled");
    // Readiness can be checked only for a stalled commit: with a stalled reactor, even `/readyz` gets no response.
    if matches!(part, Part::Commit) {
        wait_for("the node is not ready", || node.get("/readyz"), |answer| answer.status == 503);
    }

    // systemd sends SIGABRT on a watchdog timeout.
    node.signal("-ABRT");
    assert!(!node.wait().0.success());
    stall.end(part);
    let node = start();
    supervisor.wait_for_line("READY=1");
    supervisor.wait_for_line("WATCHDOG=1");
    node.expect(200, "GET", "twins/kept", None);
    node.kill();
}

#[test]
fn stalled_commit_trips_watchdog_and_restart_recovers() {
    check_stall_and_restart(Part::Commit);
}

#[test]
fn stalled_reactor_trips_watchdog_and_restart_recovers() {
    check_stall_and_restart(Part::Reactor);
}

#[test]
fn watchdog_pings_resume_after_slow_commit() {
    let dir = tempfile::tempdir().unwrap();
    let (supervisor, stall) = (Supervisor::new(), Stall::new());
    let node =
        stall.environment(&supervisor.path, WATCHDOG_US, |variables| Twind::start_with_env(dir.path(), variables));
    supervisor.wait_for_line("WATCHDOG=1");
    stall.begin(Part::Commit);
    std::thread::scope(|scope| {
        let put = scope.spawn(|| node.request("PUT", "twins/t", Some(json!({}))).0);
        assert!(supervisor.watchdog_fires());
        stall.end(Part::Commit);
        assert_eq!(put.join().unwrap(), 201);
    });
    supervisor.wait_for_line("WATCHDOG=1");
    node.kill();
}
