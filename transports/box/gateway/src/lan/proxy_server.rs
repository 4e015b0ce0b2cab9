//! Relays the sessions of other gateways on the LAN to the node.

use std::mem::DropGuard;
use std::pin::pin;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy};
use tokio::net::TcpStream;
use tokio::time::timeout;
use twin_transports::codec::FrameError;
use twin_transports::frames::session::StreamClass;
use twin_transports::frames::uplink::NeighbourAsked;
use twin_transports::link::ProxyUplinkPermit;

use super::answering::RelayPath;
use super::asking::NeighbourConnection;
use super::neighbourhood::Neighbourhood;
use super::state::ProxyGateway;
use crate::limits::{FAREWELL_TIMEOUT, PASSED_ON_WITHIN};

/// The capacity reserved for relaying one neighbour.
pub(super) enum RelaySlot {
    /// A slot on this gateway's own link.
    Own(ProxyUplinkPermit),
    /// A connection to this gateway's own relay, which has agreed to relay the neighbour too.
    Next(TcpStream),
}

/// The reason why a neighbour gets no relay slot.
pub(super) enum RelayRefusal {
    /// This gateway already relays the maximum number of neighbours.
    Full,
    /// This gateway's own relay did not agree to relay the neighbour too.
    NotPassedOn,
}

impl RelayPath {
    /// Reserves a relay slot for a neighbour.
    pub(super) async fn place(self, lan: &Neighbourhood) -> Result<RelaySlot, RelayRefusal> {
        match self {
            Self::Own(carrier) => carrier.board().map(RelaySlot::Own).ok_or(RelayRefusal::Full),
            Self::Next(through) => {
                let passed_on = timeout(PASSED_ON_WITHIN, pass_on(lan, &through)).await;
                passed_on.ok().and_then(Result::ok).flatten().map(RelaySlot::Next).ok_or(RelayRefusal::NotPassedOn)
            }
        }
    }
}

/// Asks `through`, this gateway's relay, to relay a neighbour too. Returns `None` if `through` declines.
async fn pass_on(lan: &Neighbourhood, through: &ProxyGateway) -> Result<Option<TcpStream>, FrameError> {
    let mut next = NeighbourConnection::connect(&through.address.to_string()).await?;
    let question = NeighbourAsked { carry: true, is_passed_on: true, ..lan.question() };
    let answer = next.ask(question).await?;
    if answer.away_ms.is_some() || answer.is_full {
        return Ok(None);
    }
    Ok(Some(next.into_stream()?))
}

/// Copies bytes between a neighbour and the node until either side closes.
pub(super) async fn carry(
    lan: &Neighbourhood,
    place: RelaySlot,
    neighbour: &mut TcpStream,
    beats_along: bool,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let (mut from_neighbour, mut to_neighbour) = neighbour.split();

    match place {
        RelaySlot::Own(place) => {
            let (mut writer, reader) = place.link().open(StreamClass::Relayed).await?;
            writer.flush().await?;
            let mut from_node = reader.into_inner();
            let mut to_node = writer.into_inner();
            let up = lan.carry_up(&mut from_neighbour, &mut to_node, beats_along);
            run_both_directions(up, copy_and_shut_down(&mut from_node, &mut to_neighbour)).await?;
        }
        RelaySlot::Next(mut next) => {
            let (mut from_next, mut to_next) = next.split();
            run_both_directions(
                copy_and_shut_down(&mut from_neighbour, &mut to_next),
                copy_and_shut_down(&mut from_next, &mut to_neighbour),
            )
            .await?;
        }
    }

    Ok(())
}

async fn copy_and_shut_down(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
) -> std::io::Result<()> {
    copy(from, to).await?;
    to.shutdown().await
}

/// Copies data in both directions concurrently. Once one direction has finished, the other gets `FAREWELL_TIMEOUT` to
/// finish too.
async fn run_both_directions(
    up: impl Future<Output = std::io::Result<()>>,
    down: impl Future<Output = std::io::Result<()>>,
) -> std::io::Result<()> {
    let mut up = pin!(up);
    let mut down = pin!(down);
    // A timeout of the second direction is not an error.
    tokio::select! {
        done = &mut up => drop((done?, timeout(FAREWELL_TIMEOUT, down).await)),
        done = &mut down => drop((done?, timeout(FAREWELL_TIMEOUT, up).await)),
    }
    Ok(())
}

impl Neighbourhood {
    /// Counts one more session relayed by this gateway, until the guard is dropped.
    pub(super) fn count_relayed_session(&self) -> impl Sized {
        self.passengers.send_modify(|passengers| *passengers += 1);
        DropGuard::new((), |()| self.passengers.send_modify(|passengers| *passengers -= 1))
    }
}
