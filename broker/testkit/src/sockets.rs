//! `Sockets`: the [`Network`] of real processes. Its calls block, so each client needs a thread.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;

use crate::client::{Failed, Network, TIMEOUT};

#[derive(Clone)]
pub struct Sockets {
    pub addresses: Arc<Mutex<Vec<String>>>,
    began: Instant,
}

impl Sockets {
    pub fn new() -> Sockets {
        Sockets { addresses: Arc::default(), began: Instant::now() }
    }
}

/// Waits on a thread of the test.
pub fn sleep(duration: Duration) {
    std::thread::sleep(duration);
}

impl Network for Sockets {
    type Connection = TcpStream;
    const PATIENCE: Duration = crate::PATIENCE;
    const AVOIDS_SILENT_NODE: bool = true;

    fn addresses(&self) -> Vec<String> {
        self.addresses.lock().unwrap().clone()
    }

    async fn connect(&self, address: &str) -> Option<TcpStream> {
        let stream = TcpStream::connect_timeout(&address.parse().unwrap(), TIMEOUT / 2).ok()?;
        stream.set_nodelay(true).ok().map(|()| stream)
    }

    async fn exchange(&self, stream: &mut TcpStream, frame: &[u8], timeout: Duration) -> Result<Bytes, Failed> {
        let mut exchange = || {
            stream.set_read_timeout(Some(timeout))?;
            stream.set_write_timeout(Some(timeout))?;
            stream.write_all(frame)?;
            let mut size = [0; 4];
            stream.read_exact(&mut size)?;
            let mut response = vec![0; u32::from_be_bytes(size) as usize];
            stream.read_exact(&mut response).map(|()| Bytes::from(response))
        };
        exchange().map_err(|error| if error.kind() == ErrorKind::WouldBlock { Failed::TimedOut } else { Failed::Closed })
    }

    async fn sleep(&self, duration: Duration) {
        sleep(duration);
    }

    fn timestamp(&self) -> i64 {
        SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }
}
