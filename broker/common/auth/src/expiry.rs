//! Which trusted certificate ends first, of those whose end matters. Pure.
//!
//! rustls ignores the dates of a root, but OpenSSL does not, so only clients would notice its end.

use rustls::pki_types::CertificateDer;

use super::certificate::Certificate;
use super::signature::has_issued;

/// A trusted certificate, and when trust in its key ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// Its name.
    pub subject: String,
    /// Its last second, or that of its renewal, since 1970.
    pub not_after: i64,
    /// The certificate of this end depends on it.
    is_own_issuer: bool,
}

/// The ends of the `trusted` certificates of somebody who shows `chain`.
#[derive(Clone, Debug, Default)]
pub struct Expiries(Vec<Expiry>);

impl Expiries {
    /// Checks signatures, so it is made once for each truststore.
    pub fn of(trusted: &[CertificateDer<'_>], chain: &[CertificateDer<'_>]) -> Expiries {
        let mut others = Vec::from_iter(trusted.iter().filter_map(|der| Certificate::parse(der)));
        let mut own = Vec::from_iter(chain.iter().filter_map(|der| Certificate::parse(der)));
        let (shown, algorithms) = (own.len(), super::provider().signature_verification_algorithms.all);
        // A signature that cannot be checked leaves only the name.
        let signs = |issuer: &Certificate<'_>, of: &Certificate<'_>| {
            issuer.subject == of.issuer && has_issued(issuer, of, algorithms) != Some(false)
        };
        while let Some(at) = others.iter().position(|issuer| own.iter().any(|of| signs(issuer, of))) {
            own.push(others.swap_remove(at));
        }
        let all = || own[shown..].iter().map(|issuer| (issuer, true)).chain(others.iter().map(|other| (other, false)));
        let expiry = |(one, is_own_issuer): (&Certificate<'_>, bool)| {
            let renewals = all().map(|(other, _)| other).filter(|other| other.subject == one.subject && other.key_info == one.key_info);
            let not_after = renewals.map(|renewal| renewal.not_after).fold(one.not_after, i64::max);
            Expiry { subject: one.subject_name().unwrap_or_default(), not_after, is_own_issuer }
        };
        Expiries(all().map(expiry).collect())
    }

    /// One that has ended counts only if this end depends on it: stores keep authorities that nobody uses any more.
    pub fn first(&self, now: i64) -> Option<&Expiry> {
        self.0.iter().filter(|expiry| expiry.is_own_issuer || now <= expiry.not_after).min_by_key(|expiry| expiry.not_after)
    }
}
