//! Chains that Java accepts and the rules of the web do not. Pure. `trust.rs` asks here after rustls has refused one.
//!
//! They have a holder of the first version or with CA:TRUE, anyExtendedKeyUsage, critical policies, or RSA-PSS with any salt. Signatures,
//! dates, purposes and the right to issue are checked as in RFC 5280, 6.1. Constraints on names and policies are not evaluated, so no
//! chain that has them passes here.

use std::sync::Arc;

use der::Decode;
use der::asn1::{AnyRef, ObjectIdentifier};
use der::oid::AssociatedOid;
use der::oid::db::rfc5280::{ANY_EXTENDED_KEY_USAGE, ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use rustls::{CertificateError, OtherError};
use x509_cert::ext::pkix::{
    BasicConstraints, CertificatePolicies, ExtendedKeyUsage, KeyUsage, NameConstraints, PolicyConstraints, SubjectAltName,
};

use super::certificate::Certificate;
use super::signature;

/// Most issuers that are tried for one chain, which a stranger has chosen.
const TRIES_MAX: usize = 16;
/// The extensions that may be critical. Any policy will do, as for Java.
const UNDERSTOOD: [ObjectIdentifier; 5] =
    [BasicConstraints::OID, KeyUsage::OID, ExtendedKeyUsage::OID, SubjectAltName::OID, CertificatePolicies::OID];

/// A value of extendedKeyUsage with its name.
pub(super) type Purpose = (ObjectIdentifier, &'static str);
pub(super) const CLIENT: Purpose = (ID_KP_CLIENT_AUTH, "clientAuth");
pub(super) const SERVER: Purpose = (ID_KP_SERVER_AUTH, "serverAuth");

/// The search for a way from a certificate to a trusted authority.
pub(super) struct Search<'a> {
    /// Possible issuers, each with whether it is in the truststore.
    issuers: Vec<(Certificate<'a>, bool)>,
    algorithms: &'a [&'static dyn SignatureVerificationAlgorithm],
    purpose: Purpose,
    now: i64,
}

impl<'a> Search<'a> {
    pub(super) fn new(
        (trusted, shown): (&'a [CertificateDer<'a>], &'a [CertificateDer<'a>]),
        algorithms: &'a [&'static dyn SignatureVerificationAlgorithm],
        purpose: Purpose,
        now: i64,
    ) -> Search<'a> {
        let all = trusted.iter().map(|der| (der, true)).chain(shown.iter().take(TRIES_MAX).map(|der| (der, false)));
        Search {
            issuers: all.filter_map(|(der, is_trusted)| Some((Certificate::parse(der)?, is_trusted))).collect(),
            algorithms,
            purpose,
            now,
        }
    }

    pub(super) fn verify(&self, own: &Certificate<'_>) -> Result<(), CertificateError> {
        self.climb(own, 0, &mut { TRIES_MAX })
    }

    /// `depth` counts the authorities from `own` down to the holder.
    fn climb(&self, own: &Certificate<'_>, depth: u64, tries: &mut usize) -> Result<(), CertificateError> {
        self.check(own)?;
        let mut refusal = CertificateError::UnknownIssuer;
        for (issuer, is_trusted) in self.issuers.iter().filter(|(issuer, _)| issuer.subject == own.issuer && issuer.signed != own.signed) {
            let Some(left) = tries.checked_sub(1) else { break };
            *tries = left;
            let outcome = match signature::has_issued(issuer, own, self.algorithms) {
                Some(false) => continue,
                Some(true) => may_issue(issuer, *is_trusted, depth),
                None => Err(refused(
                    "it is signed with SHA-1, MD5, DSA or RSA of less than 2048 bits; have it signed with SHA-256 and a stronger key",
                )),
            };
            match outcome.and_then(|()| if *is_trusted { Ok(()) } else { self.climb(issuer, depth + 1, tries) }) {
                Ok(()) => return Ok(()),
                Err(error) if refusal == CertificateError::UnknownIssuer => refusal = error,
                Err(_) => {}
            }
        }
        Err(refusal)
    }

    /// What holds for every certificate below the trusted one.
    fn check(&self, own: &Certificate<'_>) -> Result<(), CertificateError> {
        check_dates(own, self.now)?;
        let extensions = own.extensions();
        if let Some(unknown) = extensions.iter().find(|one| one.is_critical == Some(true) && !UNDERSTOOD.into_iter().any(|id| one.is(id))) {
            return Err(refused(format!("its chain has the critical extension {}, which is not supported", unknown.name())));
        }
        if UNDERSTOOD.into_iter().any(|id| extensions.iter().filter(|one| one.is(id)).count() > 1) {
            return Err(CertificateError::BadEncoding);
        }
        let fits = |id: &AnyRef<'_>| [self.purpose.0, ANY_EXTENDED_KEY_USAGE].iter().any(|wanted| id.value() == wanted.as_bytes());
        match own.extension(ExtendedKeyUsage::OID).is_none_or(|ids| Vec::<AnyRef<'_>>::from_der(ids).is_ok_and(|ids| ids.iter().any(fits)))
        {
            true => Ok(()),
            false => Err(refused(format!("its extendedKeyUsage, or that of its authority, lacks {}", self.purpose.1))),
        }
    }
}

fn may_issue(issuer: &Certificate<'_>, is_trusted: bool, depth: u64) -> Result<(), CertificateError> {
    // As for rustls and Java, the truststore vouches for the use and the depth of what it has.
    if !issuer.is_authority || (!is_trusted && (issuer.is_first_version || !key_may(issuer, KeyUsage::key_cert_sign))) {
        Err(refused("its issuer is no authority: that needs basicConstraints=CA:TRUE, and keyCertSign if it has a keyUsage"))
    } else if !is_trusted && issuer.depth_max.is_some_and(|most| depth > most) {
        Err(refused("its chain is longer than the pathlen of an authority allows"))
    } else if issuer.extension(NameConstraints::OID).or(issuer.extension(PolicyConstraints::OID).filter(|_| !is_trusted)).is_some() {
        Err(refused("its authority has constraints: it must keep to them, and have version 3, CA:FALSE and no critical policy"))
    } else {
        Ok(())
    }
}

/// A client proves by a signature that it has the key.
pub(super) fn check_signs(own: &Certificate<'_>) -> Result<(), CertificateError> {
    if key_may(own, KeyUsage::digital_signature) { Ok(()) } else { Err(refused("its keyUsage lacks digitalSignature")) }
}

pub(super) fn check_dates(own: &Certificate<'_>, now: i64) -> Result<(), CertificateError> {
    match now {
        now if now < own.not_before => Err(CertificateError::NotValidYet),
        now if now > own.not_after => Err(CertificateError::Expired),
        _ => Ok(()),
    }
}

fn key_may(own: &Certificate<'_>, is_allowed: fn(&KeyUsage) -> bool) -> bool {
    own.extension(KeyUsage::OID).is_none_or(|usage| KeyUsage::from_der(usage).is_ok_and(|usage| is_allowed(&usage)))
}

pub(super) fn refused(why: impl Into<String>) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(std::io::Error::other(why.into()))))
}
