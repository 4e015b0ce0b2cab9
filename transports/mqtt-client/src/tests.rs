//! Tests of the client against a scripted broker, since a real broker cannot run on a paused clock.

use bytes::Bytes;
use mqtt_proto::{Pid, QosPid};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::time::{Instant, timeout};

use crate::limits::{PACKET_BYTES_MAX, PING_INTERVAL, SILENCE_MAX};
use crate::{Client, Error, Login, Version};

const PINGREQ: u8 = 0xc0;
const CONNACK: [u8; 4] = [0x20, 2, 0, 0];

/// Returns a connected client and the broker's end of the stream. The stream buffers up to `buffer_bytes`.
async fn connected(version: Version, connack: &[u8], buffer_bytes: usize) -> (Client, DuplexStream) {
    let (stream, mut broker) = duplex(buffer_bytes);
    let login = Login { version, client_id: "box", is_clean: true, keep_alive_s: 60, user: None, password: None };
    let (client, ()) = tokio::join!(Client::connect(Box::new(stream), login), async {
        assert_eq!(next_packet(&mut broker).await.0, 0x10);
        broker.write_all(connack).await.unwrap();
    });
    (client.unwrap(), broker)
}

/// The type and the body of the client's next packet.
async fn next_packet(broker: &mut DuplexStream) -> (u8, Vec<u8>) {
    let kind = broker.read_u8().await.unwrap();
    let mut body = vec![0; broker.read_u8().await.unwrap().into()];
    broker.read_exact(&mut body).await.unwrap();
    (kind, body)
}

/// Runs the client without letting it read, and returns the next packet that it sends.
async fn sent(client: &mut Client, broker: &mut DuplexStream) -> (u8, Vec<u8>) {
    tokio::select! {
        never = client.keep_alive() => match never {},
        packet = next_packet(broker) => packet,
    }
}

