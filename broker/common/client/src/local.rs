//! The operator socket: the way to a broker on this host, without a login.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

/// Name of the operator socket in the data directory.
pub const SOCKET_NAME: &str = "operator.sock";
/// Longest path that a socket's address can hold, in bytes.
const PATH_BYTES_MAX: usize = 107;
/// How long to wait for a broker that was started a moment ago.
const START_WITHIN: Duration = Duration::from_secs(3);

/// Connects to the socket of a data directory, or to the one that `operator.socket` names.
pub fn connect(place: &Path) -> io::Result<UnixStream> {
    let until = Instant::now() + START_WITHIN;
    loop {
        let path = if place.is_dir() { place.join(SOCKET_NAME) } else { place.to_path_buf() };
        let error = match with_short_path(&path, |path| UnixStream::connect(path)) {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };
        let why = match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused if Instant::now() < until => {
                #[allow(clippy::disallowed_methods)] // A program of one thread, not a shard.
                std::thread::sleep(Duration::from_millis(50));
                continue;
            }
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
                "no broker runs on this data directory; start it first, or name the path of its operator.socket"
            }
            ErrorKind::PermissionDenied => "permission denied; run the command as the broker's user or as root",
            _ => return Err(error),
        };
        return Err(io::Error::new(error.kind(), why));
    }
}

/// Calls `act` with a path to the same place that fits into a socket's address.
pub fn with_short_path<T>(path: &Path, act: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    match (path.parent(), path.file_name()) {
        (Some(folder), Some(name)) if path.as_os_str().len() > PATH_BYTES_MAX => {
            let folder = File::open(folder)?;
            act(&Path::new("/proc/self/fd").join(folder.as_raw_fd().to_string()).join(name))
        }
        _ => act(path),
    }
}
