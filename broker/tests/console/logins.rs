//! Logins and rights: the console allows a user what the command line allows, for as long as the broker knows that user.

use std::collections::BTreeSet;
use std::process::Command;

use coreline_testkit::{self as testkit, needs};

use crate::certificates::Authority;
use crate::provider::{EXPECTED, Signer};
use crate::visitor::{Node, Page, SECURED};

const PAGES: &[(&str, &str)] = &[
    ("/records?topic=t", "consume t -o 0 -n 1"),
    ("/records/download?topic=t&list=0.0", "consume t -o 0 -n 1"),
    ("/record?topic=t&partition=0&offset=0", "consume t -o 0 -n 1"),
    ("/record/download?topic=t&partition=0&offset=0", "consume t -o 0 -n 1"),
    ("/topic/partitions?topic=t", "offsets get t"),
    ("/topic/readers?topic=t", "offsets get t"),
    ("/topic/settings?topic=t", "topic describe t"),
    ("/group?group=g", "group describe g"),
    ("/latency", "cluster latency"),
    ("/balance", "cluster balance --status"),
    ("/access", "user list"),
    ("/access/acls", "acl list"),
    ("/access/quotas", "quota list"),
    ("/access/check?user=reader&name=t", "acl check reader read topic t"),
    ("/access/check?user=reader&name=t&groups=a;b", "acl check reader read topic t --member-of a --member-of b"),
];
/// Form, fields and command. Where a change cannot be made twice, each has its own object.
const CHANGES: &[(&str, &str, &str)] = &[
    ("create-topic", "topic=a", "topic create b"),
    ("produce", "topic=t&value=v&partition=0", "produce t -v v"),
    ("resend", "topic=t&partition=0&offset=0&target=a", "produce b -v v"),
    ("set-setting", "topic=t&setting=retention.ms&value=-1", "topic alter t --set retention.ms=-1"),
    ("unset-setting", "topic=t&setting=retention.ms", "topic alter t --unset retention.ms"),
    ("add-partitions", "topic=t&total=2", "topic add-partitions t --to 3"),
    ("reset-group", "group=g&to=end", "group reset g --to end --execute"),
    ("trim-topic", "topic=t&offset=1&partitions=0&confirm=t", "topic trim t -o end"),
    ("delete-group", "group=g&confirm=g", "group delete g --if-exists"),
    ("delete-topic", "topic=t&confirm=t", "topic delete b"),
    ("undelete-topic", "topic=t", "topic undelete b"),
    ("resume-node", "node=1", "cluster resume 1"),
    ("create-user", "user=a&password=p&again=p", "user create b"),
    ("set-password", "user=a&password=q&again=q", "user password b"),
    ("grant", "user=a&produce=x*", "acl add b --produce x*"),
    ("add-acl", "user=a&operation=read&resource=group&name=x", "acl add b --allow read --group x"),
    ("remove-acl", "user=User:a&operation=write&name=x*&host=*", "acl remove b --allow write --topic x* --execute"),
    ("remove-acls", "user=a&confirm=a", "acl remove b --all --execute"),
    ("acl-mode", "mode=on", "acl mode on"),
    ("delete-user", "user=a&confirm=a", "user delete b"),
    ("set-quota", "user=a&client-id=(default)&value=1000", "quota set --user b producer_byte_rate=1000"),
    ("unset-quota", "user=a&client-id=(default)&quota=producer_byte_rate", "quota unset --user b producer_byte_rate"),
];

#[test]
fn every_route_gives_each_user_the_verdict_of_the_command_line() {
    let node = Node::start(SECURED);
    node.run("produce t --create -v one -v two", "");
    node.run("group reset g --to 0 --topic t --execute", "");
    PAGES.iter().for_each(|(path, _)| drop(node.visitor().get(path).is(303, "location: /login")));
    CHANGES
        .iter()
        .for_each(|(name, fields, _)| drop(node.visitor().post("/login", &format!("/change/{name}"), fields).is(303, "location: /login")));
    let everything = PAGES.len() + CHANGES.len();
    for (user, rights, expected) in
        [("nobody", "", 0), ("reader", "--consume t --group g", 8), ("writer", "--produce t", 3), ("admin", "--admin", everything)]
    {
        node.add_user(user, rights);
        let (visitor, mut allowed) = (node.logged_in(user), 0);
        assert_eq!(visitor.get("/topics").is(200, user).0.contains("topic=t"), !node.run_as(user, "topic list").ok().is_empty());
        assert_eq!(visitor.get("/groups").is(200, user).0.contains("group=g"), !node.run_as(user, "group list").ok().is_empty());
        assert_eq!(visitor.get("/").is(200, user).0.contains("is healthy"), node.run_as(user, "cluster health").code == Some(0));
        let pages = ["/topic/settings?topic=t", "/topic/partitions?topic=t", "/group?group=g", "/access", "/access/acls", "/access/quotas"];
        let offered = BTreeSet::from_iter(pages.iter().flat_map(|path| visitor.get(path).all("href=\"/change/", "\"")));
        let offered = Vec::from_iter(offered.iter().filter_map(|link| link.split('?').next()));
        match user {
            "admin" => {
                assert!(["delete-topic", "delete-group", "set-setting", "grant", "set-quota"].iter().all(|one| offered.contains(one)))
            }
            _ => assert_eq!(
                offered.concat(),
                [("reader", "reset-group"), ("writer", "produce")].iter().find(|one| one.0 == user).map_or("", |one| one.1)
            ),
        }
        assert_eq!(visitor.get("/node/partitions?node=1").is(200, "Size").0.contains("Size</dt><dd><bdi>–"), user != "admin");
        let mut compare = |is_done: bool, page: Page, line: &str| {
            let ran = node.run_as(user, line);
            assert!(ran.code == Some((!is_done).into()), "{user}, {line}: {}\n{:?}", ran.err, page.all("notice bad", "</p>"));
            allowed += usize::from(is_done);
        };
        for (path, line) in PAGES {
            let page = visitor.get(path);
            assert!([200, 403].contains(&page.status()), "{user}, {path}: {}", page.0);
            compare(page.status() == 200, page, line);
        }
        for (name, fields, line) in CHANGES {
            let outcome = visitor.try_change(name, fields);
            compare(outcome.is_ok(), outcome.unwrap_or_else(|page| page), line);
        }
        assert_eq!(allowed, expected, "{user}");
    }
}

