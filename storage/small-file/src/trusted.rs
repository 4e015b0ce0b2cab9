//! The certificates that this machine trusts.

use std::io;
use std::path::PathBuf;

use crate::{SmallFileError, read_given_file};

/// Paths at which systems keep their trusted CA certificates, the most common first.
const SYSTEM_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Returns the path and content of the PEM file of trusted certificates, which must not exceed `bytes_max` bytes. Uses
/// the file named by the first of the environment variables `variables` that is set, or else the system's file. The
/// error names the file, or the paths searched.
pub fn trusted_certificates(variables: &[&str], bytes_max: u64) -> io::Result<(PathBuf, Vec<u8>)> {
    let named = variables.iter().find_map(|name| std::env::var_os(name).filter(|value| !value.is_empty()));
    let file =
        named.map(PathBuf::from).or_else(|| SYSTEM_FILES.into_iter().map(PathBuf::from).find(|file| file.exists()));
    let Some(file) = file else {
        let searched = SYSTEM_FILES.join(", ");
        let variable = variables.first().unwrap_or(&"");
        let text =
            format!("no trusted certificates found at {searched}: set {variable} to a PEM file of CA certificates");
        return Err(io::Error::new(io::ErrorKind::NotFound, text));
    };
    let wrong = |error: SmallFileError| io::Error::other(format!("trusted certificates {}: {error}", file.display()));
    let pem = read_given_file(&file, bytes_max).map_err(wrong)?;
    Ok((file, pem))
}
