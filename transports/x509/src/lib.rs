//! Reads the fields of a DER-encoded X.509 certificate that webpki does not expose: the public key, the common name,
//! the CA flag and the expiry. Nothing is verified here.

use twin_core::numbers::WallTime;
use twin_core::time_text::parse_time;

/// `99991231235959Z`: the expiry of a certificate that never expires (RFC 5280, section 4.1.2.5).
pub const NO_EXPIRY: WallTime = WallTime::new(253_402_300_799_000);

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const OBJECT_IDENTIFIER: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const PRINTABLE_STRING: u8 = 0x13;
const IA5_STRING: u8 = 0x16;
const BOOLEAN: u8 = 0x01;
const OCTET_STRING: u8 = 0x04;
const EXTENSIONS: u8 = 0xa3;
const BIT_STRING: u8 = 0x03;
const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
/// The object identifier 2.5.4.3.
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
/// The object identifier 2.5.29.19.
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];

/// Splits off the first DER element, and returns its tag, its contents and the remaining bytes.
fn element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, rest) = der.split_first()?;
    let (&first, mut rest) = rest.split_first()?;
    let mut length = usize::from(first);
    if first >= 0x80 {
        let bytes = usize::from(first & 0x7f);
        if bytes == 0 || bytes > 4 || bytes > rest.len() {
            return None;
        }
        let (coded, after) = rest.split_at(bytes);
        length = coded.iter().fold(0, |length, byte| (length << 8) | usize::from(*byte));
        rest = after;
    }
    (length <= rest.len()).then(|| (tag, &rest[..length], &rest[length..]))
}

fn inside(tag: u8, der: &[u8]) -> Option<(&[u8], &[u8])> {
    element(der).filter(|(found, ..)| *found == tag).map(|(_, content, rest)| (content, rest))
}

/// Splits a SubjectPublicKeyInfo into the contents of its algorithm identifier and the key's bytes. Returns `None` if
/// it is malformed.
pub fn public_key(spki: &[u8]) -> Option<(&[u8], &[u8])> {
    let (spki, _) = inside(SEQUENCE, spki)?;
    let (algorithm, rest) = inside(SEQUENCE, spki)?;
    // The first byte of a bit string is the number of unused bits in its last byte.
    let (_, key) = inside(BIT_STRING, rest)?.0.split_first()?;
    Some((algorithm, key))
}

/// The end of a certificate's validity, which may be [`NO_EXPIRY`]. Returns `None` if the certificate is malformed.
pub fn not_after(certificate: &[u8]) -> Option<WallTime> {
    let (validity, _) = inside(SEQUENCE, from_validity(certificate)?)?;
    let (_, _, rest) = element(validity)?;
    let (tag, end, _) = element(rest)?;
    time(tag, end)
}

/// Returns the whole `SubjectPublicKeyInfo` of a certificate of any X.509 version. Needed because webpki parses only
/// version 3.
pub fn subject_public_key_info(certificate: &[u8]) -> Option<&[u8]> {
    let (_, from_subject) = inside(SEQUENCE, from_validity(certificate)?)?;
    let (_, from_key) = inside(SEQUENCE, from_subject)?;
    let (_, rest) = inside(SEQUENCE, from_key)?;
    Some(&from_key[..from_key.len() - rest.len()])
}

/// The common name of a certificate's subject. Returns `None` if the certificate is malformed, has no common name or
/// several, or encodes the name with an unsupported string type.
pub fn common_name(certificate: &[u8]) -> Option<&str> {
    let (_, from_subject) = inside(SEQUENCE, from_validity(certificate)?)?;
    let (mut subject, _) = inside(SEQUENCE, from_subject)?;
    let mut found = None;
    while !subject.is_empty() {
        let (mut attributes, rest) = inside(SET, subject)?;
        subject = rest;
        while !attributes.is_empty() {
            let (attribute, rest) = inside(SEQUENCE, attributes)?;
            attributes = rest;
            let (kind, value) = inside(OBJECT_IDENTIFIER, attribute)?;
            if kind != COMMON_NAME {
                continue;
            }
            let (UTF8_STRING | PRINTABLE_STRING | IA5_STRING, name, _) = element(value)? else { return None };
            if found.replace(name).is_some() {
                return None;
            }
        }
    }
    str::from_utf8(found?).ok()
}

