//! Notifies the service manager of the broker's state (`sd_notify`, for units with `Type=notify`), if `NOTIFY_SOCKET` is set.
//!
//! Each message is one datagram to the socket in `NOTIFY_SOCKET`: a path, or an abstract name after an `@`.
//! The crate `sd-notify` takes such a name for a path, and blocks while the service manager is busy.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// All shards are serving, or a reload is complete.
pub fn ready() {
    notify("READY=1");
}

/// What `systemctl status` shows. The text may come from another node, and a line break would begin another message.
pub fn status(text: &str) {
    notify(&format!("STATUS={}", text.replace(char::is_control, " ")));
}

/// A clean shutdown has begun.
pub fn stopping() {
    notify("STOPPING=1");
}

/// A reload of the configuration has begun; [`ready`] follows.
pub fn reloading() {
    notify("RELOADING=1");
}

/// Creates the file that the Helm chart names, if this is why the node ends. A controller of any release says so only in these words.
pub(crate) fn if_decommissioned(why: &str) {
    let mark = std::env::var_os("CORELINE_DECOMMISSIONED_MARK").filter(|_| why.contains("was taken out of the cluster"));
    if let Some(Err(error)) = mark.map(std::fs::File::create) {
        tracing::warn!("cannot create the file of CORELINE_DECOMMISSIONED_MARK: {error}");
    }
}

fn notify(message: &str) {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else { return };
    if let Err(error) = send(&name, message) {
        tracing::warn!("cannot send {message} to the service manager: {}: {error}", name.display());
    }
}

fn send(name: &OsStr, message: &str) -> io::Result<()> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    // This thread must not block on a busy service manager.
    socket.set_nonblocking(true)?;
    socket.send_to_addr(message.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_arrive_at_paths_and_at_abstract_names() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("notify");
        let name = format!("coreline-notify-test-{}", std::process::id());
        let by_name = SocketAddr::from_abstract_name(&name).expect("a name");
        let sockets = [
            (path.clone().into_os_string(), UnixDatagram::bind(&path).expect("bound")),
            (format!("@{name}").into(), UnixDatagram::bind_addr(&by_name).expect("bound")),
        ];
        for (address, socket) in sockets {
            send(&address, "READY=1").expect("sent");
            let mut bytes = [0; 32];
            let len = socket.recv(&mut bytes).expect("received");
            assert_eq!(&bytes[..len], b"READY=1", "{}", address.display());
        }
        assert!(send(OsStr::new("/nowhere/notify"), "READY=1").is_err());
    }
}
