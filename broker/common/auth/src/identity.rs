//! Chooses among the certificates of a keystore: that of a key, its issuers, and how good they are at the moment. Pure.
//!
//! A store keeps what renewals have left in it, so a name does not identify a certificate.

use der::Decode;
use der::asn1::OctetString;
use der::oid::AssociatedOid;
use rustls::pki_types::CertificateDer;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, SubjectKeyIdentifier};

use super::certificate::Certificate;
use super::chain::check_dates;
use super::signature::has_issued;

/// Whether a chain is valid at some time, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Validity {
    Whole,
    /// The other end may know a better authority than the chain has.
    OfHolder,
    None,
}

/// What says that a certificate has issued another one, the strongest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    Signature,
    KeyIdentifier,
    /// The signature may be of a kind that cannot be checked here.
    Name,
}

/// `now` is in seconds since 1970.
pub(super) fn validity(chain: &[CertificateDer<'_>], now: i64) -> Validity {
    let is_valid = |der: &CertificateDer<'_>| Certificate::parse(der).is_some_and(|one| check_dates(&one, now).is_ok());
    match chain.iter().position(|der| !is_valid(der)) {
        None => Validity::Whole,
        Some(0) => Validity::None,
        Some(_) => Validity::OfHolder,
    }
}

/// Puts the certificate of a key first, a valid one if there is any, and drops other ones of that key. `None` if the key has none.
pub(super) fn own_first(mut all: Vec<CertificateDer<'static>>, key_info: &[u8], now: i64) -> Option<Vec<CertificateDer<'static>>> {
    let parsed = all.iter().enumerate().filter_map(|(at, der)| Some((at, Certificate::parse(der)?)));
    let (at, own) = parsed.filter(|(_, one)| one.key_info == key_info).min_by_key(|(_, one)| check_dates(one, now).is_err())?;
    let subject = own.subject.to_vec();
    let own = all.remove(at);
    all.retain(|der| Certificate::parse(der).is_none_or(|other| other.key_info != key_info || other.subject != subject));
    all.insert(0, own);
    Some(all)
}

/// Keeps the first certificate and its issuers, in their order: a store may hold many that have nothing to do with it.
pub(super) fn keep_chain(certificates: &mut Vec<CertificateDer<'static>>, now: i64) {
    let mut len = 1;
    while let Some(at) = next_issuer(&certificates[..len], &certificates[len..], now) {
        certificates[len..=len + at].rotate_right(1);
        len += 1;
    }
    certificates.truncate(len);
}

/// The place in `rest` of the best issuer of the chain's last certificate.
fn next_issuer(chain: &[CertificateDer<'_>], rest: &[CertificateDer<'_>], now: i64) -> Option<usize> {
    let chain: Vec<Certificate<'_>> = chain.iter().filter_map(|der| Certificate::parse(der)).collect();
    let last = chain.last()?;
    let is_new = |one: &Certificate<'_>| !chain.iter().any(|known| known.key_info == one.key_info && known.subject == one.subject);
    let rank = |(at, der): (usize, &CertificateDer<'_>)| {
        let issuer = Certificate::parse(der).filter(is_new)?;
        Some((evidence(&issuer, last)?, check_dates(&issuer, now).is_err(), at))
    };
    rest.iter().enumerate().filter_map(rank).min().map(|(.., at)| at)
}

fn evidence(issuer: &Certificate<'_>, own: &Certificate<'_>) -> Option<Evidence> {
    if issuer.subject != own.issuer {
        return None;
    }
    if has_issued(issuer, own, super::provider().signature_verification_algorithms.all) == Some(true) {
        return Some(Evidence::Signature);
    }
    let wanted = own.extension(AuthorityKeyIdentifier::OID).and_then(|value| AuthorityKeyIdentifier::from_der(value).ok()?.key_identifier);
    let offered = issuer.extension(SubjectKeyIdentifier::OID).and_then(|value| OctetString::from_der(value).ok());
    match wanted.zip(offered) {
        Some((wanted, offered)) => (wanted == offered).then_some(Evidence::KeyIdentifier),
        // A root names itself, and another root of that name is not its issuer.
        None => (own.issuer != own.subject).then_some(Evidence::Name),
    }
}