/// Returns true if the certificate's basic constraints mark it as a CA.
pub fn is_ca(certificate: &[u8]) -> bool {
    let flag = || {
        let (mut extensions, _) = inside(SEQUENCE, find(EXTENSIONS, from_validity(certificate)?)?)?;
        loop {
            let (extension, rest) = inside(SEQUENCE, extensions)?;
            extensions = rest;
            if let (BASIC_CONSTRAINTS, rest) = inside(OBJECT_IDENTIFIER, extension)? {
                return inside(BOOLEAN, inside(SEQUENCE, find(OCTET_STRING, rest)?)?.0);
            }
        }
    };
    matches!(flag(), Some(([0xff], _)))
}

/// Returns the contents of the first element in `der` that has this tag.
fn find(tag: u8, mut der: &[u8]) -> Option<&[u8]> {
    loop {
        let (found, content, rest) = element(der)?;
        if found == tag {
            return Some(content);
        }
        der = rest;
    }
}

/// Returns a certificate's signed fields, starting at the validity field.
fn from_validity(certificate: &[u8]) -> Option<&[u8]> {
    let (certificate, _) = inside(SEQUENCE, certificate)?;
    let (mut rest, _) = inside(SEQUENCE, certificate)?;
    if let (VERSION, _, after) = element(rest)? {
        rest = after;
    }
    // Skip the serial number, the signature algorithm and the issuer.
    for _ in 0..3 {
        (_, _, rest) = element(rest)?;
    }
    Some(rest)
}

/// Parses a `UTCTime` (`YYMMDDHHMMSSZ`, for 1950 to 2049) or a `GeneralizedTime` (`YYYYMMDDHHMMSSZ`).
fn time(tag: u8, text: &[u8]) -> Option<WallTime> {
    let digits = str::from_utf8(text).ok()?.strip_suffix('Z')?;
    let (century, rest) = match (tag, digits.len()) {
        (UTC_TIME, 12) => (if digits < "50" { "20" } else { "19" }, digits),
        (GENERALIZED_TIME, 14) => digits.split_at_checked(2)?,
        _ => return None,
    };
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let [year, month, day, hour, minute, second] = [0, 2, 4, 6, 8, 10].map(|at| &rest[at..at + 2]);
    parse_time(&format!("{century}{year}-{month}-{day}T{hour}:{minute}:{second}Z"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_and_what_is_none_is_refused() {
        let ms = |tag, text: &str| time(tag, text.as_bytes()).map(WallTime::get);
        assert_eq!(ms(UTC_TIME, "700101000000Z"), Some(0));
        assert_eq!(ms(GENERALIZED_TIME, "20000229000000Z"), Some(951_782_400_000));
        assert_eq!(ms(UTC_TIME, "261121142938Z"), Some(1_795_271_378_000));
        assert_eq!(ms(UTC_TIME, "500101000000Z"), Some(-631_152_000_000));
        assert_eq!(time(GENERALIZED_TIME, b"99991231235959Z"), Some(NO_EXPIRY));
        for text in ["", "Z", "261121142938", "26112114293Z", "261321142938Z", "2611211429380Z", "26112x142938Z"] {
            assert_eq!(ms(UTC_TIME, text), None, "{text}");
        }
    }

    #[test]
    fn the_common_name_is_read_only_if_there_is_exactly_one() {
        let with = |attributes: &[(rcgen::DnType, &str)]| {
            let mut params = rcgen::CertificateParams::default();
            params.distinguished_name = rcgen::DistinguishedName::new();
            for (kind, value) in attributes {
                params.distinguished_name.push(kind.clone(), *value);
            }
            common_name(params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der()).map(str::to_owned)
        };
        let organisation = (rcgen::DnType::OrganizationName, "fridge-2");
        let name = (rcgen::DnType::CommonName, "fridge-1");
        assert_eq!(with(&[organisation.clone(), name.clone()]).as_deref(), Some("fridge-1"));
        assert_eq!(with(&[organisation]), None);
        assert_eq!(with(&[name, (rcgen::DnType::CustomDnType(vec![2, 5, 4, 3]), "fridge-2")]), None);
    }

    #[test]
    fn a_certificate_cut_anywhere_has_no_end_and_no_key_and_makes_no_panic() {
        let mut params = rcgen::CertificateParams::new(vec!["gateway".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(2030, 5, 6);
        let key = rcgen::KeyPair::generate().unwrap();
        let der = params.self_signed(&key).unwrap().der().to_vec();
        assert_eq!(not_after(&der), Some(WallTime::new(1_904_256_000_000)));
        for cut in 0..der.len() {
            assert_eq!(not_after(&der[..cut]), None);
        }
        let spki = rcgen::PublicKeyData::subject_public_key_info(&key);
        assert!(public_key(&spki).is_some());
        for cut in 0..spki.len() {
            assert_eq!(public_key(&spki[..cut]), None);
        }
    }
}