#[test]
fn a_session_ends_with_its_user_and_guessing_is_limited() {
    let node = Node::start(&[SECURED, &["console.read.only=true"]].concat());
    ["ann", "bob"].into_iter().for_each(|user| node.add_user(user, "--admin"));
    let [ann, bob, leaving] = ["ann", "bob", "bob"].map(|user| node.logged_in(user));
    assert!(!ann.get("/topics").is(200, "Read-only").0.contains("/change/"));
    ann.change("create-topic", "topic=t").is(403, "console.read.only");
    leaving.post("/", "/logout", "").is(303, "Max-Age=0");
    leaving.get("/topics").is(303, "/login");
    node.run(&format!("user delete ann --local {}/coreline-data", node.home.path().display()), "");
    ann.get("/topics").is(303, "ended=1");
    node.add_user("ann", "");
    ann.get("/topics").is(303, "/login");

    bob.get("/topics").is(200, "bob");
    node.run("acl add bob --deny read --topic t --host 192.0.2.1", "");
    bob.get("/topics").is(403, "An ACL with a host");
    node.visitor().log_in("user=bob&password=password+of+bob").is(403, "An ACL with a host");

    for _ in 0..10 {
        assert!(!node.visitor().log_in("user=ann&password=guessed").is(401, "Wrong user").0.contains("guessed"));
    }
    node.visitor().log_in("user=ann&password=password+of+ann").is(429, "Wait a minute");
    assert!(node.broker.log.wait_for("wrong user, password or token").is_some() && !node.broker.log.text().contains("guessed"));
}

#[test]
fn a_token_logs_in_over_https_to_a_listener_that_is_advertised_elsewhere() {
    needs!("openssl", "curl");
    let (authority, signer) = (Authority::new("ca"), Signer::ec("one"));
    let (keystore, keys, jar) = (authority.issue("node", "/CN=node").keystore, authority.path("keys"), authority.path("jar"));
    std::fs::write(&keys, signer.published()).unwrap();
    let node = Node::start(&[
        "listeners=SASL_SSL://127.0.0.1:0",
        &format!("advertised.listeners=SASL_SSL://127.0.0.1:{}", testkit::probe::free_port()),
        &format!("ssl.keystore.location={keystore}"),
        &format!("admin.ssl.keystore.location={keystore}"),
        "sasl.enabled.mechanisms=OAUTHBEARER",
        &format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", keys.display()),
        EXPECTED[0],
        EXPECTED[1],
    ]);
    node.visitor().get("/").is(400, "https://");
    let origin = format!("https://{}", node.visitor().address);
    let curl = |path: &str, more: &[&str]| {
        let mut command = Command::new("curl");
        command.args(["-si", "--noproxy", "*", "--cacert", &authority.truststore(), "-H", &format!("Origin: {origin}"), "-b"]).arg(&jar);
        Page(String::from_utf8(command.arg("-c").arg(&jar).args(more).arg(format!("{origin}{path}")).output().unwrap().stdout).unwrap())
    };
    let form = curl("/login", &[]).is(200, "OAuth token");
    let log_in = |seconds| curl("/login", &["-d", &format!("token={}&bearer={}", form.token(), signer.token("alice", seconds))]);
    log_in(-600).is(401, "expired");
    log_in(600).is(303, "; Secure");
    curl("/groups", &[]).is(200, "alice");
}

#[test]
fn a_new_password_ends_a_session_and_authorization_comes_back_after_a_question() {
    let node = Node::start(&[SECURED[0], "super.users=User:ANONYMOUS"]);
    ["ann", "bob"].into_iter().for_each(|user| node.add_user(user, "--admin"));
    let [ann, bob] = ["ann", "bob"].map(|user| node.logged_in(user));
    ann.post("/change/acl-mode", "/change/acl-mode", "mode=off").is(200, "no ACL would apply");
    assert_eq!(node.run("acl mode", ""), "on\n");
    for mode in ["off", "on"] {
        assert!(ann.try_change("acl-mode", &format!("mode={mode}")).is_ok());
        assert_eq!(node.run("acl mode", "").trim(), mode);
    }
    bob.get("/topics").is(200, "bob");
    assert!(ann.try_change("set-password", "user=bob&password=new&again=new").is_ok());
    bob.get("/topics").is(303, "ended=1");
    assert!(ann.try_change("delete-user", "user=bob&confirm=bob").is_ok());
    assert!(!node.run("acl list", "").contains("bob"));
    ann.change("set-password", "user=ann&password=new&again=new").is(200, "Your password is changed");
}
