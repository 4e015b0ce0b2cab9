use twin_automation::{Alarm, AlarmChange, AlarmSource, Item, ItemContent, Stamp};
use twin_core::alarm::Severity;
use twin_core::numbers::WallTime;

use super::*;
use crate::client::Delivery;

fn delivery(twin: &str, content: ItemContent) -> Delivery {
    let item = Item::new(twin.parse().ok(), WallTime::new(1_800_000_000_123), content);
    Delivery { site: "store-1".parse().unwrap(), stream: 0xab, sequence: 7, item }
}

fn alarm(name: &str) -> Box<Alarm> {
    Box::new(Alarm::new(3, AlarmSource::Device, name.to_owned(), Severity::Critical, WallTime::new(5000)))
}

fn parsed(text: &str) -> serde_json::Value {
    serde_json::from_str(text).unwrap()
}

#[test]
fn a_message_keeps_the_payload_text_of_its_device() {
    let event =
        ItemContent::Event { name: "a\"b".to_owned(), payload: Some("{\"n\":12345678901234567890123}".to_owned()) };
    let message = json(&delivery("label#1", event));
    assert!(message.ends_with(r#""data":{"name":"a\"b","payload":{"n":12345678901234567890123}}}"#), "{message}");
    let message = parsed(&message);
    assert_eq!((&message["id"], &message["deviceId"]), (&"event_00000000000000ab_7".into(), &"label#1".into()));
}

#[test]
fn a_twin_id_cannot_put_a_wildcard_into_a_topic() {
    let topic_of = |twin| topic("s/{site}/{twin}/{type}", &delivery(twin, ItemContent::Test));
    assert_eq!(topic_of("a+#*%b"), "s/store-1/a%2B%23%2A%25b/test");
    assert_eq!(topic_of(""), "s/store-1/~/test");
}

#[test]
fn a_device_cannot_mention_link_or_break_the_line_in_a_chat() {
    let hostile = alarm("`<!channel> @here\n<https://x.example|y>&\u{202e}");
    let delivery = delivery("fridge", ItemContent::Alarm(AlarmChange::Opened, hostile));
    let (body, at) = (parsed(&chat(&delivery)), twin_core::time_text::rfc3339(delivery.item.at));
    let expected = "CRITICAL alarm `'&lt;!channel&gt; @\u{2060}here\u{fffd}&lt;https://x.example|y&gt;&amp;\u{fffd}` on `fridge` in `store-1`";
    assert_eq!(body, serde_json::json!({ "text": format!("{expected} ({at})") }));
}

#[test]
fn lines_are_escaped_and_all_numbers_are_floats() {
    let values = [("t", 9_i64.into()), ("a,b=\\", 1e21.into()), ("on", true.into()), ("say", "\"x\\\ny".into())];
    let reading = ItemContent::Reading(values.map(|(name, value)| (name.to_owned(), value)).into());
    let expected = r#"readings,device=a\,b\=c,site=store-1 t=9,a\,b\=_=1e21,on=true,say="\"x\\ y" 1800000000123000007"#;
    assert_eq!(lines(&[delivery("a,b=c", reading)]), Some(format!("{expected}\n")));
}

#[test]
fn an_alert_never_ends_before_it_starts() {
    let cleared = Alarm { cleared: Some(Stamp { at: WallTime::new(1000), by: None }), ..*alarm("warm") };
    let sent =
        parsed(&alerts(&[delivery("fridge", ItemContent::Alarm(AlarmChange::Cleared, cleared.into()))]).unwrap());
    assert_eq!(sent[0]["endsAt"], sent[0]["startsAt"]);
    assert_eq!(alerts(&[delivery("fridge", ItemContent::Alarm(AlarmChange::Notice, alarm("warm")))]), None);
}
