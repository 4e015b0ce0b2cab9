//! Baseline: frames echoed over QUIC by another process, with the node's TLS and limits but no processing.

use std::io::{BufRead as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use quinn::Endpoint;
use twin_node_harness::Process;
use twin_transports::endpoint::{client_endpoint, quic_client_config, server_endpoint};
use twin_transports::tls::{CA_FILE, NodeCertificates, SERVER_NAME};

use crate::measure::{ArrivalSchedule, CompletionRecorder, LatencyHistogram, ScheduledArrival, open_loop};

/// The hidden subcommand: echoes until its standard input ends. Its certificates go into `dir`.
pub(crate) fn serve(dir: &Path) -> anyhow::Result<()> {
    crate::node::die_with_stdin();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let certificates = NodeCertificates::load_or_create(dir, SERVER_NAME, &[])?;
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let server =
            server_endpoint(any, certificates.quic_server_config()?, quinn::EndpointConfig::default(), Arc::default())?;
        println!("{}", server.local_addr()?);
        std::io::stdout().flush()?;
        echo_all(server).await;
        Ok(())
    })
}

async fn echo_all(server: Endpoint) {
    while let Some(incoming) = server.accept().await {
        tokio::spawn(async move {
            // If a connection breaks, its echo task ends silently. The client reports the error.
            if let Ok(connection) = incoming.await
                && let Ok((mut send, mut recv)) = connection.accept_bi().await
            {
                while let Ok(Some(chunk)) = recv.read_chunk(usize::MAX, true).await {
                    if send.write_chunk(chunk.bytes).await.is_err() {
                        break;
                    }
                }
            }
        });
    }
}

/// Starts an echo process, and times frames of this size on a schedule. Both sides must then wake up first, as at low
/// load. In a closed loop neither side sleeps, and round trips are much shorter.
pub(crate) async fn round_trips(
    dir: &Path,
    frame_bytes: usize,
    arrivals: ArrivalSchedule,
) -> anyhow::Result<LatencyHistogram> {
    let mut command = Command::new(std::env::current_exe()?);
    let mut server =
        Process::spawn(command.arg("echo-baseline").arg(dir).stdin(Stdio::piped()).stdout(Stdio::piped()))?;
    let mut addr = String::new();
    server.output().read_line(&mut addr)?;
    let addr = addr.trim().parse()?;

    let config = quic_client_config(&std::fs::read_to_string(dir.join(CA_FILE))?)?;
    let connection = client_endpoint(addr)?.connect_with(config, addr, SERVER_NAME)?.await?;
    let stream = Arc::new(tokio::sync::Mutex::new(connection.open_bi().await?));

    let fire = |_, group: Vec<ScheduledArrival>, done: CompletionRecorder| {
        let stream = Arc::clone(&stream);
        async move {
            let (send, recv) = &mut *stream.lock().await;
            let mut frame = vec![0x5a; frame_bytes];
            for due in group {
                send.write_all(&frame).await?;
                recv.read_exact(&mut frame).await?;
                done.tell(&[due]);
            }
            Ok(())
        }
    };
    Ok(open_loop(arrivals, || {}, fire).await?.latencies)
}
