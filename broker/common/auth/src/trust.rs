//! `Trust`: which certificates of the other end are accepted, as a client or as a server.
//!
//! rustls verifies chains. Three things that Java accepts and that guides for Kafka produce are added: a certificate that is itself in the
//! truststore, the chains of `chain.rs`, and a server's host name in its CN when it has no alternative names.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use super::certificate::Certificate;
use super::chain::{self, Purpose, Search};
use super::pem::Pem;
use super::signature::{has_short_key, has_signed, has_signed_by_pss_key, pss_key_schemes};

/// Most host names of a certificate in an error.
const NAMES_SHOWN_MAX: usize = 4;

/// The authorities of a truststore.
#[derive(Clone, Debug)]
pub struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    /// Told to clients, which choose their certificate by them.
    issuers: Vec<DistinguishedName>,
    /// `None` without an authority.
    of_clients: Option<Arc<dyn ClientCertVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
    /// See [`Trust::only_nodes`].
    nodes: Option<Vec<ServerName<'static>>>,
    /// As a client: the certificate must name the host that was dialled.
    pub checks_host: bool,
    /// As a server: a client without a certificate is refused.
    pub is_required: bool,
    /// As a server: the keyUsage of a client's certificate must allow signatures.
    pub checks_key_usage: bool,
}

impl Trust {
    /// Trusts the certificates of this text, with all checks on.
    pub fn new(truststore: &Pem) -> Result<Trust, String> {
        Trust::of(truststore.trusted()?, truststore.place())
    }

