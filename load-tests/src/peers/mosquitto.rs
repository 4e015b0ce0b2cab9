//! Mosquitto: retained publishes with QoS 1, acknowledged by PUBACK. Runs either without TLS, like most other peers, or
//! with TLS, like a node's MQTT listener.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::bail;
use rcgen::generate_simple_self_signed;

use crate::peers::ClientWriteSequence;
use crate::peers::pipelined::{PipelinedClient, PipelinedProtocol};
use crate::peers::process::PeerProcess;

pub(crate) async fn start(program: &Path, dir: &Path) -> anyhow::Result<(PeerProcess, SocketAddr)> {
    start_as(program, dir, "").await
}

/// Starts mosquitto with TLS, and also returns its certificate.
pub(super) async fn start_with_tls(program: &Path, dir: &Path) -> anyhow::Result<(PeerProcess, SocketAddr, String)> {
    let made = generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    let certificate = dir.join("node.crt");
    let key = dir.join("node.key");
    std::fs::write(&certificate, made.cert.pem())?;
    std::fs::write(&key, made.signing_key.serialize_pem())?;
    let tls = format!("certfile {}\nkeyfile {}\n", certificate.display(), key.display());
    let (process, addr) = start_as(program, dir, &tls).await?;
    Ok((process, addr, made.cert.pem()))
}

/// Starts mosquitto. `listener` holds additional configuration lines for its listener.
async fn start_as(program: &Path, dir: &Path, listener: &str) -> anyhow::Result<(PeerProcess, SocketAddr)> {
    let addr = twin_ports::reserve()?;
    let configuration = dir.join("mosquitto.conf");
    // Without `user root`, a broker started as root would switch to a user who cannot write here.
    let text = format!(
        "listener {} 127.0.0.1\n{listener}allow_anonymous true\nuser root\npersistence true\npersistence_location {}/\n\
         autosave_interval 1\nmax_inflight_messages 1000\nmax_queued_messages 0\nset_tcp_nodelay true\nlog_type error\n",
        addr.port(),
        dir.display()
    );
    std::fs::write(&configuration, text)?;
    let mut command = Command::new(program);
    command.arg("-c").arg(&configuration);
    Ok((PeerProcess::start(&command, dir, addr).await?, addr))
}

pub(super) async fn connect(
    addr: SocketAddr,
    writes: ClientWriteSequence,
    window: usize,
) -> anyhow::Result<PipelinedClient<MqttPublishProtocol>> {
    let id = format!("gateway-{}", writes.client);
    let mut connect = vec![0x10];
    let mut body = b"\x00\x04MQTT\x04\x02\x00\x00".to_vec();
    put_text(&mut body, id.as_bytes());
    put_length(&mut connect, body.len());
    connect.extend_from_slice(&body);
    PipelinedClient::connect(addr, MqttPublishProtocol { writes, packet: 0 }, (window, false), (connect, 1)).await
}

/// The subset of MQTT 3.1.1 that publishing needs.
pub(super) struct MqttPublishProtocol {
    writes: ClientWriteSequence,
    packet: u16,
}

impl PipelinedProtocol for MqttPublishProtocol {
    fn put(&mut self, out: &mut Vec<u8>) {
        self.packet = self.packet.checked_add(1).unwrap_or(1);
        let packet = self.packet;
        self.writes.next(|key, value| {
            let topic = format!("twins/{key}");
            // PUBLISH, QoS 1, retained.
            out.push(0x33);
            put_length(out, 2 + topic.len() + 2 + value.len());
            put_text(out, topic.as_bytes());
            out.extend_from_slice(&packet.to_be_bytes());
            out.extend_from_slice(value);
        });
    }

    fn take(&mut self, input: &[u8]) -> anyhow::Result<(usize, usize)> {
        replies(input)
    }
}

fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    out.extend_from_slice(&(text.len() as u16).to_be_bytes());
    out.extend_from_slice(text);
}

/// Appends a length in MQTT's variable-length encoding, with seven bits per byte.
fn put_length(out: &mut Vec<u8>, mut length: usize) {
    while length >= 128 {
        out.push((length % 128) as u8 | 0x80);
        length /= 128;
    }
    out.push(length as u8);
}

/// Parses CONNACK and PUBACK packets, which have four bytes each. Returns the bytes consumed and the packet count.
fn replies(input: &[u8]) -> anyhow::Result<(usize, usize)> {
    let mut acknowledged = 0;
    for packet in input.as_chunks::<4>().0 {
        match packet {
            [0x20, 2, _, 0] | [0x40, 2, _, _] => acknowledged += 1,
            other => bail!("mosquitto answered {other:02x?}"),
        }
    }
    Ok((acknowledged * 4, acknowledged))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgements_are_counted_and_a_part_is_left() {
        assert_eq!(replies(&[0x20, 2, 0, 0, 0x40, 2, 0, 7, 0x40, 2]).unwrap(), (8, 2));
    }

    #[test]
    fn a_refused_connection_is_an_error() {
        assert!(replies(&[0x20, 2, 0, 5]).is_err());
    }

    #[test]
    fn lengths_are_written_in_seven_bits_a_byte() {
        let mut out = Vec::new();
        put_length(&mut out, 321);
        assert_eq!(out, [0xc1, 0x02]);
    }
}
