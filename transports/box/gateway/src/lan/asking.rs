//! Requests to other gateways on the LAN: for their status, for relaying, and to check reachability.

use std::collections::HashSet;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use twin_core::ids::GatewayName;
use twin_transports::codec::{Frame, FrameError, FrameReader, FrameWriter};
use twin_transports::frames::uplink::{NeighbourAnswer, NeighbourAsked};
use twin_transports::limits::LAN_FRAME_BYTES_MAX;
use twin_transports::link::set_tcp_options;

use super::neighbourhood::Neighbourhood;
use crate::limits::{NEIGHBOUR_TIMEOUT, REACH_TIMEOUT};
use crate::shared::GatewayShared;

/// A connection to a neighbour.
pub(super) struct NeighbourConnection {
    reader: FrameReader<tokio::net::tcp::OwnedReadHalf>,
    writer: FrameWriter<tokio::net::tcp::OwnedWriteHalf>,
}

impl NeighbourConnection {
    /// Connects to a neighbour.
    pub(super) async fn connect(address: &str) -> Result<Self, FrameError> {
        let stream = within(TcpStream::connect(address)).await?;
        set_tcp_options(&stream)?;
        let (recv, send) = stream.into_split();
        Ok(Self {
            reader: FrameReader::new(recv, LAN_FRAME_BYTES_MAX),
            writer: FrameWriter::new(send, LAN_FRAME_BYTES_MAX),
        })
    }

    /// Queries how the neighbour reaches the node.
    pub(super) async fn ask(&mut self, question: NeighbourAsked) -> Result<NeighbourAnswer, FrameError> {
        let asking = async {
            self.writer.send(question).await?;
            match self.reader.next().await? {
                Some(Frame::NeighbourAnswer(answer)) => Ok::<_, FrameError>(answer),
                _ => Err(std::io::Error::from(std::io::ErrorKind::InvalidData).into()),
            }
        };
        within(asking).await
    }

    /// Returns the stream to the node, after the neighbour has accepted a `carry` request.
    pub(super) fn into_stream(self) -> std::io::Result<TcpStream> {
        // Dropping the reader's buffer loses no data: the neighbour now forwards only the node's bytes, and the node
        // sends nothing before this gateway starts the TLS handshake.
        self.reader.into_inner().reunite(self.writer.into_inner()).map_err(std::io::Error::other)
    }
}

async fn within<T, E>(asked: impl Future<Output = Result<T, E>>) -> Result<T, FrameError>
where
    FrameError: From<E>,
{
    let late = |_| std::io::Error::from(std::io::ErrorKind::TimedOut);
    Ok(timeout(NEIGHBOUR_TIMEOUT, asked).await.map_err(late)??)
}

/// Returns whether the neighbour `gateway` responds at its known address.
pub(super) async fn reaches(lan: &Neighbourhood, gateway: &GatewayName) -> bool {
    let Some(address) = lan.inspect(|state| state.address_of(gateway).map(ToOwned::to_owned)) else { return false };
    let asked = async { NeighbourConnection::connect(&address).await?.ask(lan.question()).await };
    asked.await.is_ok_and(|answer| answer.name == *gateway)
}

/// Counts the gateways that can reach this gateway, by asking each neighbour to connect back.
pub(super) async fn reached_by(shared: &GatewayShared, lan: &Neighbourhood) -> u32 {
    let question = NeighbourAsked { ask_back: true, ..lan.question() };
    let asked: FuturesUnordered<_> = lan
        .others()
        .into_iter()
        .map(|address| {
            let question = question.clone();
            async move { NeighbourConnection::connect(&address).await?.ask(question).await }
        })
        .collect();
    let mut by = HashSet::new();
    let counting = asked.for_each(|answer| {
        by.extend(answer.ok().filter(|answer| answer.reaches_asker.is_none()).map(|answer| answer.name));
        std::future::ready(())
    });
    // Late responses are not counted.
    drop(timeout(REACH_TIMEOUT, counting).await);
    by.extend(lan.asked_lately(shared.clock.monotonic()));
    u32::try_from(by.len()).unwrap_or(u32::MAX)
}
