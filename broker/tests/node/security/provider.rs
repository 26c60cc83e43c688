//! An identity provider for tests: it signs tokens, and serves its keys over https on the loopback address.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self, EcdsaKeyPair, KeyPair, RsaKeyPair, RsaPublicKeyComponents};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use coreline_cli::tls::pem::Pem;
use rustls::sign::SingleCertAndKey;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use super::certificates::Authority;

/// What a broker expects of this provider's tokens.
pub(crate) const EXPECTED: [&str; 2] =
    ["sasl.oauthbearer.expected.issuer=https://provider.test", "sasl.oauthbearer.expected.audience=kafka"];

/// A key with its id.
pub(crate) enum Signer {
    Rsa(&'static str, Box<RsaKeyPair>),
    Ec(&'static str, Box<EcdsaKeyPair>),
}

impl Signer {
    pub(crate) fn rsa(id: &'static str, authority: &Authority) -> Signer {
        authority.openssl("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out rsa.key", &[]);
        authority.openssl("pkcs8 -topk8 -nocrypt -in rsa.key -outform DER -out rsa.der", &[]);
        Signer::Rsa(id, Box::new(RsaKeyPair::from_pkcs8(&std::fs::read(authority.path("rsa.der")).unwrap()).unwrap()))
    }

    pub(crate) fn ec(id: &'static str) -> Signer {
        let (algorithm, random) = (&signature::ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let key = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        Signer::Ec(id, Box::new(EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref()).unwrap()))
    }

    /// A key set with only this key.
    pub(crate) fn published(&self) -> String {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let key = match self {
            Signer::Rsa(id, pair) => {
                let RsaPublicKeyComponents::<Vec<u8>> { n, e } = pair.public_key().into();
                json!({"kty": "RSA", "kid": id, "use": "sig", "alg": "RS256", "n": text(&n), "e": text(&e)})
            }
            Signer::Ec(id, pair) => {
                let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
                json!({"kty": "EC", "crv": "P-256", "kid": id, "x": text(x), "y": text(y)})
            }
        };
        json!({ "keys": [key] }).to_string()
    }

    /// A token of a user that ends after so many seconds.
    pub(crate) fn token(&self, user: &str, seconds: i64) -> String {
        self.token_with(user, seconds, json!({}))
    }

    /// The same with further claims.
    pub(crate) fn token_with(&self, user: &str, seconds: i64, more: Value) -> String {
        let now = coreline_dataplane::time::now_ms() / 1000;
        let mut claims = json!({"iss": "https://provider.test", "aud": "kafka", "sub": user, "iat": now - 3600, "exp": now + seconds});
        claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let signed = |header: Value| [&header, &claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let (signed, signature) = match self {
            Signer::Rsa(id, pair) => {
                let (signed, mut signature) = (signed(json!({"alg": "RS256", "kid": id})), vec![0; 256]);
                pair.sign(&signature::RSA_PKCS1_SHA256, &SystemRandom::new(), signed.as_bytes(), &mut signature).unwrap();
                (signed, signature)
            }
            Signer::Ec(id, pair) => {
                let signed = signed(json!({"alg": "ES256", "kid": id}));
                let signature = pair.sign(&SystemRandom::new(), signed.as_bytes()).unwrap().as_ref().to_vec();
                (signed, signature)
            }
        };
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

/// A server that gives the same answer to every request.
pub(crate) struct KeyServer {
    pub(crate) url: String,
    /// The answer, and the number of requests so far.
    state: Arc<Mutex<(String, usize)>>,
}

impl KeyServer {
    pub(crate) fn start(authority: &Authority) -> KeyServer {
        let pem = Pem::read(&authority.issue("provider", "/CN=provider").keystore).unwrap();
        let config = ServerConfig::builder_with_provider(Arc::new(coreline_cli::tls::provider())).with_safe_default_protocol_versions();
        let config =
            config.unwrap().with_no_client_auth().with_cert_resolver(Arc::new(SingleCertAndKey::from(pem.identity(&pem).unwrap())));
        let (config, listener) = (Arc::new(config), TcpListener::bind("127.0.0.1:0").unwrap());
        let server = KeyServer { url: format!("https://{}/keys", listener.local_addr().unwrap()), state: Arc::default() };
        let state = Arc::clone(&server.state);
        std::thread::spawn(move || {
            let mut kept = Vec::new();
            for socket in listener.incoming().flatten() {
                let mut stream = StreamOwned::new(ServerConnection::new(Arc::clone(&config)).unwrap(), socket);
                let head: Vec<_> = BufReader::new(&mut stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
                if head.first().is_some_and(|line| line == "GET /keys HTTP/1.1") {
                    let mut state = state.lock().unwrap();
                    state.1 += 1;
                    let _ = stream.write_all(state.0.as_bytes()).and_then(|()| stream.flush());
                    // As servers do that ignore `Connection: close`.
                    kept.extend(state.0.contains("keep-alive").then_some(stream));
                }
            }
        });
        server
    }

    /// `status` may be followed by headers.
    pub(crate) fn answer(&self, status: &str, body: &str) {
        self.answer_with(format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len()));
    }

    pub(crate) fn answer_with(&self, whole: String) {
        self.state.lock().unwrap().0 = whole;
    }

    pub(crate) fn requests(&self) -> usize {
        self.state.lock().unwrap().1
    }
}
