//! Tests starting a node whose CA files are missing, corrupt, or those of another node.

use std::fs::File;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use twin_client::{ApiPath, Method, Request};

use crate::process::{Twind, start_error, twind};

const CA: [&str; 2] = ["ca.pem", "ca.key"];

fn read(dir: &Path) -> [String; 2] {
    CA.map(|file| std::fs::read_to_string(dir.join(file)).unwrap())
}

fn write(dir: &Path, ca: &[String; 2]) {
    for (file, text) in CA.iter().zip(ca) {
        std::fs::write(dir.join(file), text).unwrap();
    }
}

fn remove_ca(dir: &Path) {
    for file in CA {
        std::fs::remove_file(dir.join(file)).unwrap();
    }
}

#[test]
fn missing_ca_is_not_silently_replaced() {
    let dir = tempfile::tempdir().unwrap();
    Twind::start(dir.path()).kill();
    let before = read(dir.path());
    remove_ca(dir.path());
    for round in 0..3 {
        // Empty files, as left by a crash or a full disk, also count as missing.
        if round == 2 {
            write(dir.path(), &[String::new(), String::new()]);
        }
        let message = start_error(dir.path(), &[]);
        for text in ["ca.pem", "ca.key", "are missing", "backup", "--new-ca", "new credentials"] {
            assert!(message.contains(text), "{text} in {message}");
        }
        assert_eq!(dir.path().join("ca.key").exists(), round == 2, "round {round}: no key may be created");
    }
    // With the original files put back, the node starts and keeps the CA that its gateways trust.
    write(dir.path(), &before);
    Twind::start(dir.path()).kill();
    assert_eq!(read(dir.path()), before);

    remove_ca(dir.path());
    Twind::start_with(dir.path(), &["--new-ca"]).kill();
    let made = read(dir.path());
    assert!(made[0] != before[0] && made[1] != before[1]);
    // `--new-ca` is for one start only. If it could stay in the configuration, it would silently replace a CA that is
    // lost later.
    let message = start_error(dir.path(), &["--new-ca"]);
    assert!(message.contains("ca.pem exists") && message.contains("start without --new-ca"), "{message}");
    Twind::start(dir.path()).kill();
    assert_eq!(read(dir.path()), made);
}

#[test]
fn missing_ca_key_fails_start_but_missing_certificate_is_recreated() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    Twind::start(&data).kill();
    let before = read(&data);
    std::fs::remove_file(data.join("ca.key")).unwrap();
    let message = start_error(&data, &[]);
    for text in ["ca.key is missing", "ca.pem exists", "restore", "--new-ca"] {
        assert!(message.contains(text), "{text} in {message}");
    }
    let message = start_error(&data, &["--new-ca"]);
    // The usual advice to drop `--new-ca` would not help while the key is missing, so the message must advise moving
    // the certificate away.
    assert!(
        message.contains("ca.pem exists") && message.contains("only its key") && message.contains("move ca.pem away"),
        "{message}"
    );
    write(&data, &before);

    // Recreating the certificate from the key does not lock out any gateway.
    std::fs::remove_file(data.join("ca.pem")).unwrap();
    let log = dir.path().join("log");
    Twind::start_logging(&data, File::create(&log).unwrap()).kill();
    let message = std::fs::read_to_string(&log).unwrap();
    assert!(
        message.contains("ca.pem") && message.contains("recreated the missing CA certificate from its key"),
        "{message}"
    );
    assert_eq!(read(&data)[1], before[1]);
}

#[test]
fn restored_backup_without_keys_needs_original_ca_or_new_ca_flag() {
    let folder = tempfile::tempdir().unwrap();
    let (first, second) = (folder.path().join("first"), folder.path().join("second"));
    let node = Twind::start(&first);
    node.expect(201, "PUT", "twins/t", Some(serde_json::json!({})));
    let answer = node.client().send(&Request::new(Method::POST, ApiPath::new("backup?keys=false"))).unwrap();
    let file = folder.path().join("a.twinbackup");
    std::fs::write(&file, answer.body).unwrap();
    node.kill();

    let restored = twind(&["restore", "--from"]).arg(&file).arg("--data-dir").arg(&second).output().unwrap();
    let message = String::from_utf8(restored.stderr).unwrap();
    assert!(restored.status.success(), "{message}");
    for text in ["no keys", "ca.pem", "ca.key", "--new-ca"] {
        assert!(message.contains(text), "{text} in {message}");
    }
    assert!(start_error(&second, &[]).contains("--new-ca"));
    // Another node's CA is refused, because the gateways would not trust it.
    let another = folder.path().join("another");
    Twind::start(&another).kill();
    write(&second, &read(&another));
    let message = start_error(&second, &[]);
    assert!(message.contains("not this directory's CA"), "{message}");
    write(&second, &read(&first));
    let node = Twind::start(&second);
    node.expect(200, "GET", "twins/t", None);
    node.kill();
    assert_eq!(read(&second), read(&first));
    remove_ca(&second);
    let node = Twind::start_with(&second, &["--new-ca"]);
    node.expect(200, "GET", "twins/t", None);
    node.kill();
}

