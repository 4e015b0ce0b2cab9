//! Tests e-mail delivery through a real Postfix, which discards the messages it accepts.

use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;
use twin_node_harness::Process;
use twin_testkit::ports::free_local;
use twin_visible_skip::skipped;

use super::delivery::{MINUTE, await_error, put_policy, raise, start};
use crate::cells::put;
use crate::polling::until;

const SETTINGS: &str = "
compatibility_level = 3.6
mail_owner = daemon
setgid_group = mail
import_environment = MAIL_CONFIG LD_LIBRARY_PATH
myhostname = mail.chain.example
inet_protocols = ipv4
alias_maps =
mydestination =
smtputf8_enable = no
smtpd_peername_lookup = no
default_transport = discard
smtpd_sasl_auth_enable = yes
smtpd_sender_restrictions = check_sender_access inline:{ { other@chain.example = REJECT } }
smtpd_recipient_restrictions = check_recipient_access
    regexp:{ { /^gone/ 550 5.1.1 User unknown }, { /^grey/ 450 4.2.0 Greylisted } }
smtpd_restriction_classes = scan
scan = sleep 20
smtpd_end_of_data_restrictions = check_recipient_access regexp:{ { /^slow/ scan } }
";

const SERVICES: &str = "
cleanup unix n - n - 0 cleanup
qmgr unix n - n 300 1 qmgr
rewrite unix - - n - - trivial-rewrite
discard unix - - n - - discard
bounce unix - - n - 0 bounce
proxymap unix - - n - - proxymap
postlog unix-dgram n - n - 1 postlogd
";

struct Postfix {
    _master: Process,
    folder: TempDir,
}

impl Postfix {
    /// Starts Postfix from `package`, the unpacked Debian package. Needs root.
    fn start(package: &Path, addr: SocketAddr) -> Self {
        // The tests' own temporary directory may be inaccessible to the user that Postfix switches to.
        let folder = tempfile::tempdir_in("/tmp").unwrap();
        std::fs::set_permissions(&folder, std::fs::Permissions::from_mode(0o755)).unwrap();
        let script = "mkdir pid && install -d -o daemon data incoming active deferred defer bounce hold trace corrupt private public";
        assert!(Command::new("sh").args(["-c", script]).current_dir(&folder).status().unwrap().success());
        let programs = package.join("usr/lib/postfix");
        let own = folder.path().display();
        let places = format!(
            "queue_directory = {own}\ndata_directory = {own}/data\nmeta_directory = {own}\nmaillog_file = {own}/log\n\
             maillog_file_prefixes = {own}\nshlib_directory = {0}\ndaemon_directory = {0}/sbin",
            programs.display()
        );
        std::fs::write(folder.path().join("main.cf"), places + SETTINGS).unwrap();
        std::fs::write(folder.path().join("master.cf"), format!("{addr} inet n - n - - smtpd{SERVICES}")).unwrap();
        let mut master = Command::new(programs.join("sbin/master"));
        master.arg("-d").arg("-c").arg(folder.path()).env("LD_LIBRARY_PATH", &programs);
        let postfix = Self { _master: Process::spawn(&mut master).unwrap(), folder };
        until(|| TcpStream::connect(addr).is_ok(), |is_listening| *is_listening);
        postfix
    }

    /// Counts the log lines that contain all of `texts`.
    fn count(&self, texts: &[&str]) -> usize {
        let log = std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
        log.lines().filter(|line| texts.iter().all(|text| line.contains(text))).count()
    }

    fn sent(&self, to: &str) -> usize {
        self.count(&[&format!("to=<{to}"), "status=sent"])
    }

    #[track_caller]
    fn await_mails(&self, to: &str, count: usize) {
        assert_eq!(until(|| self.sent(to), |sent| *sent >= count), count, "{to}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn postfix_refuses_defers_and_delays_and_each_alarm_reaches_a_person() {
    let Some(package) = std::env::var_os("TWINMESH_POSTFIX") else {
        return skipped("e-mail through Postfix: TWINMESH_POSTFIX names no unpacked package");
    };
    let addr = free_local();
    let postfix = Postfix::start(Path::new(&package), addr);
    let (world, admin, clock) = start(&[addr]).await;
    let put_sink = |login: &str, from: &str| {
        put(&admin, "sinks/mail", &json!({"format": "email", "url": format!("smtp://{login}{addr}"), "from": from}));
    };
    put_sink("alarms:wrong%2F@", "alarms@chain.example");
    put(&admin, "roles/manager", &json!({"scope": "steer", "members": ["{site}@bäckerei.example"]}));
    put_policy(&admin, json!({"role": "manager"}));
    for site in ["kassel", "slow"] {
        raise(&admin, site);
    }
    await_error(&admin, "mail", "refused the login");
    // Wait long enough that a node without backoff would make a second login attempt.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(postfix.count(&["SASL", "authentication failed"]), 1);

    put_sink("", "other@chain.example");
    await_error(&admin, "mail", "refused the sender");
    put_sink("", "alarms@chain.example");
    postfix.await_mails("kassel@xn--bckerei-5wa.example", 1);
    postfix.await_mails("office@", 1);

    clock.0.advance(MINUTE);
    raise(&admin, "gone");
    postfix.await_mails("office@", 2);
    raise(&admin, "grey");
    await_error(&admin, "mail", "2 addresses fail");
    postfix.await_mails("slow@", 1);
    assert_eq!(postfix.sent("office@"), 2, "a 450 is no permanent refusal");
    clock.0.advance(5 * MINUTE);
    postfix.await_mails("office@", 3);
    until(|| postfix.count(&["450 4.2.0"]), |attempts| *attempts >= 2);
    assert_eq!(postfix.sent("slow@"), 1);
    world.node.shutdown().await;
}
