//! Devices that download files from their gateways over HTTP, and compare every byte with the original.

use std::fs::File;
use std::io::Read as _;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use twin_node_harness::http::{Incoming, Request, tcp};

use super::file::SourceFile;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::wait::until;

/// Time without received data after which a device reconnects.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Size of the blocks in which downloaded data is compared with the original, in bytes.
const READ_BYTES: usize = 64 * 1024;

/// The figure for a count of wrong bytes.
pub(super) fn wrong_bytes_figure(case: &'static str, name: &str, wrong_bytes: u64) -> MeasuredFigure {
    MeasuredFigure::once(case, name, "", wrong_bytes as f64).target(FigureTarget::AtMost(0.0))
}

/// Downloads a file from a gateway that may still be fetching it, resuming after each interruption. Returns the number
/// of wrong bytes.
pub(super) fn download(gateway: SocketAddr, file: &SourceFile, deadline: Instant) -> anyhow::Result<u64> {
    let mut download = Download { gateway, file, deadline, offset: 0, wrong_bytes: 0 };
    let what = format!("{} from the gateway at {gateway}", file.name);
    until(&what, deadline.saturating_duration_since(Instant::now()), || {
        download.resume().with_context(|| format!("{} of {} bytes have arrived", download.offset, file.size_bytes))
    })?;
    Ok(download.wrong_bytes)
}

struct Download<'a> {
    gateway: SocketAddr,
    file: &'a SourceFile,
    deadline: Instant,
    offset: u64,
    wrong_bytes: u64,
}

impl Download<'_> {
    fn resume(&mut self) -> anyhow::Result<()> {
        let mut body = self.request()?;
        let original = File::open(&self.file.path)?;
        let mut received = vec![0_u8; READ_BYTES];
        let mut expected = vec![0_u8; READ_BYTES];
        while self.offset < self.file.size_bytes {
            ensure!(Instant::now() < self.deadline, "the transfer is still running");
            let length = body.read(&mut received)?;
            ensure!(length > 0, "the response ended early");
            let received = &received[..length];
            let expected = &mut expected[..length];
            original.read_exact_at(expected, self.offset)?;
            if *received != *expected {
                self.wrong_bytes += received.iter().zip(expected.iter()).filter(|(a, b)| a != b).count() as u64;
            }
            self.offset += length as u64;
        }
        Ok(())
    }

    /// Requests the rest of the file, and reads the response headers. `only-if-cached` keeps the request from making
    /// the gateway fetch the file, so that only the twins' desired state triggers a fetch.
    fn request(&self) -> anyhow::Result<Incoming<TcpStream>> {
        let response = Request::to_host(self.gateway, format_args!("GET /{}", self.file.reference()))
            .header("Cache-Control", "only-if-cached")
            .header("Range", format_args!("bytes={}-", self.offset))
            .open(tcp(self.gateway, READ_TIMEOUT)?)?;
        ensure!(response.status == 206, "the gateway responded with {response:?}");
        Ok(response)
    }
}
