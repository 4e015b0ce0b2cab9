//! The LAN listener: answers other gateways' requests, and relays their sessions to the node.

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};
use twin_transports::codec::{Frame, FrameReader, FrameWriter};
use twin_transports::frames::uplink::NeighbourAnswer;
use twin_transports::limits::{ACCEPT_PAUSE, LAN_FRAME_BYTES_MAX};
use twin_transports::link::set_tcp_options;

use super::asking::reaches;
use super::interfaces::Subnet;
use super::neighbourhood::Neighbourhood;
use super::proxy_server::{RelayRefusal, carry};
use crate::limits::{LAN_CONNECTIONS_MAX, NEIGHBOUR_SILENCE_MAX};
use crate::shared::GatewayShared;

/// How a neighbour's connection ended.
type ServeResult = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// Serves the neighbours' connections until the gateway stops. If `allowed` is set, connections from outside that
/// subnet are closed without being read.
pub(super) async fn listen(
    listener: std::net::TcpListener,
    allowed: Option<Subnet>,
    shared: Arc<GatewayShared>,
    lan: Arc<Neighbourhood>,
) {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "failed to start the LAN listener; other gateways cannot connect through this gateway");
            return std::future::pending().await;
        }
    };

    let places = Arc::new(Semaphore::new(LAN_CONNECTIONS_MAX));
    // One task serves all connections, so that data which several neighbours send at the same time shares a packet to
    // the node.
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            (stream, peer) = accept(&listener) => {
                if allowed.as_ref().is_some_and(|subnet| !subnet.contains(peer.ip())) {
                    tracing::debug!(%peer, "refusing a connection from outside the LAN");
                    continue;
                }
                let Ok(place) = Arc::clone(&places).try_acquire_owned() else { continue };
                connections.push(run_isolated(peer, serve(stream, place, &shared, &lan)));
            }
            Some(()) = connections.next() => {}
        }
    }
}

/// Runs a neighbour's connection to completion. Catches a panic, so that the other connections continue.
async fn run_isolated(peer: SocketAddr, connection: impl Future<Output = ServeResult>) {
    match AssertUnwindSafe(connection).catch_unwind().await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%peer, %error, "connection from a neighbouring gateway failed"),
        Err(_) => tracing::error!(%peer, "connection from a neighbouring gateway panicked; this is a bug"),
    }
}

async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => {
                tracing::debug!(%error, "failed to accept a connection from a neighbouring gateway");
                sleep_until(Instant::now() + ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve(
    mut stream: TcpStream,
    _place: OwnedSemaphorePermit,
    shared: &GatewayShared,
    lan: &Neighbourhood,
) -> ServeResult {
    set_tcp_options(&stream)?;

    let (place, _counted, beats_along) = {
        let (recv, send) = stream.split();
        let mut reader = FrameReader::new(recv, LAN_FRAME_BYTES_MAX);
        let mut writer = FrameWriter::new(send, LAN_FRAME_BYTES_MAX);
        loop {
            let Some(Frame::NeighbourAsked(asked)) = timeout(NEIGHBOUR_SILENCE_MAX, reader.next()).await?? else {
                return Ok(());
            };

            let mut reaches_asker = None;
            if let Some(from) = &asked.from {
                lan.asked_by(from, shared.clock.monotonic());
                if asked.ask_back {
                    reaches_asker = Some(reaches(lan, from).await);
                }
            }

            let (answer, relay_path) = lan.answer(shared, shared.clock.monotonic(), &asked);
            let answer = NeighbourAnswer { reaches_asker, ..answer };
            let Some(relay_path) = relay_path.filter(|_| asked.carry) else {
                writer.send(answer).await?;
                continue;
            };

            match relay_path.place(lan).await {
                Ok(place) => {
                    let counted = lan.count_relayed_session();
                    writer.send(NeighbourAnswer { away_ms: None, ..answer }).await?;
                    break (place, counted, asked.beats_along);
                }
                Err(RelayRefusal::Full) => {
                    // Close the connection after responding, because the neighbour must find another proxy.
                    writer.send(NeighbourAnswer { is_full: true, ..answer }).await?;
                    return Ok(());
                }
                Err(RelayRefusal::NotPassedOn) => writer.send(NeighbourAnswer { passes_on: false, ..answer }).await?,
            }
        }
    };

    carry(lan, place, &mut stream, beats_along).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_in_one_connection_does_not_end_the_others() {
        let peer = ([10, 0, 0, 1], 1).into();
        let mut connections = FuturesUnordered::new();
        for number in 0..3 {
            connections.push(run_isolated(peer, async move {
                assert_ne!(number, 1, "this panic is part of the test");
                Ok(())
            }));
        }
        let mut ended = 0;
        while connections.next().await.is_some() {
            ended += 1;
        }
        assert_eq!(ended, 3);
    }
}
