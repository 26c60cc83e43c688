//! Broker settings for TLS, SASL and delegation tokens.

use super::subject::subject;
use crate::config::key::{Spec, Unit};
use crate::config::sasl::{ALGORITHMS, check_claim, check_jaas};

subject! {
    /// Listeners that other hosts may use without authentication or encryption, on purpose: the broker does not warn of them or refuse
    /// to start. `ADMIN` is `admin.listen`, `CONSOLE` the console, `HTTP` is `http.listen`, `CLUSTER` the port between nodes.
    /// Coreline's own.
    insecure_listeners: Option<Vec<String>> = "insecure.listeners" => Spec::unset();
    /// File with the private key and the certificate chain of TLS listeners: PEM, PKCS12 or JKS. It is read again when it changes.
    ssl_keystore_location: Option<String> = "ssl.keystore.location" => Spec::unset().per_listener();
    /// Password of a keystore in PKCS12 or JKS; also of those for the port between nodes and the admin listener.
    ssl_keystore_password: Option<String> = "ssl.keystore.password" => Spec::unset().per_listener().sensitive().only_when_set();
    /// Password of the private key, if it is encrypted PEM or has another password than its keystore.
    ssl_key_password: Option<String> = "ssl.key.password" => Spec::unset().per_listener().sensitive().only_when_set();
    /// The private key itself, in PEM, instead of `ssl.keystore.location`.
    ssl_keystore_key: Option<String> = "ssl.keystore.key" => Spec::unset().per_listener().sensitive();
    /// The certificate chain of `ssl.keystore.key`, in PEM.
    ssl_keystore_certificate_chain: Option<String> = "ssl.keystore.certificate.chain" => Spec::unset().per_listener();
    /// Format of the keystore. Accepted, has no effect: the content decides. Diverges: Kafka's default is JKS.
    ssl_keystore_type: String = "ssl.keystore.type" => Spec::new("PEM").per_listener();
    /// File with the CAs whose client certificates are accepted: PEM, PKCS12 or JKS. It is read again when it changes.
    ssl_truststore_location: Option<String> = "ssl.truststore.location" => Spec::unset().per_listener();
    /// Password of a truststore in PKCS12 or JKS; also of those for the port between nodes and an identity provider.
    ssl_truststore_password: Option<String> = "ssl.truststore.password" => Spec::unset().per_listener().sensitive().only_when_set();
    /// The certificates of these CAs themselves, in PEM, instead of `ssl.truststore.location`.
    ssl_truststore_certificates: Option<String> = "ssl.truststore.certificates" => Spec::unset().per_listener();
    /// Format of the truststore. Accepted, has no effect: the content decides. Diverges: Kafka's default is JKS.
    ssl_truststore_type: String = "ssl.truststore.type" => Spec::new("PEM").per_listener();
    /// Whether clients show a certificate. On an SSL listener it says who they are; without one a client is `User:ANONYMOUS`. As in
    /// Kafka, a SASL_SSL listener follows only its own value. The broker does not start if `required` applies to no listener.
    ssl_client_auth: String = "ssl.client.auth" => Spec::new("none").one_of_any_case(&["required", "requested", "none"]).per_listener();
    /// Rules that make a user's name of a certificate's subject: `RULE:PATTERN/REPLACEMENT/`, with `L` or `U` at the end for lower or
    /// upper case, or `DEFAULT` for the whole subject. The first rule that matches applies; without one the client is refused.
    ssl_principal_mapping_rules: String = "ssl.principal.mapping.rules" => Spec::new("DEFAULT").per_listener();
    /// Versions of TLS. Those before 1.2 are never used.
    ssl_enabled_protocols: Vec<String> = "ssl.enabled.protocols" => Spec::new("TLSv1.2,TLSv1.3").per_listener();
    /// Cipher suites under their Java names, the preferred one first; by default all with AES-GCM or ChaCha20-Poly1305 and forward
    /// secrecy. Others are never used.
    ssl_cipher_suites: Vec<String> = "ssl.cipher.suites" => Spec::new("").per_listener();

    /// How clients log in on SASL listeners: any of SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER and GSSAPI (Kerberos). Diverges:
    /// Kafka's default is GSSAPI. Here that is added to the default of a listener with a Kerberos JAAS line or service name.
    sasl_enabled_mechanisms: Vec<String> = "sasl.enabled.mechanisms" => Spec::new("SCRAM-SHA-256,SCRAM-SHA-512").per_listener();
    /// For GSSAPI, a line for `Krb5LoginModule` with `keyTab` and `principal`, usually as `listener.name.NAME.gssapi.sasl.jaas.config`.
    /// Other modules are ignored, and a list of users is refused: users are created with `coreline user create`.
    sasl_jaas_config: Option<String> = "sasl.jaas.config" => Spec::unset().per_listener().sensitive().check(check_jaas);
    /// The first part of the broker's Kerberos principal. If the JAAS line names no principal, tickets for this service are accepted for
    /// every host that the keytab has a key for.
    sasl_kerberos_service_name: Option<String> = "sasl.kerberos.service.name" => Spec::unset().per_listener().only_when_set();
    /// Rules that make a user's name of a Kerberos principal, in Kafka's syntax. `DEFAULT` gives the first component of a principal of
    /// the default realm. The first rule that matches applies; without one the client is refused.
    sasl_kerberos_principal_to_local_rules: Vec<String> = "sasl.kerberos.principal.to.local.rules" =>
        Spec::new("DEFAULT").per_listener().only_when_set();
    /// Time after which a SASL client must authenticate again on its connection; 0 never, unless its token ends.
    connections_max_reauth_ms: i64 = "connections.max.reauth.ms" => Spec::new("0").unit(Unit::Ms).per_listener();
    /// Time before a failed login is answered.
    connection_failed_authentication_delay_ms: i32 = "connection.failed.authentication.delay.ms" =>
        Spec::new("100").at_least(0).unit(Unit::Ms);
    /// Where the public keys (JWKS) for OAUTHBEARER are: `https://HOST/PATH` or `file:PATH`.
    sasl_oauthbearer_jwks_endpoint_url: Option<String> = "sasl.oauthbearer.jwks.endpoint.url" => Spec::unset().per_listener();
    /// Truststore with the CAs for that address; by default the system's. Coreline's own.
    sasl_oauthbearer_jwks_truststore_location: Option<String> = "sasl.oauthbearer.jwks.truststore.location" =>
        Spec::unset().per_listener();
    /// How often the keys are read again. A token with an unknown key causes a read too, at most once a minute.
    sasl_oauthbearer_jwks_endpoint_refresh_ms: i64 = "sasl.oauthbearer.jwks.endpoint.refresh.ms" =>
        Spec::new("3600000").at_least(100).unit(Unit::Ms).per_listener();
    /// First pause before a failed read of the keys is repeated; it doubles each time.
    sasl_oauthbearer_jwks_endpoint_retry_backoff_ms: i64 = "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms" =>
        Spec::new("100").range(1, 3_600_000).unit(Unit::Ms).per_listener();
    /// The longest of these pauses, and how long a start without kept keys tries before it fails.
    sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms: i64 = "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms" =>
        Spec::new("10000").range(0, 3_600_000).unit(Unit::Ms).per_listener();
    /// The claim `iss` of accepted tokens. Required for OAUTHBEARER.
    sasl_oauthbearer_expected_issuer: Option<String> = "sasl.oauthbearer.expected.issuer" => Spec::unset().per_listener();
    /// The claim `aud` of accepted tokens has one of these. Required for OAUTHBEARER.
    sasl_oauthbearer_expected_audience: Option<Vec<String>> = "sasl.oauthbearer.expected.audience" => Spec::unset().per_listener();
    /// Lets OAUTHBEARER do without `sasl.oauthbearer.expected.audience`, for tokens that have no `aud`. Then every token of the issuer
    /// is accepted, also one for another service.
    sasl_oauthbearer_allow_unverified_audience: bool = "sasl.oauthbearer.allow.unverified.audience" =>
        Spec::new("false").per_listener().only_when_set();
    /// The claim of a token that has the user's name.
    sasl_oauthbearer_sub_claim_name: String = "sasl.oauthbearer.sub.claim.name" => Spec::new("sub").per_listener();
    /// The claim of a token that lists the user's groups; dots lead into nested objects, and `$.groups` means `groups`. Only with it
    /// do ACLs and `super.users` for `Group:NAME` give rights. Coreline's own.
    sasl_oauthbearer_groups_claim_name: Option<String> = "sasl.oauthbearer.groups.claim.name" =>
        Spec::unset().check(check_claim).per_listener();
    /// A token without that claim has no groups. Otherwise every DENY for a group applies to it. Set this only if the provider leaves
    /// out nothing but an empty list, whatever scopes a client asks for. Coreline's own.
    sasl_oauthbearer_groups_claim_optional: bool = "sasl.oauthbearer.groups.claim.optional" => Spec::new("false").per_listener();
    /// Tolerated difference between the clocks of the identity provider and the broker.
    sasl_oauthbearer_clock_skew_seconds: i32 = "sasl.oauthbearer.clock.skew.seconds" =>
        Spec::new("30").at_least(0).unit(Unit::Seconds).per_listener();
    /// The algorithms with which tokens may be signed. Coreline's own.
    sasl_oauthbearer_algorithms: Vec<String> = "sasl.oauthbearer.algorithms" =>
        Spec::new("RS256,RS384,RS512,PS256,PS384,PS512,ES256,ES384,ES512,EdDSA").list_of(ALGORITHMS, false).per_listener();
    /// With false this node neither issues delegation tokens nor lets anybody in with one. Coreline's own.
    delegation_token_enable: bool = "delegation.token.enable" => Spec::new("true").only_when_set();
    /// Key of the delegation tokens, the same on all nodes; another key ends all tokens. Diverges: without it tokens work too, with a
    /// secret in the metadata log.
    delegation_token_secret_key: Option<String> = "delegation.token.secret.key" => Spec::unset().sensitive();
    /// Time after which a delegation token ends unless it is renewed.
    delegation_token_expiry_time_ms: i64 = "delegation.token.expiry.time.ms" => Spec::new("86400000").at_least(1).unit(Unit::Ms);
    /// Time after which a delegation token ends at the latest.
    delegation_token_max_lifetime_ms: i64 = "delegation.token.max.lifetime.ms" => Spec::new("604800000").at_least(1).unit(Unit::Ms);
    /// File with `NAME:PASSWORD` of the first administrator. It is used once in the life of a cluster. Coreline's own.
    bootstrap_user_file: Option<String> = "bootstrap.user.file" => Spec::unset();
    /// Path of the Unix socket for `--local`; by default `operator.sock` in the data directory. Coreline's own.
    operator_socket: Option<String> = "operator.socket" => Spec::unset();
}
