//! `Registry`: reads from another schema registry through Confluent's REST API. Blocks.
//!
//! Only the given addresses are contacted: neither redirects nor proxies are followed. No message contains a password or a token.

use std::fmt;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use base64::Engine;
use coreline_auth::pem::Pem;
use coreline_auth::secret::Secret;
use coreline_auth::trust::Trust;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use rustls::pki_types::ServerName;
use serde_json::Value;
use ureq::Agent;
use ureq::http::Uri;

/// How to reach a registry.
#[derive(Clone, Debug)]
pub struct RegistrySettings {
    /// As `schema.registry.url`: `http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]`, or several of them with commas between.
    pub urls: String,
    /// `USER:PASSWORD` for a Basic login. It overrides the login in an address.
    pub user_info: Option<Secret>,
    /// The token for a Bearer login. It overrides a Basic login.
    pub token: Option<Secret>,
    /// The file with the authorities to trust; without it, those of the system.
    pub truststore: Option<String>,
    /// The file with the client's certificate and key, for a registry that asks for one.
    pub keystore: Option<String>,
    /// Longest time for one request to one address.
    pub timeout: Duration,
    /// Longest answer.
    pub answer_bytes_max: u64,
}

impl RegistrySettings {
    /// Without a login beside that in the address, with 30 s and 64 MiB for an answer.
    pub fn new(urls: &str) -> RegistrySettings {
        RegistrySettings {
            urls: urls.to_owned(),
            user_info: None,
            token: None,
            truststore: None,
            keystore: None,
            timeout: Duration::from_secs(30),
            answer_bytes_max: 64 << 20,
        }
    }
}

/// Why a request has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RegistryError {
    /// The HTTP status; `None` if no usable answer came.
    pub status: Option<u16>,
    /// The `error_code` of the answer, such as 40403.
    pub code: Option<i64>,
    /// A sentence that names the registry and the cause.
    pub message: String,
}

impl RegistryError {
    /// The registry has answered that it has no such subject, version, schema or setting.
    pub fn is_not_found(&self) -> bool {
        self.status == Some(404)
    }

    /// The same request may succeed later.
    pub fn is_passing(&self) -> bool {
        matches!(self.status, None | Some(408 | 429 | 500..))
    }
}

/// A client of one registry, which may have several addresses.
pub struct Registry {
    servers: Vec<Server>,
    /// The server that answered last, and is asked first.
    preferred: AtomicUsize,
    answer_bytes_max: u64,
}

struct Server {
    /// Without the login, and without a slash at its end.
    url: String,
    authorization: Option<Secret>,
    agent: Agent,
}

impl Registry {
    /// Checks the settings and reads their files. It does not connect.
    pub fn new(settings: &RegistrySettings) -> Result<Registry, String> {
        let urls = settings.urls.split(',').map(str::trim).filter(|url| !url.is_empty());
        let servers = urls.map(|url| Server::new(url, settings)).collect::<Result<Vec<_>, _>>()?;
        if servers.is_empty() {
            return Err("the address of the schema registry is empty".into());
        }
        Ok(Registry { servers, preferred: AtomicUsize::new(0), answer_bytes_max: settings.answer_bytes_max })
    }

    /// The JSON at a path such as `/schemas/ids/7?deleted=true`. Names in it must be [`Registry::escape`]d.
    /// Each address is tried once; repeating a passing error is left to the caller.
    pub fn get(&self, path: &str) -> Result<Value, RegistryError> {
        let first = self.preferred.load(Relaxed);
        let mut result = self.servers[first].get(path, self.answer_bytes_max);
        for step in 1..self.servers.len() {
            if !result.as_ref().is_err_and(RegistryError::is_passing) {
                break;
            }
            let next = (first + step) % self.servers.len();
            self.preferred.store(next, Relaxed);
            result = self.servers[next].get(path, self.answer_bytes_max);
        }
        result
    }

    /// A subject as one segment of a path, or as the value of a parameter.
    pub fn escape(name: &str) -> String {
        const WITH_DOTS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');
        const WITHOUT_DOTS: &AsciiSet = &WITH_DOTS.remove(b'.');
        // Servers and proxies resolve `.` and `..` in a path.
        utf8_percent_encode(name, if name.bytes().all(|byte| byte == b'.') { WITH_DOTS } else { WITHOUT_DOTS }).to_string()
    }
}

/// The addresses without their logins.
impl fmt::Display for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.servers.iter().map(|server| server.url.as_str()).collect::<Vec<_>>().join(","))
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Registry({self})")
    }
}