#[test]
fn world_readable_ca_key_warns_and_dangling_key_symlink_is_not_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    Twind::start(&data).kill();
    let key = data.join("ca.key");
    let said_at_start = || {
        let log = dir.path().join("log");
        Twind::start_logging(&data, File::create(&log).unwrap()).kill();
        std::fs::read_to_string(&log).unwrap()
    };
    assert!(!said_at_start().contains("chmod"));
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o644)).unwrap();
    let message = said_at_start();
    assert!(message.contains(&format!("run `chmod 600 {}`", key.display())), "{message}");

    // The key is a symlink to a disk that is not mounted.
    let before = read(&data);
    std::fs::rename(&key, dir.path().join("elsewhere")).unwrap();
    let target = dir.path().join("unmounted").join("ca.key");
    std::os::unix::fs::symlink(&target, &key).unwrap();
    for more in [&[][..], &["--new-ca"]] {
        let message = start_error(&data, more);
        assert!(
            message.contains(&format!("the path is a link to {}, which does not exist", target.display())),
            "{message}"
        );
    }
    std::fs::remove_file(data.join("ca.pem")).unwrap();
    assert!(start_error(&data, &["--new-ca"]).contains("the path is a link to"));
    assert!(std::fs::symlink_metadata(&key).unwrap().is_symlink(), "the symlink must be left unchanged");
    std::fs::create_dir(target.parent().unwrap()).unwrap();
    std::fs::rename(dir.path().join("elsewhere"), &target).unwrap();
    Twind::start(&data).kill();
    assert_eq!(read(&data)[1], before[1]);
}

/// The CA fingerprint that is recorded in `node.json`.
fn fingerprint(dir: &Path) -> String {
    let identity: serde_json::Value = serde_json::from_slice(&std::fs::read(dir.join("node.json")).unwrap()).unwrap();
    identity["ca"].as_str().unwrap().to_owned()
}

#[test]
fn foreign_ca_is_refused_with_both_fingerprints_unless_new_ca_is_set() {
    let folder = tempfile::tempdir().unwrap();
    let (data, other) = (folder.path().join("data"), folder.path().join("other"));
    for dir in [&data, &other] {
        Twind::start(dir).kill();
    }
    let (own, others) = (read(&data), read(&other));
    let refusal = || {
        let message = start_error(&data, &[]);
        for text in ["ca.pem and", "ca.key are not this directory's CA", "backup", "--new-ca", "new credentials"] {
            assert!(message.contains(text), "{text} in {message}");
        }
        assert!(message.contains(&fingerprint(&data)) && message.contains(&fingerprint(&other)), "{message}");
    };
    write(&data, &others);
    refusal();
    // A missing certificate is not recreated from the other node's key.
    std::fs::remove_file(data.join("ca.pem")).unwrap();
    refusal();
    assert!(!data.join("ca.pem").exists());
    write(&data, &own);
    Twind::start(&data).kill();

    // A data directory may lack the CA's fingerprint. The node records it at the next start.
    let identity = data.join("node.json");
    let known = std::fs::read_to_string(&identity).unwrap();
    let unknowing = known.replace(&format!(",\"ca\":\"{}\"", fingerprint(&data)), "");
    assert!(unknowing.len() < known.len());
    std::fs::write(&identity, unknowing).unwrap();
    Twind::start(&data).kill();
    assert_eq!(std::fs::read_to_string(&identity).unwrap(), known);

    // With `--new-ca`, the node adopts the other CA. The flag is refused at the next start.
    write(&data, &others);
    Twind::start_with(&data, &["--new-ca"]).kill();
    assert_eq!((read(&data), fingerprint(&data)), (others, fingerprint(&other)));
    assert!(start_error(&data, &["--new-ca"]).contains("ca.pem exists"));
    Twind::start(&data).kill();
    write(&data, &own);
    assert!(start_error(&data, &[]).contains("are not this directory's CA"));
}

#[test]
fn corrupt_ca_error_names_file_cause_and_remedy() {
    let dir = tempfile::tempdir().unwrap();
    Twind::start(dir.path()).kill();
    let before = read(dir.path());
    let [pem, key] = &before;
    let framed = |what: &str| format!("-----BEGIN {what}-----\nAAAA\n-----END {what}-----\n");
    for (at, content, told) in [
        (1, "no key".to_owned(), "no PEM private key found"),
        (1, key[..key.len() / 2].to_owned(), "the private key is truncated"),
        (1, key.replacen("\nM", "\n\u{7}", 1), "the private key is not valid PEM"),
        (1, framed("PRIVATE KEY"), "the key cannot be used"),
        (0, "no certificate".to_owned(), "no PEM certificate found"),
        (0, pem[..pem.len() / 2].to_owned(), "the certificate is truncated"),
        (0, framed("CERTIFICATE"), "cannot parse the certificate"),
        (0, misnamed(key), "a gateway that uses this CA certificate would not trust this node"),
    ] {
        let mut damaged = before.clone();
        damaged[at] = content;
        write(dir.path(), &damaged);
        let message = start_error(dir.path(), &[]);
        let path = dir.path().join(CA[at]);
        let way_out = if at == 1 { "start once with --new-ca" } else { "move it away and start" };
        for text in [&format!("{} is corrupt ({told}", path.display()), "from a backup", way_out] {
            assert!(message.contains(text), "{text} in {message}");
        }
    }
    // Applies the advised remedy for the last case, the misnamed certificate: removing it lets the node start.
    std::fs::remove_file(dir.path().join("ca.pem")).unwrap();
    Twind::start(dir.path()).kill();
    assert_eq!(&read(dir.path())[1], key);
}

/// A CA certificate for `key`, with one wrong letter in its common name.
fn misnamed(key: &str) -> String {
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
    params.distinguished_name.push(rcgen::DnType::CommonName, "Twinmesh node CB");
    params.self_signed(&rcgen::KeyPair::from_pem(key).unwrap()).unwrap().pem()
}
