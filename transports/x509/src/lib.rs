//! Reads the fields of a DER-encoded X.509 certificate that webpki does not expose: the public key, the common name,
//! the CA flag and the expiry. Nothing is verified here.
//!
//! Only the requested field is decoded. `x509-cert` decodes all fields, and so refuses certificates that devices use,
//! such as those with a padded serial number, or with a validity that begins before 1970.

use der::asn1::{AnyRef, BitStringRef, GeneralizedTime, UtcTime};
use der::{Decode as _, Reader as _, SliceReader, Tag, TagNumber, Tagged as _};
use twin_core::numbers::WallTime;

/// `99991231235959Z`: the expiry of a certificate that never expires (RFC 5280, section 4.1.2.5).
pub const NO_EXPIRY: WallTime = WallTime::new(253_402_300_799_000);

const EXTENSIONS: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(3) };
/// The DER of the object identifier 2.5.4.3.
const COMMON_NAME: &[u8] = &[0x06, 0x03, 0x55, 0x04, 0x03];
/// The DER of the object identifier 2.5.29.19.
const BASIC_CONSTRAINTS: &[u8] = &[0x06, 0x03, 0x55, 0x1d, 0x13];

/// The DER of a certificate's signed fields.
struct SignedFields<'a> {
    validity: &'a [u8],
    subject: &'a [u8],
    key: &'a [u8],
    extensions: Option<&'a [u8]>,
}

impl<'a> SignedFields<'a> {
    fn of(certificate: &'a [u8]) -> Option<Self> {
        let fields = children(children(certificate)?.first()?)?;
        // Version 1 omits the version. The serial number, the signature algorithm and the issuer follow.
        let has_version = element(fields.first()?)?.tag().is_context_specific();
        let [_, _, _, validity, subject, key, ..] = fields[usize::from(has_version)..] else { return None };
        let extensions = element(fields.last()?).filter(|last| last.tag() == EXTENSIONS).map(AnyRef::value);
        Some(Self { validity, subject, key, extensions })
    }
}

/// Decodes the first element, and ignores any padding after it.
fn element(der: &[u8]) -> Option<AnyRef<'_>> {
    AnyRef::from_der_partial(der).ok().map(|(element, _)| element)
}

/// Returns the DER of each element of a sequence or set.
fn children(der: &[u8]) -> Option<Vec<&[u8]>> {
    let parent = element(der).filter(|parent| matches!(parent.tag(), Tag::Sequence | Tag::Set))?;
    let mut reader = SliceReader::new(parent.value()).ok()?;
    std::iter::from_fn(|| (!reader.is_finished()).then(|| reader.tlv_bytes().ok())).collect()
}

/// Splits a SubjectPublicKeyInfo into the contents of its algorithm identifier and the key's bytes. Returns `None` if
/// it is malformed.
pub fn public_key(spki: &[u8]) -> Option<(&[u8], &[u8])> {
    let [algorithm, key] = children(spki)?[..] else { return None };
    Some((element(algorithm)?.value(), BitStringRef::from_der(key).ok()?.raw_bytes()))
}

/// The end of a certificate's validity, which may be [`NO_EXPIRY`]. Returns `None` if the certificate is malformed, or
/// expired before 1970.
pub fn not_after(certificate: &[u8]) -> Option<WallTime> {
    let [_, end] = children(SignedFields::of(certificate)?.validity)?[..] else { return None };
    let short = UtcTime::from_der(end).map(|end| end.to_unix_duration());
    let since_epoch = short.or_else(|_| GeneralizedTime::from_der(end).map(|end| end.to_unix_duration())).ok()?;
    Some(WallTime::new(0).plus(since_epoch))
}

/// Returns the whole `SubjectPublicKeyInfo` of a certificate of any X.509 version. Needed because webpki parses only
/// version 3.
pub fn subject_public_key_info(certificate: &[u8]) -> Option<&[u8]> {
    Some(SignedFields::of(certificate)?.key)
}

/// The common name of a certificate's subject. Returns `None` if the certificate is malformed, has no common name or
/// several, or encodes the name with an unsupported string type.
pub fn common_name(certificate: &[u8]) -> Option<&str> {
    let mut names = Vec::new();
    for attributes in children(SignedFields::of(certificate)?.subject)? {
        for attribute in children(attributes)? {
            if let [COMMON_NAME, name, ..] = children(attribute)?[..] {
                names.push(element(name)?);
            }
        }
    }
    let [name] = names[..] else { return None };
    let is_text = matches!(name.tag(), Tag::Utf8String | Tag::PrintableString | Tag::Ia5String);
    str::from_utf8(name.value()).ok().filter(|_| is_text)
}

/// Returns true if the certificate's basic constraints mark it as a CA.
pub fn is_ca(certificate: &[u8]) -> bool {
    let flag = || {
        let extensions = children(SignedFields::of(certificate)?.extensions?)?;
        let mut extensions = extensions.into_iter().map_while(children);
        let constraints = extensions.find(|parts| parts.starts_with(&[BASIC_CONSTRAINTS]))?;
        bool::from_der(children(element(constraints.last()?)?.value())?.first()?).ok()
    };
    flag() == Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expiry_is_read_in_both_formats_whatever_the_serial_number_and_the_start_are() {
        let year_2000 = WallTime::new(946_684_799_000);
        for (year, expected) in [(1999, Some(year_2000)), (9999, Some(NO_EXPIRY)), (1950, None)] {
            let mut params = rcgen::CertificateParams::default();
            params.serial_number = Some(vec![0xff; 32].into());
            params.not_before = rcgen::date_time_ymd(1950, 1, 1);
            params.not_after = rcgen::date_time_ymd(year, 12, 31) + std::time::Duration::from_secs(86_399);
            assert_eq!(not_after(params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der()), expected);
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