const fn message(id: u8) -> [u8; 7] {
    [0x32, 5, 0, 1, b't', 0, id]
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_read_stays_alive_and_acknowledges_only_when_told() {
    let (mut client, mut broker) = connected(Version::V3, &CONNACK, 1024).await;
    for id in 1..=10 {
        // Some brokers resend a message that is not acknowledged.
        broker.write_all(&[message(id), message(1)].concat()).await.unwrap();
        let since = Instant::now();
        assert_eq!(sent(&mut client, &mut broker).await.0, PINGREQ);
        assert!(since.elapsed() < 2 * PING_INTERVAL);
        broker.write_all(&[0xd0, 0]).await.unwrap();
    }
    let messages = client.receive().await.unwrap();
    assert_eq!(sent(&mut client, &mut broker).await.0, PINGREQ);
    client.acknowledge(&messages).unwrap();
    for id in 1..=10 {
        assert_eq!(sent(&mut client, &mut broker).await, (0x40, vec![0, id]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_broker_is_noticed_also_while_messages_are_sent() {
    for publishes in [false, true] {
        let (mut client, _broker) = connected(Version::V3, &CONNACK, 1024).await;
        let since = Instant::now();
        let error = loop {
            match timeout(PING_INTERVAL / 2, client.receive()).await {
                Ok(received) => break received.unwrap_err(),
                Err(_) if publishes => _ = client.publish("t", Bytes::new()).unwrap(),
                Err(_) => {}
            }
        };
        assert_eq!(error.to_string(), "the MQTT broker is not responding");
        assert_eq!(since.elapsed().as_secs(), SILENCE_MAX.as_secs());
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_messages_of_a_broker_come_before_its_end() {
    let (mut client, mut broker) = connected(Version::V3, &CONNACK, 1024).await;
    broker.write_all(&message(1)).await.unwrap();
    drop(broker);
    client.publish("t", Bytes::new()).unwrap();
    let last = client.receive().await.unwrap();
    assert_eq!(last[0].id.map(Pid::value), Some(1));
    client.acknowledge(&last).unwrap();
    assert_eq!(client.receive().await.unwrap_err().to_string(), "the broker closed the connection");
}

#[tokio::test]
async fn only_an_oversized_payload_is_skipped_however_the_bytes_arrive() {
    // The header, the topic and the id take nine bytes.
    let sizes = [0, 123, PACKET_BYTES_MAX + 1000, 122, PACKET_BYTES_MAX - 9];
    for buffer_bytes in [1, 7, 1 << 20] {
        let (mut client, mut broker) = connected(Version::V3, &CONNACK, buffer_bytes).await;
        let send = async {
            for (id, size) in (1..).zip(sizes) {
                let packet = Version::V3.publish(
                    QosPid::Level1(Pid::default() + id),
                    "t".try_into().unwrap(),
                    vec![0xff; size].into(),
                );
                broker.write_all(packet.unwrap().as_ref()).await.unwrap();
            }
        };
        let mut kept = Vec::new();
        tokio::join!(send, async {
            while kept.len() < sizes.len() {
                let messages = client.receive().await.unwrap();
                kept.extend(
                    messages.iter().map(|message| (message.id.is_some(), message.payload.as_ref().map(Bytes::len))),
                );
            }
        });
        assert_eq!(kept, sizes.map(|size| (true, (size < PACKET_BYTES_MAX).then_some(size))));
        let (_, malformed) = tokio::join!(broker.write_all(&[0xff; 5]), client.receive());
        assert!(matches!(malformed, Err(Error::Malformed(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn the_properties_of_a_message_never_close_the_connection() {
    let (mut client, mut broker) = connected(Version::V5, &[0x20, 3, 0, 0, 0], 1024).await;
    // A payload that is wrongly marked as UTF-8, a response topic with a wildcard, and no properties.
    for (id, properties) in (1..).zip([&[2, 1, 1][..], &[4, 8, 0, 1, b'#'], &[0]]) {
        let body = [&[0, 1, b't', 0, id], properties, b"\xb0C"].concat();
        broker.write_all(&[&[0x32, body.len() as u8], &body[..]].concat()).await.unwrap();
        let messages = client.receive().await.unwrap();
        assert_eq!(messages[0].payload.as_deref(), Some(&b"\xb0C"[..]));
    }

    // These properties are longer than their packet.
    broker.write_all(&[0x30, 5, 0, 1, b't', 2, 1]).await.unwrap();
    assert!(matches!(client.receive().await, Err(Error::Malformed(_))));
}

#[tokio::test(start_paused = true)]
async fn the_limits_of_an_mqtt_5_broker_are_kept() {
    // The CONNACK limits the client to one message in flight and to packets of 50 bytes.
    let (mut client, mut broker) =
        connected(Version::V5, &[0x20, 11, 0, 0, 8, 0x21, 0, 1, 0x27, 0, 0, 0, 50], 1024).await;
    client.publish("a", Bytes::new()).unwrap();
    client.publish("b", vec![0; 50].into()).unwrap();
    client.publish("c", Bytes::new()).unwrap();
    let (_, first) = sent(&mut client, &mut broker).await;
    assert_eq!(sent(&mut client, &mut broker).await.0, PINGREQ);
    broker.write_all(&[0x40, 2, first[3], first[4]]).await.unwrap();
    let (refusals, ()) = tokio::join!(client.wait_for_verdicts(), async {
        let (_, third) = next_packet(&mut broker).await;
        assert_eq!(third[2], b'c');
        // A PUBACK with reason code 0x97, Quota Exceeded.
        broker.write_all(&[0x40, 4, third[3], third[4], 0x97, 0]).await.unwrap();
    });
    let refusals: Vec<_> =
        refusals.unwrap().into_iter().map(|refusal| (refusal.number, refusal.is_permanent)).collect();
    assert_eq!(refusals, [(1, true), (2, false)]);
}

#[tokio::test(start_paused = true)]
async fn mosquittos_code_for_an_oversized_message_refuses_only_that_message() {
    let (mut client, mut broker) = connected(Version::V5, &[0x20, 3, 0, 0, 0], 1024).await;
    client.publish("a", Bytes::new()).unwrap();

    let (refusals, ()) = tokio::join!(client.wait_for_verdicts(), async {
        let (_, message) = next_packet(&mut broker).await;
        broker.write_all(&[0x40, 3, message[3], message[4], 0x95]).await.unwrap();
    });
    assert!(matches!(&refusals.unwrap()[..], [refusal] if refusal.is_permanent));
}

#[tokio::test(start_paused = true)]
async fn a_message_at_qos_0_counts_once_a_later_ping_is_answered() {
    let (mut client, mut broker) = connected(Version::V5, &[0x20, 5, 0, 0, 2, 0x24, 0], 1024).await;
    assert_eq!(sent(&mut client, &mut broker).await.0, PINGREQ);
    client.publish("a", Bytes::new()).unwrap();
    let mut verdicts = std::pin::pin!(client.wait_for_verdicts());
    // This PINGRESP answers a ping that was sent before the message, so it must not confirm the message.
    broker.write_all(&[0xd0, 0]).await.unwrap();
    assert!(timeout(PING_INTERVAL / 2, &mut verdicts).await.is_err());
    for kind in [0x30, PINGREQ] {
        assert_eq!(next_packet(&mut broker).await.0, kind);
    }
    broker.write_all(&[0xd0, 0]).await.unwrap();
    assert_eq!(verdicts.await.unwrap(), []);
}
