//! Tests `twind health` against a plain HTTP node, a TLS node, and no node.

use twin_testkit::blocking::until;
use twin_testkit::ports::free_local;

use crate::process::{Twind, twind};

fn health(args: &[&str]) -> (bool, String) {
    let output = twind(&[&["health"], args].concat()).output().unwrap();
    assert!(output.stdout.is_empty());
    (output.status.success(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn health_succeeds_only_while_local_node_runs() {
    let dir = tempfile::tempdir().unwrap();
    let addr = free_local().to_string();
    let node = Twind::start_with(dir.path(), &["--http", &addr]);
    assert_eq!(health(&["--http", &addr]), (true, String::new()));
    node.kill();
    let (healthy, message) = health(&["--http", &addr]);
    assert!(!healthy && message.contains("no response from the node"), "{message}");
}

#[test]
fn health_over_tls_trusts_only_the_ca_in_the_data_directory() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let node = Twind::start_with(dir.path(), &["--http", "0.0.0.0:0"]);
    let port = node.ready["http"].as_str().unwrap().rsplit_once(':').unwrap().1.to_owned();
    let at = format!("0.0.0.0:{port}");
    let folder = |dir: &tempfile::TempDir| dir.path().to_str().unwrap().to_owned();
    assert_eq!(health(&["--http", &at, "--data-dir", &folder(&dir)]), (true, String::new()));
    Twind::start(other.path()).kill();
    let (healthy, message) = health(&["--http", &at, "--data-dir", &folder(&other)]);
    assert!(!healthy && message.contains("ertificate"), "{message}");
    let (healthy, message) = health(&["--http", &at, "--data-dir", "/nowhere"]);
    assert!(!healthy && message.contains("/nowhere/ca.pem"), "{message}");
    node.kill();
}

#[test]
fn custom_certificate_passes_health_and_is_kept_if_replacement_is_invalid() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let issue = |years: &[(i32, i32)]| {
        let key = rcgen::KeyPair::generate().unwrap();
        let chain = years.iter().map(|(from, to)| {
            let mut params = rcgen::CertificateParams::new(["twins.example".to_owned()]).unwrap();
            params.not_before = rcgen::date_time_ymd(*from, 1, 1);
            params.not_after = rcgen::date_time_ymd(*to, 1, 1);
            params.self_signed(&key).unwrap().pem()
        });
        std::fs::write(path("tls.crt"), chain.collect::<String>()).unwrap();
        std::fs::write(path("tls.key"), key.serialize_pem()).unwrap();
    };
    issue(&[(2020, 3000)]);
    let mut command = twind(&["serve", "--quic", "127.0.0.1:0", "--http", "0.0.0.0:0", "--data-dir", &path("data")]);
    command.env("TWIND_TLS_CERT", path("tls.crt")).env("TWIND_TLS_KEY", path("tls.key"));
    command.stderr(std::fs::File::create(path("log")).unwrap());
    let node = Twind::run(command, &dir.path().join("data"));
    let at = format!("0.0.0.0:{}", node.ready["http"].as_str().unwrap().rsplit_once(':').unwrap().1);
    assert_eq!(health(&["--http", &at, "--data-dir", &path("data")]), (true, String::new()));
    for (years, refusal) in [
        ([(2020, 2021), (2020, 3000)], "has expired"),
        ([(2999, 3000), (2020, 3000)], "is not valid yet"),
        ([(2020, 3000), (2020, 2021)], "has an intermediate certificate that has expired"),
    ] {
        issue(&years);
        node.signal("-HUP");
        let refusal = format!("tls.crt {refusal}; keeping the current certificate");
        until(&refusal, || std::fs::read_to_string(path("log")).unwrap().contains(&refusal));
    }
    node.kill();
}
