//! Connections after their handshake, between this layer and rustls, for tests and fuzz targets.
#![allow(clippy::unwrap_used, reason = "only tests get here")]

use std::io::{Read, Write};
use std::sync::Arc;

use coreline_auth::provider;
use rustls::client::UnbufferedClientConnection;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::UnbufferedServerConnection;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ClientConfig, ClientConnection, ConnectionCommon, ContentType, DigitallySignedStruct, Error, ServerConfig, ServerConnection,
    SignatureAlgorithm, SignatureScheme, SupportedCipherSuite,
};

use super::{Negotiation, Session};
use crate::tls::Beginning;

#[derive(Debug)]
struct Anybody;

type Signed = Result<HandshakeSignatureValid, Error>;

impl ServerCertVerifier for Anybody {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }
    fn verify_tls12_signature(&self, _: &[u8], _: &CertificateDer<'_>, _: &DigitallySignedStruct) -> Signed {
        Ok(HandshakeSignatureValid::assertion())
    }
    fn verify_tls13_signature(&self, _: &[u8], _: &CertificateDer<'_>, _: &DigitallySignedStruct) -> Signed {
        Ok(HandshakeSignatureValid::assertion())
    }
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
}

/// Three ciphers of each version of TLS.
pub(super) fn suites() -> Vec<SupportedCipherSuite> {
    let mut suites = provider().cipher_suites;
    suites.retain(|suite| suite.usable_for_signature_algorithm(SignatureAlgorithm::ED25519));
    assert_eq!(suites.len(), 6);
    suites
}

pub(super) fn configs(suite: SupportedCipherSuite) -> (Arc<ClientConfig>, Box<Negotiation>) {
    let (client, server) = settings(suite);
    (client, Negotiation::new(Beginning::Server(UnbufferedServerConnection::new(server).unwrap())).unwrap())
}

fn settings(suite: SupportedCipherSuite) -> (Arc<ClientConfig>, Arc<ServerConfig>) {
    let provider = Arc::new(CryptoProvider { cipher_suites: vec![suite], ..provider() });
    let key = aws_lc_rs::signature::Ed25519KeyPair::generate_pkcs8(&aws_lc_rs::rand::SystemRandom::new()).unwrap();
    let key = provider.key_provider.load_private_key(PrivatePkcs8KeyDer::from(key.as_ref().to_vec()).into()).unwrap();
    // Spread over three records.
    let identity = SingleCertAndKey::from(CertifiedKey::new(vec![vec![7; 40_000].into()], key));
    let server = ServerConfig::builder_with_provider(provider.clone()).with_protocol_versions(&[suite.version()]).unwrap();
    let mut server = server.with_no_client_auth().with_cert_resolver(Arc::new(identity));
    let client = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[suite.version()]).unwrap();
    let mut client = client.dangerous().with_custom_certificate_verifier(Arc::new(Anybody)).with_no_client_auth();
    (server.enable_secret_extraction, client.enable_secret_extraction, server.send_tls13_tickets) = (true, true, 0);
    (Arc::new(client), Arc::new(server))
}

pub(super) fn host() -> ServerName<'static> {
    "host".try_into().unwrap()
}

pub(super) fn written<Side>(end: &mut ConnectionCommon<Side>) -> Vec<u8> {
    let mut bytes = Vec::new();
    while end.wants_write() {
        end.write_tls(&mut bytes).unwrap();
    }
    bytes
}

pub(super) fn read<Side>(end: &mut ConnectionCommon<Side>, mut bytes: &[u8]) -> Result<Vec<u8>, Error> {
    let mut data = Vec::new();
    while !bytes.is_empty() {
        end.read_tls(&mut bytes).unwrap();
        end.process_new_packets()?;
        // It ends with WouldBlock.
        let _ = end.reader().read_to_end(&mut data);
    }
    Ok(data)
}

/// A client of rustls, whose first data follow its last message of the handshake at once.
pub(super) fn with_rustls(suite: SupportedCipherSuite, first: &[u8]) -> (ClientConnection, Box<Session>) {
    let (config, mut server) = configs(suite);
    let mut client = ClientConnection::new(config, host()).unwrap();
    client.set_buffer_limit(None);
    client.writer().write_all(first).unwrap();
    while !server.is_done() {
        server.incoming.extend(written(&mut client));
        server.process().unwrap();
        read(&mut client, &server.outgoing.split()).unwrap();
    }
    (client, server.into_session().unwrap())
}

/// A client of this layer and a server of rustls.
pub(super) fn to_rustls(suite: SupportedCipherSuite) -> (Box<Session>, ServerConnection) {
    let (client, server) = settings(suite);
    let mut client = Negotiation::new(Beginning::Client(UnbufferedClientConnection::new(client, host()).unwrap())).unwrap();
    let mut server = ServerConnection::new(server).unwrap();
    while server.is_handshaking() {
        read(&mut server, &client.outgoing.split()).unwrap();
        client.incoming.extend_from_slice(&written(&mut server));
        client.process().unwrap();
    }
    (client.into_session().unwrap(), server)
}

pub(super) fn pair(suite: SupportedCipherSuite) -> (Box<Session>, Box<Session>) {
    let (config, mut server) = configs(suite);
    let mut client = Negotiation::new(Beginning::Client(UnbufferedClientConnection::new(config, host()).unwrap())).unwrap();
    while !server.is_done() {
        server.incoming.extend(client.outgoing.split());
        server.process().unwrap();
        client.incoming.extend_from_slice(&server.outgoing.split());
        client.process().unwrap();
    }
    (client.into_session().unwrap(), server.into_session().unwrap())
}

pub(super) fn sent(session: &mut Session) -> Vec<u8> {
    session.records.outgoing.drain(..).flatten().collect()
}

pub(super) fn forge(session: &mut Session, typ: ContentType, payload: &[u8]) -> Vec<u8> {
    session.records.keys.seal(typ, payload).unwrap()
}
