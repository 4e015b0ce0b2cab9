//! Decodes text whose encoding may be unknown: files that people have saved, and devices' messages.

use std::borrow::Cow;
use std::io;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
pub use encoding_rs::{Encoding, UTF_8};

/// Maximum number of bytes of non-ASCII lines that the detector reads. The detector is much slower than the decoder.
const SAMPLE_BYTES_MAX: usize = 256 << 10;

/// The result of [`decode_text`].
#[derive(Debug)]
pub struct DecodedText<'a> {
    /// The text without its byte-order mark. Valid UTF-8 is borrowed.
    pub text: Cow<'a, str>,
    /// The encoding that was used.
    pub encoding: &'static Encoding,
    /// Whether some bytes were invalid in that encoding, and were replaced by U+FFFD.
    pub is_malformed: bool,
}

impl<'a> DecodedText<'a> {
    /// Returns the text, unless it is malformed.
    pub fn checked(self) -> io::Result<Cow<'a, str>> {
        if self.is_malformed {
            let message = format!("not {} text: is it the right file?", self.encoding.name());
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        Ok(self.text)
    }
}

/// Decodes text by the first of these that applies: its byte-order mark, the `given` encoding, UTF-8 if the text is
/// valid UTF-8, or the detector's guess.
pub fn decode_text<'a>(bytes: &'a [u8], given: Option<&'static Encoding>) -> DecodedText<'a> {
    let encoding = given.unwrap_or_else(|| if str::from_utf8(bytes).is_ok() { UTF_8 } else { guess(bytes) });
    let (text, encoding, is_malformed) = encoding.decode(bytes);
    DecodedText { text, encoding, is_malformed }
}

fn guess(bytes: &[u8]) -> &'static Encoding {
    let lines = bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| !line.is_ascii());
    let sample: Vec<u8> = lines.flatten().copied().take(SAMPLE_BYTES_MAX).collect();
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(&sample, sample.len() < SAMPLE_BYTES_MAX);
    // The top-level domain `de` keeps the detector from mistaking a few accented letters for Czech or Baltic text.
    detector.guess(Some(b"de"), Utf8Detection::Deny)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(bytes: &[u8]) -> String {
        decode_text(bytes, None).checked().unwrap().into_owned()
    }

    #[test]
    fn valid_utf_8_is_borrowed_unchanged() {
        for text in ["", "Küche", "KÃ¼che", "\u{1b}$B", "a\0"] {
            assert!(matches!(decode_text(text.as_bytes(), None).text, Cow::Borrowed(same) if same == text), "{text}");
        }
    }

    #[test]
    fn a_byte_order_mark_precedes_the_given_encoding_which_precedes_the_guess() {
        let central = Some(encoding_rs::WINDOWS_1250);
        assert_eq!(decode_text(b"\xe8aj", central).text, "čaj");
        for marked in [&b"\xef\xbb\xbf\xc3\xa8"[..], b"\xff\xfe\xe8\0", b"\xfe\xff\0\xe8"] {
            assert_eq!(decode_text(marked, central).text, "è");
            assert_eq!(decoded(marked), "è");
        }
    }

    #[test]
    fn the_guess_finds_a_character_anywhere_in_the_text() {
        assert_eq!(decoded(b"Caf\xe9"), "Café");
        assert!(decoded(&[&b"a,b\n".repeat(100_000)[..], b"\xb0C\n"].concat()).ends_with("\n°C\n"));
    }

    #[test]
    fn half_a_character_is_malformed() {
        for torn in [&b"\xff\xfea"[..], b"\xff\xfe\x3e\xd8", b"\xef\xbb\xbf\xc3"] {
            assert!(decode_text(torn, None).checked().is_err(), "{torn:x?}");
        }
    }
}
