//! Listeners with their protocols: what starts, and what it says.

use std::io::Write;

use crate::certificates::Authority;
use crate::common::{connect, dir, read_frame};
use crate::server;

#[test]
fn a_large_frame_before_the_login_closes_the_connection() {
    let (data, authority) = (dir(), Authority::new("ca"));
    let keystore = format!("ssl.keystore.location={}", authority.issue("server", "/CN=server").keystore);
    let broker = server::start(data.path(), &[("LOGIN", "SASL_PLAINTEXT")], &[&keystore]);
    let mut stream = connect(server::address(&broker, "LOGIN"));
    stream.write_all(&70_000i32.to_be_bytes()).unwrap();
    assert_eq!(read_frame(&mut stream), None);
    broker.log.wait_for("a frame of 70000 bytes before the login").unwrap();
    broker.stop();
}
