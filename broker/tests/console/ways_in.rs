//! Every way in, by every way to log in: a user to whom a topic is denied gets neither its records nor its name, and another gets both.
//!
//! Both users may do everything else, so only the denial stands between them and the topic.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use coreline_registry::SchemaType;
use coreline_testkit::kdc::{Kdc, SERVICE};
use coreline_testkit::{Broker, cli, needs};
use serde_json::{Value, json};

use crate::CORELINE;
use crate::certificates::Authority;
use crate::provider::{EXPECTED, Signer};
use crate::visitor::{Node, Page};

const NAME: &str = "secret-plans";
/// In the topic's record, and in its schema.
const CONTENT: &str = "hushhush";
/// A topic that both may use. It shows that the denied user has got in.
const OPEN: &str = "open-news";

/// What a client shows at each kind of port.
#[derive(Default)]
struct Login {
    listener: &'static str,
    /// For Kafka's port.
    properties: String,
    /// The options of curl.
    http: Vec<String>,
    /// The fields of the console's form.
    form: Vec<String>,
}

/// What came back for requests that name no topic, and for requests for the topic.
type Seen = (String, String);
/// A name, the ways to log in that it takes, and the visit.
type Way = (&'static str, fn(&str) -> bool, fn(&Site, &Login) -> Seen);

const WAYS: [Way; 7] = [
    ("Kafka's port", |_| true, Site::kafka),
    ("the console", is_password_or_oauth, Site::console),
    ("HTTP", is_password_or_oauth, |site, login| site.http(login, &["/topics", "/groups/g/offsets"], "/topics/NAME/partitions/0/records")),
    ("the registry", is_password_or_oauth, |site, login| site.http(login, &["/subjects", "/schemas"], "/schemas/ids/1")),
    ("the admin port", is_password, Site::admin),
    ("a backup", |_| true, Site::backup),
    ("a copy", |_| true, Site::copy),
];

fn is_password(kind: &str) -> bool {
    kind.starts_with("SCRAM") || kind == "PLAIN"
}

fn is_password_or_oauth(kind: &str) -> bool {
    is_password(kind) || kind.starts_with("OAuth")
}

struct Site {
    node: Node,
    /// The target of copies.
    other: Node,
    authority: Authority,
    signer: Signer,
    kdc: Option<Kdc>,
}

impl Site {
    fn start() -> Site {
        let (authority, signer, kdc) = (Authority::new("ca"), Signer::ec("one"), Kdc::start("WAYS.TEST", 3600));
        let keystore = authority.issue("node", "/CN=node").keystore;
        std::fs::write(authority.path("keys"), signer.published()).unwrap();
        let gssapi = kdc.as_ref().map(|kdc| kdc.add(SERVICE)).map(|_| ",GSSAPI").unwrap_or_default();
        let file = format!(
            "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://localhost:0,SSL://localhost:0\nsuper.users=User:ANONYMOUS\nauthorization.mode=on\n\
             sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN,OAUTHBEARER{gssapi}\nconnection.failed.authentication.delay.ms=0\n\
             sasl.oauthbearer.jwks.endpoint.url=file:{}\nsasl.oauthbearer.groups.claim.name=groups\n{}\n\
             ssl.keystore.location={keystore}\nssl.truststore.location={}\nssl.client.auth=required\nssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/\n\
             admin.ssl.keystore.location={keystore}\nhttp.listen=127.0.0.1:0\noffsets.topic.num.partitions=1\n{}",
            authority.path("keys").display(),
            EXPECTED.join("\n"),
            authority.truststore(),
            kdc.iter().map(|kdc| kdc.server_properties("sasl_plaintext")).collect::<String>(),
        );
        let (home, mut command) = (coreline_testkit::dir(), coreline_testkit::command(CORELINE));
        std::fs::write(home.path().join("server.properties"), file).unwrap();
        command.current_dir(&home).envs(kdc.iter().flat_map(Kdc::environment));
        command.args("serve --config server.properties --shards 1 --admin-listen 127.0.0.1:0 --set journal.memory.dir=".split(' '));
        let node = Node { broker: Broker::run(command), home };

        for user in ["ann", "eve"] {
            node.add_user(user, "--admin");
        }
        // By a prefix, because both may list the rules.
        for rule in ["eve --deny all --topic sec*", "Group:temps --deny all --topic sec*"] {
            node.run(&format!("acl add {rule}"), "");
        }
        for (topic, value) in [(NAME, CONTENT), (OPEN, "news")] {
            node.run(&format!("produce {topic} --create -v {value}"), "");
            node.run(&format!("group reset g --to 0 --topic {topic} --execute"), "");
            node.register(
                &format!("{topic}-value"),
                SchemaType::Avro,
                &format!(r#"{{"type":"record","name":"{value}","fields":[]}}"#),
                &[],
            );
        }
        let other = Node::start(&["authorization.mode=off"]);
        Site { node, other, authority, signer, kdc }
    }

    /// For each way to log in: its name, the login of a user who may read the topic, and that of one who may not.
    fn logins(&self) -> Vec<(&'static str, [Login; 2])> {
        let sasl = |properties: String| Login { listener: "SASL_PLAINTEXT", properties, ..Login::default() };
        let basic = |user: &str, password: &str, login: Login| Login {
            http: vec!["-u".into(), format!("{user}:{password}")],
            form: vec![format!("user={user}"), format!("password={password}")],
            ..login
        };
        let password = |mechanism: &str, user: &str| {
            let lines = format!("sasl.mechanism={mechanism}\nsasl.username={user}\nsasl.password=password of {user}\n");
            basic(user, &format!("password of {user}"), sasl(lines))
        };
        let oauth = |file: &str, user: &str, claims: Value| {
            let (token, path) = (self.signer.token_with(user, 3600, claims), self.authority.path(file));
            std::fs::write(&path, &token).unwrap();
            let lines = format!("sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file:{}\n", path.display());
            Login { http: vec!["--oauth2-bearer".into(), token.clone()], form: vec![format!("bearer={token}")], ..sasl(lines) }
        };
        let staff = || oauth("staff", "ann", json!({ "groups": ["staff"] }));
        let token = |user: &str| {
            let made: Value = serde_json::from_str(&self.node.run_as(user, "token create --json").ok()).unwrap();
            let [id, hmac] = ["id", "hmac"].map(|key| made.get(0).unwrap_or(&made)[key].as_str().unwrap().to_owned());
            let jaas = format!("a.ScramLoginModule required username=\"{id}\" password=\"{hmac}\" tokenauth=\"true\";");
            basic(&id, &hmac, sasl(format!("sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={jaas}\n")))
        };
        let certificate = |user: &str| {
            let keystore = self.authority.issue(user, &format!("/CN={user}")).keystore;
            let properties = format!("ssl.keystore.location={keystore}\nssl.ca.location={}\n", self.authority.truststore());
            Login { listener: "SSL", properties, http: vec!["--cert".into(), keystore], form: Vec::new() }
        };
        let users = ["ann", "eve"];
        let mut all =
            Vec::from_iter(["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"].map(|kind| (kind, users.map(|user| password(kind, user)))));
        all.extend([
            ("OAuth", [staff(), oauth("eve", "eve", json!({ "groups": [] }))]),
            ("OAuth with a group", [staff(), oauth("temps", "ann", json!({ "groups": "staff,temps" }))]),
            ("OAuth without the claim", [staff(), oauth("bare", "ann", json!({}))]),
            ("a delegation token", users.map(token)),
            ("a certificate", users.map(certificate)),
        ]);
        let ticket = |kdc: &Kdc, user| {
            kdc.add(user);
            sasl(kdc.client_properties(user))
        };
        all.extend(self.kdc.iter().map(|kdc| ("Kerberos", users.map(|user| ticket(kdc, user)))));
        all
    }

    /// Writes the client's file.
    fn properties(&self, login: &Login) -> (String, PathBuf) {
        let port = self.node.broker.log.wait_for(&format!("listener {} on ", login.listener)).unwrap();
        let file = self.authority.path("client.properties");
        std::fs::write(&file, format!("security.protocol={}\n{}", login.listener, login.properties)).unwrap();
        (format!("localhost:{}", port.trim().rsplit(':').next().unwrap()), file)
    }

    /// All that a command says, whether it fails or not.
    fn says(&self, brokers: &str, line: &str) -> String {
        let mut command = cli::command(CORELINE, brokers, &Vec::from_iter(line.split(' ')));
        let ran = cli::feed(command.envs(self.kdc.iter().flat_map(Kdc::environment)), b"");
        ran.out + &ran.err
    }

    fn run(&self, login: &Login, lines: &[&str]) -> String {
        let (address, file) = self.properties(login);
        lines.iter().map(|line| self.says(&address, &format!("{} -F {}", line.replace("NAME", NAME), file.display()))).collect()
    }

    fn curl(&self, origin: &str, paths: &[&str], options: &[String]) -> String {
        let (mut command, jar) = (Command::new("curl"), self.authority.path("jar"));
        command.args(["-si", "--noproxy", "*", "--cacert", &self.authority.truststore(), "-H", &format!("Origin: {origin}")]);
        command
            .arg("-b")
            .arg(&jar)
            .arg("-c")
            .arg(&jar)
            .args(options)
            .args(paths.iter().map(|path| origin.to_owned() + &path.replace("NAME", NAME)));
        String::from_utf8_lossy(&command.stdin(Stdio::null()).output().unwrap().stdout).into_owned()
    }

    fn kafka(&self, login: &Login) -> Seen {
        let lists = ["topic list", "group describe g", "cluster logdirs --partitions", "schema list"];
        (self.run(login, &lists), self.run(login, &["consume NAME -e"]))
    }

    fn console(&self, login: &Login) -> Seen {
        let origin = format!("https://{}", self.node.visitor().address);
        let _ = std::fs::remove_file(self.authority.path("jar"));
        let token = format!("token={}", Page(self.curl(&origin, &["/login"], &[])).token());
        let fields = login.form.iter().chain([&token]).flat_map(|field| ["--data-urlencode".to_owned(), field.clone()]);
        self.curl(&origin, &["/login"], &Vec::from_iter(fields));
        let lists = ["/", "/topics", "/groups", "/group?group=g", "/schemas", "/node/partitions?node=1", "/latency", "/balance"];
        let reads = ["/records?topic=NAME", "/record/download?topic=NAME&partition=0&offset=0", "/topic/schemas?topic=NAME"];
        (self.curl(&origin, &lists, &login.http), self.curl(&origin, &reads, &login.http))
    }

    fn http(&self, login: &Login, lists: &[&str], read: &str) -> Seen {
        let origin = self.node.broker.log.wait_for("schemas and records on ").unwrap();
        let origin = origin.split_whitespace().next().unwrap();
        // Records come in base64.
        let read = self.curl(origin, &[read], &login.http).replace(coreline_cli::coding::base64(CONTENT.as_bytes()).as_str(), CONTENT);
        (self.curl(origin, lists, &login.http), read)
    }

    fn admin(&self, login: &Login) -> Seen {
        let paths = ["/metrics", "/metrics/node", "/metrics/brief", "/cluster/health", "/health", "/ready"];
        (self.curl(&format!("https://{}", self.node.broker.admin), &paths, &login.http), String::new())
    }

    fn backup(&self, login: &Login) -> Seen {
        let place = coreline_testkit::dir();
        let said = self.run(login, &[&format!("backup create {}", place.path().display())]);
        let files = contents(place.path());
        (said + &files, files)
    }

    fn copy(&self, login: &Login) -> Seen {
        let ((address, file), target) = (self.properties(login), self.other.broker.addr.to_string());
        let migrate = format!("migrate --from {address} --from-config {} --without-acls", file.display());
        (self.says(&target, &format!("{migrate} --dry-run")), String::new())
    }
}

fn contents(path: &Path) -> String {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| contents(&entry.unwrap().path())).collect(),
        Err(_) => String::from_utf8_lossy(&std::fs::read(path).unwrap()).into_owned(),
    }
}

