use twin_automation::{Alarm, AlarmChange, AlarmSource, Item, ItemContent, Stamp};
use twin_core::alarm::Severity;
use twin_core::numbers::WallTime;

use super::*;
use crate::client::Delivery;

const NOW: WallTime = WallTime::new(3_600_000);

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
    let expected =
        r#"readings,device=a\,b\=c,site=store-1 t=9,a\,b\=_=1e21,on_bool=true,say_text="\"x\\ y" 1800000000123000007"#;
    let batch = [delivery("a,b=c", reading)];
    assert_eq!(lines(&batch, Some(&[])), Some(format!("{expected}\n")));
    let untyped = expected.replace("_bool", "").replace("_text", "");
    assert_eq!(lines(&batch, None), Some(format!("{untyped}\n")));
}

#[test]
fn an_alert_never_ends_before_it_starts() {
    let cleared = Alarm { cleared: Some(Stamp { at: WallTime::new(1000), by: None }), ..*alarm("warm") };
    let sent =
        parsed(&alerts(&[delivery("fridge", ItemContent::Alarm(AlarmChange::Cleared, cleared.into()))], NOW).unwrap());
    assert_eq!(sent[0]["endsAt"], sent[0]["startsAt"]);
    assert_eq!(alerts(&[delivery("fridge", ItemContent::Alarm(AlarmChange::Notice, alarm("warm")))], NOW), None);
}

#[test]
fn a_field_has_one_type_whatever_devices_report() {
    let readings = ["state".to_owned(), "state_text".to_owned()];
    let field = |name: &str, value: twin_core::value::Value| {
        let line =
            lines(&[delivery("a", ItemContent::Reading(vec![(name.to_owned(), value)]))], Some(&readings)).unwrap();
        line.split(' ').nth(1).unwrap().to_owned()
    };
    assert_eq!(field("state", 1_i64.into()), "state=1");
    assert_eq!(field("state", false.into()), "state_bool=false");
    assert_eq!(field("state", "E1".into()), r#"state_text_="E1""#);
    assert_eq!(field("state_text", 1_i64.into()), "state_text=1");
}

#[test]
fn every_alert_has_an_end_and_a_cleared_one_ends_in_the_past() {
    let cleared = Alarm { cleared: Some(Stamp { at: NOW, by: None }), ..*alarm("warm") };
    for (content, end) in [
        (ItemContent::Alarm(AlarmChange::Opened, alarm("warm")), "01:15:00"),
        (ItemContent::Alarm(AlarmChange::Cleared, cleared.into()), "00:59:50"),
        (ItemContent::Gap { dropped: 1, total: 1 }, "01:05:00"),
        (ItemContent::Test, "01:05:00"),
    ] {
        let sent = parsed(&alerts(&[delivery("fridge", content)], NOW).unwrap());
        assert_eq!(sent[0]["endsAt"], format!("1970-01-01T{end}.000Z"));
        assert!(sent[0]["startsAt"].as_str().unwrap() < sent[0]["endsAt"].as_str().unwrap(), "{sent}");
    }
}
