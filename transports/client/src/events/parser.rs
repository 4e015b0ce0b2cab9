//! An incremental parser for server-sent events, as specified by the WHATWG standard. Does no I/O.

use super::Event;
use crate::limits::EVENT_BYTES_MAX;

/// An event exceeded [`EVENT_BYTES_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an event exceeds the limit of {EVENT_BYTES_MAX} bytes")]
pub(super) struct EventTooLong;

/// Parses a byte stream into events. Each connection needs a new parser.
#[derive(Debug, Default)]
pub(super) struct ServerSentEventParser {
    line: Vec<u8>,
    /// Whether the previous byte was a carriage return, so that a following line feed is part of the same line ending.
    after_return: bool,
    name: String,
    data: Option<String>,
    id: Option<String>,
    /// The value of `id` at the last blank line. A blank line ends a block of fields, whether or not the block holds an
    /// event.
    passed_id: Option<String>,
}

impl ServerSentEventParser {
    /// Parses the next chunk of the stream, which may be split at any byte. Returns the events that it completes.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<Vec<Event>, EventTooLong> {
        let mut events = Vec::new();
        for &byte in bytes {
            let was_return = std::mem::replace(&mut self.after_return, byte == b'\r');
            match byte {
                b'\n' if was_return => {}
                b'\n' | b'\r' => events.extend(self.end_line()),
                _ => {
                    if self.line.len() + self.data.as_ref().map_or(0, String::len) >= EVENT_BYTES_MAX {
                        return Err(EventTooLong);
                    }
                    self.line.push(byte);
                }
            }
        }
        Ok(events)
    }

    /// The last id received in a complete block, with or without an event. The id of a truncated event does not count,
    /// so that the event is sent again on resuming.
    pub(super) fn last_id(&self) -> Option<&str> {
        self.passed_id.as_deref()
    }

    fn end_line(&mut self) -> Option<Event> {
        let bytes = std::mem::take(&mut self.line);
        if bytes.is_empty() {
            let name = std::mem::take(&mut self.name);
            self.passed_id.clone_from(&self.id);
            return self.data.take().map(|data| Event { name, id: self.id.clone(), data });
        }

        let line = String::from_utf8_lossy(&bytes);
        let (field, value) = line.split_once(':').unwrap_or((&line, ""));
        let value = value.trim_prefix(' ');

        match field {
            "event" => value.clone_into(&mut self.name),
            "data" => match &mut self.data {
                None => self.data = Some(value.to_owned()),
                Some(data) => {
                    data.push('\n');
                    data.push_str(value);
                }
            },
            "id" if !value.contains('\0') => self.id = Some(value.to_owned()),
            // Ignore comments (an empty field name), `retry` (the client uses its own backoff) and unknown fields.
            _ => {}
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: &str = ": hello\n\nevent: reported\r\nid: 7\r\ndata: {\"a\":\r\ndata: 1}\r\n\r\ndata:x\r\rretry: 5\n\nevent: empty\n\n\
                          data: cut off";

    fn expected() -> Vec<Event> {
        vec![
            Event { name: "reported".to_owned(), id: Some("7".to_owned()), data: "{\"a\":\n1}".to_owned() },
            Event { name: String::new(), id: Some("7".to_owned()), data: "x".to_owned() },
        ]
    }

    #[test]
    fn fields_comments_and_all_line_ends_are_understood() {
        assert_eq!(ServerSentEventParser::default().push(STREAM.as_bytes()).unwrap(), expected());
    }

    #[test]
    fn where_the_stream_is_cut_makes_no_difference() {
        let bytes = STREAM.as_bytes();
        for cut in 0..=bytes.len() {
            let mut parser = ServerSentEventParser::default();
            let mut events = parser.push(&bytes[..cut]).unwrap();
            events.extend(parser.push(&bytes[cut..]).unwrap());
            assert_eq!(events, expected(), "cut at {cut}");
        }
    }

    #[test]
    fn the_id_of_an_event_counts_once_the_event_is_whole() {
        let mut parser = ServerSentEventParser::default();
        let mut after = |bytes: &str| {
            parser.push(bytes.as_bytes()).unwrap();
            parser.last_id().map(str::to_owned)
        };
        assert_eq!(after("id: 7\ndata: x\n"), None);
        assert_eq!(after("\nid: 8\n").as_deref(), Some("7"));
        assert_eq!(after("\n").as_deref(), Some("8"));
    }

    #[test]
    fn an_endless_event_is_refused() {
        let mut parser = ServerSentEventParser::default();
        let line = [b"data: ".as_slice(), &[b'x'; 1000], b"\n"].concat();
        let refused = (0..=EVENT_BYTES_MAX / 1000 + 1).any(|_| parser.push(&line).is_err());
        assert!(refused);
    }
}
