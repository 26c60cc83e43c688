//! `Relay`: a way to an address on this host that is far, or narrow. Its threads last as long as the test program.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

/// The default delays nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Relay {
    /// The delay of each new connection.
    pub connecting: Duration,
    /// The delay of all bytes.
    pub one_way: Duration,
    /// How fast each connection takes answers from the far end.
    pub answer_bytes_per_s: Option<u32>,
}

impl Relay {
    /// Returns an address that leads to `to`.
    pub fn to(self, to: String) -> String {
        self.switched("127.0.0.1", to, Arc::new(AtomicBool::new(true)))
    }

    /// The same with an address of `host`, and bytes are delayed only while `is_far` is set.
    pub fn switched(self, host: &str, to: String, is_far: Arc<AtomicBool>) -> String {
        self.listen(host, move || to.clone(), is_far)
    }

    /// Returns an address that is like a name: each connection goes where `look_up` says at that time.
    pub fn by_name(self, look_up: impl Fn() -> String + Send + 'static) -> String {
        self.listen("127.0.0.1", look_up, Arc::new(AtomicBool::new(true)))
    }

    fn listen(self, host: &str, to: impl Fn() -> String + Send + 'static, is_far: Arc<AtomicBool>) -> String {
        let listener = TcpListener::bind((host, 0)).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        spawn(move || {
            for near in listener.incoming().flatten() {
                let (to, is_far) = (to(), Arc::clone(&is_far));
                let delay = move || if is_far.load(Ordering::Relaxed) { self.one_way } else { Duration::ZERO };
                spawn(move || {
                    sleep(self.connecting);
                    if let Ok(far) = TcpStream::connect(to) {
                        copy(near.try_clone().unwrap(), far.try_clone().unwrap(), delay.clone(), None);
                        copy(far, near, delay, self.answer_bytes_per_s);
                    }
                });
            }
        });
        address
    }
}

fn copy(mut from: TcpStream, mut to: TcpStream, delay: impl Fn() -> Duration + Send + 'static, bytes_per_s: Option<u32>) {
    let (sender, receiver) = mpsc::channel();
    spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            let _ = sender.send((Instant::now() + delay(), buffer[..len].to_vec()));
            sleep(bytes_per_s.map_or(Duration::ZERO, |rate| Duration::from_secs(len as u64) / rate));
        }
    });
    spawn(move || {
        let _ = to.set_nodelay(true);
        let _ = receiver.iter().try_for_each(|(due, bytes)| {
            sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)
        });
        let _ = to.shutdown(Shutdown::Both);
    });
}
