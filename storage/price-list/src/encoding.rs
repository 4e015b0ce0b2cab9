//! Decodes a CSV file, if its encoding is certain.

use std::borrow::Cow;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};

use crate::limits::DETECTED_BYTES_MAX;
use crate::problem::{ListProblem, quoted};

/// Decodes UTF-8, UTF-16, Western European text in Windows-1252, or the encoding that `label` names. A byte order mark has priority.
pub(crate) fn decode<'a>(bytes: &'a [u8], label: Option<&str>) -> Result<Cow<'a, str>, ListProblem> {
    let unknown = |label| {
        ListProblem::new(
            "bad-option",
            format!("unknown encoding {}; examples are utf-8 and windows-1250", quoted(label)),
        )
    };
    let given = label
        .map(|label| Encoding::for_label_no_replacement(label.as_bytes()).ok_or_else(|| unknown(label)))
        .transpose()?;
    let (marked, mark_bytes) = Encoding::for_bom(bytes).unzip();
    let bytes = &bytes[mark_bytes.unwrap_or(0)..];
    let known = marked.or(given).or_else(|| twin_table_file::detect_utf_16(bytes));
    let encoding = known.unwrap_or(UTF_8);
    let (text, is_malformed) = encoding.decode_without_bom_handling(bytes);
    if !is_malformed {
        return Ok(text);
    }
    if known.is_some() {
        let line = text.lines().position(|line| line.contains('\u{fffd}')).unwrap_or(0);
        let detail = format!("the text is not valid {}: save the file as UTF-8", encoding.name());
        return Err(ListProblem::new("bad-encoding", detail).at_line(line as u64 + 1));
    }
    drop(text);
    check_western(bytes)?;
    Ok(WINDOWS_1252.decode_without_bom_handling(bytes).0)
}

/// Refuses a text that may be in another encoding than Windows-1252.
fn check_western(bytes: &[u8]) -> Result<(), ListProblem> {
    let lines = || (1..).zip(bytes.split(|byte| *byte == b'\n')).filter(|(_, line)| !line.is_ascii());
    let (mut detector, mut room) = (EncodingDetector::new(Iso2022JpDetection::Deny), DETECTED_BYTES_MAX);
    for (_, line) in lines() {
        let sample = &line[..line.len().min(room)];
        detector.feed(sample, false);
        detector.feed(b"\n", false);
        room -= sample.len();
        if room == 0 {
            break;
        }
    }
    // The hint of a Western European domain keeps a few accents from being taken for Czech or Baltic letters.
    let likely = detector.guess(Some(b"de"), Utf8Detection::Deny);
    for (number, line) in lines() {
        let western = WINDOWS_1252.decode_without_bom_handling(line).0;
        if std::str::from_utf8(line).is_ok()
            || looks_garbled(&western)
            || likely.decode_without_bom_handling(line).0 != western
        {
            let detail = format!(
                "the file is not UTF-8, and its encoding is uncertain: in Windows-1252 this line reads {}. Save it as UTF-8, or name its encoding",
                quoted(western.trim())
            );
            let problem = ListProblem::new("uncertain-encoding", detail).at_line(number);
            let other = Some(detector.guess(None, Utf8Detection::Deny)).filter(|other| *other != WINDOWS_1252);
            let choices = other.into_iter().chain([WINDOWS_1252]);
            return Err(
                choices.fold(problem, |problem, choice| problem.decided_by("encoding", choice.name().to_lowercase()))
            );
        }
    }
    Ok(())
}

/// Has the text sequences that are rare in Western European languages, but that other code pages turn into?
fn looks_garbled(text: &str) -> bool {
    let is_accented = |c: char| !c.is_ascii() && c.is_alphabetic() && !matches!(c, 'µ' | 'ª' | 'º');
    let (mut first, mut second, mut accented_run) = (' ', ' ', 0);
    text.chars().any(|third| {
        accented_run = if is_accented(third) || matches!(third, '×' | '÷') { accented_run + 1 } else { 0 };
        let is_symbol = !second.is_ascii() && !second.is_alphabetic() && !"\u{a0}\u{ad}’‘´–—·×°®™…".contains(second);
        let is_garbled = accented_run > 2
            || ('\u{80}'..='\u{9f}').contains(&third)
            // Icelandic letters here, and Turkish ones in Windows-1254.
            || "ðýþÐÝÞ".contains(third)
            || is_symbol && first.is_alphabetic() && third.is_lowercase()
            || second.is_lowercase() && is_accented(third) && third.is_uppercase();
        (first, second) = (second, third);
        is_garbled
    })
}
