//! Runs nginx as the origin server at the far end of a store's link, and as a caching proxy in the store.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::curl::Curls;
use super::file::SourceFile;
use crate::bench::BenchmarkContext;
use crate::links::ShapedLine;
use crate::peers::process::{PeerProcess, find};

/// One nginx process that runs both the origin server and the proxy. Killed when dropped.
pub(super) struct Nginx {
    /// The address at which the origin server is reached from the store, over the shaped link.
    pub(super) origin: SocketAddr,
    /// The address of the caching proxy.
    pub(super) proxy: SocketAddr,
    curl: PathBuf,
    _process: PeerProcess,
}

impl Nginx {
    /// Serves the directory `files` over `line`. Returns `None` if comparisons with peer systems are disabled. Also
    /// returns `None`, and adds a note to the results, if nginx or curl is missing.
    pub(super) fn start(
        bench: &mut BenchmarkContext,
        case: &str,
        files: &Path,
        line: &ShapedLine,
    ) -> anyhow::Result<Option<Self>> {
        if !bench.peers {
            return Ok(None);
        }
        let (Some(nginx), Some(curl)) = (find("nginx"), find("curl")) else {
            bench.notes.push(format!("{case}: nginx or curl is not installed, so the peer is left out"));
            return Ok(None);
        };

        let dir = bench.directory("nginx")?;
        let addresses = [twin_ports::reserve()?, twin_ports::reserve()?];
        let server = addresses[0];
        let proxy = addresses[1];
        let origin = line.relay_tcp(server)?;
        let file = dir.join("nginx.conf");
        std::fs::write(&file, configuration(files, server, origin, proxy))?;

        let mut command = Command::new(nginx);
        command.arg("-p").arg(&dir).arg("-c").arg(&file);
        let process = bench.runtime.block_on(PeerProcess::start(&command, &dir, proxy))?;
        Ok(Some(Self { origin, proxy, curl, _process: process }))
    }

    /// Starts one curl process per list, which downloads that list's files from `server`.
    pub(super) fn curls(
        &self,
        server: SocketAddr,
        lists: &[Vec<&SourceFile>],
        timeout: Duration,
    ) -> anyhow::Result<Curls> {
        Curls::start(&self.curl, server, lists, timeout)
    }
}

/// Builds nginx's configuration. The proxy uses slices and long cache locks. With the default lock timeout of 5 s, each
/// client would fetch its own copy from the origin.
fn configuration(files: &Path, server: SocketAddr, origin: SocketAddr, proxy: SocketAddr) -> String {
    let files = files.display();
    format!(
        r#"daemon off;
master_process off;
pid nginx.pid;
error_log stderr;
events {{ worker_connections 1024; }}
http {{
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    scgi_temp_path scgi;
    uwsgi_temp_path uwsgi;
    keepalive_timeout 1d;
    send_timeout 1d;
    proxy_cache_path cache keys_zone=files:1m;
    upstream origin {{ server {origin}; keepalive 4; }}
    server {{ listen {server}; root "{files}"; }}
    server {{
        listen {proxy};
        location / {{
            slice 1m;
            proxy_cache files;
            proxy_cache_key $uri$slice_range;
            proxy_cache_valid 200 206 1d;
            proxy_cache_lock on;
            proxy_cache_lock_age 10m;
            proxy_cache_lock_timeout 10m;
            proxy_http_version 1.1;
            proxy_set_header Connection "";
            proxy_set_header Range $slice_range;
            proxy_pass http://origin;
        }}
    }}
}}
"#
    )
}