    /// The certificates that it trusts.
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    /// Trusts these certificates, which come from `place`.
    pub fn of(certificates: Vec<CertificateDer<'static>>, place: &str) -> Result<Trust, String> {
        let (mut roots, provider) = (RootCertStore::empty(), Arc::new(super::provider()));
        let parsed = || certificates.iter().filter_map(|der| Some((der, Certificate::parse(der)?)));
        // The holder of a trusted certificate that is no authority must not be able to issue others.
        roots.add_parsable_certificates(parsed().filter(|(_, own)| own.is_authority).map(|(der, _)| der.clone()));
        let hint = |own: Certificate<'_>| DistinguishedName::in_sequence(if own.is_authority { own.subject } else { own.issuer });
        let issuers: Vec<_> = parsed().map(|(_, own)| hint(own)).collect();
        if issuers.is_empty() {
            return Err(format!("{place} has no certificate that can be read"));
        }
        let (roots, algorithms) = (Arc::new(roots), provider.signature_verification_algorithms);
        let of_clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider).build().ok();
        Ok(Trust {
            certificates,
            roots,
            issuers,
            of_clients,
            algorithms,
            nodes: None,
            checks_host: true,
            is_required: true,
            checks_key_usage: true,
        })
    }

    /// Accepts only server certificates for one of these hosts, also from the end that has dialled. The authority may then sign other
    /// people's certificates too, and need not grant clientAuth.
    pub fn only_nodes(&mut self, hosts: Vec<ServerName<'static>>) {
        (self.nodes, self.checks_host) = (Some(hosts), false);
    }

    fn verify_server(&self, own: &CertificateDer<'_>, shown: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        self.verify((own, shown), chain::SERVER, now, || {
            verify_server_cert_signed_by_trust_anchor(&ParsedCertificate::try_from(own)?, &self.roots, shown, now, self.algorithms.all)
        })?;
        self.nodes.as_ref().map_or(Ok(()), |nodes| names_node(own, nodes))
    }

    /// Whether it accepts certificates that `other` is there for: it has a certificate of that one, or the authority that has issued one.
    pub fn overlaps(&self, other: &Trust) -> bool {
        let ours = || self.certificates.iter().filter_map(|der| Certificate::parse(der));
        let is_ours = |theirs: Certificate<'_>| {
            let has_issued = |own: &Certificate<'_>| super::signature::has_issued(own, &theirs, self.algorithms.all) == Some(true);
            ours().any(|own| own.key_info == theirs.key_info || own.subject == theirs.issuer && has_issued(&own))
        };
        other.certificates.iter().filter_map(|der| Certificate::parse(der)).any(is_ours)
    }

    /// Verifies a certificate for a purpose; `strictly` is the check of rustls.
    fn verify(
        &self,
        (der, shown): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        purpose: Purpose,
        now: UnixTime,
        strictly: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (own, now) = (parse(der)?, i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
        if has_short_key(&own) {
            return Err(chain::refused("its RSA key has less than 2048 bits").into());
        }
        if self.certificates.contains(der) {
            return Ok(chain::check_dates(&own, now)?);
        }
        strictly().or_else(|_| Search::new((&self.certificates, shown), self.algorithms.all, purpose, now).verify(&own))?;
        if purpose == chain::CLIENT && self.checks_key_usage {
            chain::check_signs(&own)?;
        }
        Ok(())
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes().into_iter().chain(pss_key_schemes()).collect()
    }

    /// Verifies that the other end has the key of its certificate, in TLS 1.2.
    fn has_key_12(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let own = parse(der)?;
        match has_signed_by_pss_key(&own, signed.scheme, message, signed.signature())
            || has_signed(&own, of_scheme.flat_map(|(_, algorithms)| algorithms.iter().copied()), message, signed.signature())
        {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    /// The same in TLS 1.3.
    fn has_key_13(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let own = parse(der)?;
        if has_signed_by_pss_key(&own, signed.scheme, message, signed.signature()) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls13_signature_with_raw_key(message, &own.key_info.into(), signed, &self.algorithms)
    }
}

/// Checks that a certificate is one for this host.
pub fn names_host(der: &CertificateDer<'_>, host: &ServerName<'_>) -> Result<(), Error> {
    let own = parse(der)?;
    // rustls cannot read every certificate that `chain.rs` accepts.
    if matches!(host, ServerName::DnsName(host) if own.host_names().any(|name| name.eq_ignore_ascii_case(host.as_ref()))) {
        return Ok(());
    }
    if own.alternative_names.is_some() {
        return verify_server_name(&ParsedCertificate::try_from(der)?, host);
    }
    match (host, own.common_name()) {
        (ServerName::DnsName(host), Some(name)) if name.eq_ignore_ascii_case(host.as_ref()) => Ok(()),
        (_, name) => Err(CertificateError::NotValidForNameContext { expected: host.to_owned(), presented: Vec::from_iter(name) }.into()),
    }
}

/// Stricter than [`names_host`]: many hosts share a wildcard, and neither authorities nor their name constraints always check a CN.
fn names_node(der: &CertificateDer<'_>, nodes: &[ServerName<'_>]) -> Result<(), Error> {
    let own = parse(der)?;
    let is_named = |node: &ServerName<'_>| match node {
        ServerName::DnsName(node) => own.host_names().any(|name| name.eq_ignore_ascii_case(node.as_ref())),
        address => names_host(der, address).is_ok(),
    };
    if nodes.iter().any(is_named) {
        return Ok(());
    }
    let (holder, names) = (own.holder().unwrap_or_default(), own.host_names().take(NAMES_SHOWN_MAX).collect::<Vec<_>>());
    let found = if names.is_empty() { "no host name".to_owned() } else { format!("{names:?}") };
    let rule = "a node needs one of cluster.ssl.nodes there, without a wildcard";
    Err(chain::refused(format!("{holder:?} has {found} in its subjectAltName, and {rule}")).into())
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<Certificate<'a>, Error> {
    Certificate::parse(der).ok_or_else(|| CertificateError::BadEncoding.into())
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_server(own, chain, now)?;
        if self.checks_host {
            names_host(own, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.has_key_12(message, own, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.has_key_13(message, own, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

impl ClientCertVerifier for Trust {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.nodes.is_some() {
            return self.verify_server(own, chain, now).map(|()| ClientCertVerified::assertion());
        }
        let strictly = || self.of_clients.as_ref().ok_or(CertificateError::UnknownIssuer)?.verify_client_cert(own, chain, now).map(drop);
        self.verify((own, chain), chain::CLIENT, now, strictly).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.has_key_12(message, own, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.has_key_13(message, own, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}