impl Server {
    fn new(given: &str, settings: &RegistrySettings) -> Result<Server, String> {
        let (url, own_login) = without_login(given);
        let wrong = || format!("'{url}' is not the address of a schema registry; write http://HOST:PORT or https://HOST:PORT");
        let uri: Uri = url.parse().map_err(|_| wrong())?;
        let host = uri.host().filter(|host| !host.is_empty() && uri.query().is_none()).ok_or_else(wrong)?;
        let tls = match uri.scheme_str() {
            Some("http") => None,
            Some("https") => {
                let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| wrong())?;
                let trust = settings.truststore.as_ref().map_or_else(coreline_auth::system_trust, |file| Trust::new(&Pem::read(file)?))?;
                let identity = settings.keystore.as_ref().map(|file| Pem::read(file).and_then(|pem| pem.identity(&pem))).transpose()?;
                Some((coreline_auth::client_config(trust, identity)?, name))
            }
            _ => return Err(wrong()),
        };
        let basic = |login: &[u8]| Secret::new(format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(login)));
        let authorization = match (&settings.token, &settings.user_info) {
            (Some(token), _) if !token.expose().iter().all(u8::is_ascii_graphic) => {
                return Err("the token for the schema registry has a space or a character that is not ASCII".into());
            }
            (Some(token), _) => Some(Secret::new([b"Bearer ", token.expose()].concat())),
            (None, Some(login)) => Some(basic(login.expose())),
            (None, None) => own_login.as_deref().map(basic),
        };
        let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false).user_agent("coreline");
        let config = config.accept("application/vnd.schemaregistry.v1+json, application/json").timeout_global(Some(settings.timeout));
        Ok(Server { url, authorization, agent: crate::agent(config.build(), tls) })
    }

    fn get(&self, path: &str, bytes_max: u64) -> Result<Value, RegistryError> {
        let failed = |status, code, why: &str| RegistryError { status, code, message: format!("the registry at {} {why}", self.url) };
        let mut request = self.agent.get(format!("{}{path}", self.url));
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization.expose());
        }
        let mut answer = request.call().map_err(|error| failed(None, None, &format!("does not answer: {}", cause(error))))?;
        let status = answer.status().as_u16();
        let body = answer.body_mut().with_config().limit(bytes_max).read_to_vec().map_err(|error| match error {
            ureq::Error::BodyExceedsLimit(_) => failed(Some(status), None, &format!("answers {path} with more than {bytes_max} bytes")),
            error => failed(None, None, &format!("broke off its answer: {}", cause(error))),
        })?;
        let json = serde_json::from_slice::<Value>(&body);
        if status == 200 {
            return json.map_err(|why| failed(Some(status), None, &format!("answers {path} with something other than JSON ({why})")));
        }
        let json = json.unwrap_or_default();
        let said = json["message"].as_str().map(|text| format!(": {}", text.chars().take(300).collect::<String>().escape_debug()));
        let hint = match status {
            300..=399 => " (redirects are not followed; give the final address)",
            401 if self.authorization.is_none() => " (it needs a login)",
            401 => " (it refuses the login)",
            _ => "",
        };
        Err(failed(Some(status), json["error_code"].as_i64(), &format!("answers HTTP {status}{}{hint}", said.unwrap_or_default())))
    }
}

fn cause(error: ureq::Error) -> String {
    let error = error.into_io();
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref());
    tls.map_or_else(|| error.to_string(), |tls| coreline_auth::explain(tls, "the registry"))
}

/// The address alone, and its `USER:PASSWORD` with percent escapes resolved. The last `@` counts, because keys often have a bare `/`.
fn without_login(url: &str) -> (String, Option<Vec<u8>>) {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + 3));
    let (login, place) = rest.rsplit_once('@').map_or((None, rest), |(login, place)| (Some(login), place));
    (format!("{scheme}{}", place.trim_end_matches('/')), login.map(|login| percent_decode_str(login).collect()))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::thread::JoinHandle;

    use super::*;

    /// A server that answers one request, and returns its head in lower case.
    fn server(status: u16, body: &'static str) -> (String, JoinHandle<String>) {
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = port.local_addr().unwrap().to_string();
        let serve = move || {
            let (mut stream, _) = port.accept().unwrap();
            let head: Vec<String> = BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            let answer = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
            stream.write_all(answer.as_bytes()).unwrap();
            head.join("\n").to_lowercase()
        };
        (address, std::thread::spawn(serve))
    }

    #[test]
    fn the_login_of_an_address_is_sent_and_never_shown() {
        let (address, head) = server(404, r#"{"error_code":40403,"message":"Schema 7 not found"}"#);
        let registry = Registry::new(&RegistrySettings::new(&format!("http://ann:a/b%40@{address}/sr/"))).unwrap();
        let error = registry.get(&format!("/subjects/{}", Registry::escape("a/b.c"))).unwrap_err();
        assert_eq!(error.message, format!("the registry at http://{address}/sr answers HTTP 404: Schema 7 not found"));
        assert!(error.is_not_found() && error.code == Some(40403));
        let head = head.join().unwrap();
        assert!(head.starts_with("get /sr/subjects/a%2fb.c ") && head.contains("authorization: basic yw5uomevyka="), "{head}");
        for wrong in ["ann:secret@host:8081", "ftp://ann:secret@host", "http://ann:secret@", " , "] {
            assert!(!Registry::new(&RegistrySettings::new(wrong)).unwrap_err().contains("secret"));
        }
    }

    #[test]
    fn the_next_address_is_asked_when_one_is_unwell() {
        let ((unwell, _), (well, head)) = (server(503, ""), server(200, "[1]"));
        let urls = format!("http://{unwell}, http://{well}");
        let settings = RegistrySettings { token: Some(Secret::new("t0k")), ..RegistrySettings::new(&urls) };
        assert_eq!(Registry::new(&settings).unwrap().get("/subjects"), Ok(serde_json::json!([1])));
        assert!(head.join().unwrap().contains("authorization: bearer t0k"));
    }

    #[test]
    fn long_and_foreign_answers_are_refused() {
        for (body, why) in [("[1,2,3,4,5,6,7,8,9]", "more than 10 bytes"), ("<html>", "other than JSON")] {
            let settings = RegistrySettings { answer_bytes_max: 10, ..RegistrySettings::new(&format!("http://{}", server(200, body).0)) };
            let error = Registry::new(&settings).unwrap().get("/subjects").unwrap_err();
            assert!(error.message.contains(why) && !error.is_passing(), "{error}");
        }
    }
}
