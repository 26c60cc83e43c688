//! The operator socket: a Unix socket that speaks the Kafka protocol and gives all rights to whoever has the broker's uid, or 0.
//!
//! It makes the first user and is the way back after a lock-out, so neither a login nor `max.connections` stands before it. The file is
//! for its owner alone, and the uid of each peer is checked as well.

use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coreline_client::local::{SOCKET_NAME, with_short_path};
use coreline_reactor::PollableFd;
use nix::sys::socket::{getsockopt, sockopt};
use socket2::{Domain, SockAddr, SockRef, Socket, Type};

use super::accept::{Net, once_released};
use super::connection;
use super::quota::{ConnectionLimits, ConnectionQuota};
use super::strangers::Stranger;
use super::transport::Transport;
use crate::config::{Config, Protocol};
use crate::error::Fatal;
use crate::limits::OPERATOR_CONNECTIONS_MAX;
use crate::metadata::Endpoint;
use crate::quota::WindowSpec;
use crate::request::{ConnectionState, Principal};
use crate::runtime::clock;
use crate::runtime::task_queue::{self, Queue, Task};
use crate::shard::Shard;

/// Number of the first connection: no shard has this prefix.
pub(super) const FIRST_ID: u64 = (u16::MAX as u64) << 48;

/// The file of the socket; removed when dropped.
#[derive(Debug)]
pub struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// Creates the socket in a data directory, which must be locked. Connections wait until [`start`]. A file system without sockets is no
/// reason not to start, unless `operator.socket` is set.
pub fn bind(config: &Config, dir: &Path) -> Result<Option<(Socket, SocketFile)>, Fatal> {
    let path = config.operator_socket.as_ref().map_or_else(|| dir.join(SOCKET_NAME), PathBuf::from);
    match listen(&path, config.operator_socket.is_some()) {
        Ok(socket) => Ok(Some((socket, SocketFile(path)))),
        Err(error) if config.operator_socket.is_some() => {
            Err(Fatal::new(format!("operator.socket {} cannot be used: {error}", path.display())))
        }
        Err(error) => {
            tracing::warn!("cannot create {}, so --local will not work: {error}; set operator.socket to another place", path.display());
            Ok(None)
        }
    }
}

/// `may_be_shared`: the place is not covered by the lock of the data directory.
fn listen(path: &Path, may_be_shared: bool) -> io::Result<Socket> {
    with_short_path(path, |path| {
        // A killed broker leaves its socket behind. Any other file stays, and fails the bind.
        if fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket()) {
            let in_use = || may_be_shared && UnixStream::connect(path).is_ok();
            once_released(|| if in_use() { Err(io::ErrorKind::AddrInUse.into()) } else { fs::remove_file(path) })?;
        }
        let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking().cloexec(), None)?;
        socket.bind(&SockAddr::unix(path)?)?;
        // Nobody can connect before `listen`.
        fs::set_permissions(path, Permissions::from_mode(0o600))?;
        socket.listen(OPERATOR_CONNECTIONS_MAX as i32)?;
        Ok(socket)
    })
}

/// Accepts until the task is cancelled.
pub fn start(shard: &Rc<Shard>, net: &Rc<Net>, socket: Socket) -> Task<()> {
    task_queue::spawn(Queue::Net, "accept", accept_loop(Rc::clone(shard), Rc::clone(net), PollableFd::new(socket)))
}

async fn accept_loop(shard: Rc<Shard>, net: Rc<Net>, listener: PollableFd) {
    let limits = ConnectionLimits { total: OPERATOR_CONNECTIONS_MAX, ..ConnectionLimits::from_settings(&shard.config) };
    let quota = ConnectionQuota::new(limits, WindowSpec::new(shard.config.quota_window_num, shard.config.quota_window_size_seconds));
    for id in FIRST_ID..u64::MAX {
        let socket = match SockRef::from(&listener).accept() {
            Ok((socket, _)) => socket,
            Err(error) => {
                // Out of descriptors or memory, unless nobody waits.
                if error.kind() != io::ErrorKind::WouldBlock || listener.readable().await.is_err() {
                    clock::sleep(Duration::from_millis(100)).await;
                }
                continue;
            }
        };
        let uid = getsockopt(&socket, sockopt::PeerCredentials).map(|peer| peer.uid()).ok();
        if uid != Some(0) && uid != Some(nix::unistd::geteuid().as_raw()) {
            tracing::warn!(uid, "refused a connection to the operator socket: it is for the broker's user and root");
            continue;
        }
        let Some(permit) = quota.free_permit().filter(|_| socket.set_nonblocking(true).is_ok()) else { continue };
        let peer = SocketAddr::from(([127, 0, 0, 1], 0));
        let state = ConnectionState::new(id, peer, Arc::from(Endpoint::OPERATOR), Protocol::Plaintext, Principal::OPERATOR);
        let serving =
            connection::serve(Rc::clone(&shard), Rc::clone(&net), Transport::plain(socket.into()), state, permit, Stranger::known());
        task_queue::spawn(Queue::Net, "receive", serving).detach();
    }
}