#[test]
fn a_denied_user_gets_neither_records_nor_name_by_any_way_in_and_any_login() {
    needs!("openssl", "curl");
    let site = Site::start();
    let (mut faults, nobody) = (Vec::new(), Login { listener: "SASL_PLAINTEXT", ..Login::default() });
    let logins = site.logins();
    for (way, takes, visit) in WAYS {
        let mut expect = |who: &str, login: &Login, is_in: bool, is_allowed: bool| {
            let (listed, read) = visit(&site, login);
            let has_records = !["the admin port", "a copy"].contains(&way);
            // A backup or a copy that would lack a topic is refused as a whole.
            let has_got_in = listed.contains(OPEN) || listed.contains("the user lacks permissions");
            let found = [has_got_in, listed.contains(NAME), (listed.clone() + &read).contains(CONTENT)];
            if found != [is_in, is_allowed, is_allowed && has_records] {
                let line = listed.lines().find(|line| line.contains(NAME)).unwrap_or(&listed);
                faults.push(format!("{way}, {who}: the login, the name and the records are {found:?}: {line:.600} / {read:.300}"));
            }
        };
        expect("no login", &nobody, false, false);
        for (kind, [allowed, denied]) in &logins {
            expect(&format!("{kind}, allowed"), allowed, takes(kind), takes(kind));
            expect(&format!("{kind}, denied"), denied, takes(kind), false);
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
