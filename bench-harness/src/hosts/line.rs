//! `Line`: one side of the talk between leader and load host, with a thread that writes and one that reads.
//!
//! Each side begins with [`GREETING`], because a login script may have printed something before. Then each message is a line of JSON. A
//! side that has nothing to say sends empty lines, so that silence means that it is gone.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;

const GREETING: &str = "coreline-bench load host\n";
/// What a login script may print.
const NOISE_BYTES_MAX: u64 = 1 << 20;
/// The largest payload in Base64 fits.
const MESSAGE_BYTES_MAX: u64 = 2 << 30;
const SIGN_OF_LIFE: Duration = Duration::from_millis(250);
/// More than a side says until it gives up on a silent other one.
const WAITING_MAX: usize = 256;
/// Of a longer time between two looks, this side has stood still itself, and the other is not to blame.
const LOOK_MAX: Duration = Duration::from_millis(500);

/// What comes from the other side. Nothing follows an end.
pub(super) enum Heard<M> {
    Message(M),
    Closed,
    Garbled(String),
}

/// Sends messages in order. The output is closed when the last copy is dropped.
#[derive(Clone)]
pub(super) struct Mouth(SyncSender<Arc<Vec<u8>>>);

/// An open line.
pub(super) struct Line {
    pub(super) mouth: Mouth,
    has_heard: Arc<AtomicBool>,
    looked: Instant,
    silent: Duration,
}

impl Line {
    /// `deliver` runs on the reading thread.
    pub(super) fn open<M: DeserializeOwned>(
        input: impl Read + Send + 'static,
        output: impl Write + Send + 'static,
        mut deliver: impl FnMut(Heard<M>) + Send + 'static,
    ) -> io::Result<Line> {
        let (sender, waiting) = sync_channel(WAITING_MAX);
        let has_heard = Arc::new(AtomicBool::new(false));
        let input = BufReader::new(Noticed { input, has_heard: Arc::clone(&has_heard) });
        // A failed write shows as the end of the input, or as silence.
        std::thread::Builder::new().name("line-out".into()).spawn(move || drop(write_all(output, &waiting)))?;
        std::thread::Builder::new().name("line-in".into()).spawn(move || {
            let end = read_all(input, &mut deliver);
            deliver(end.map_or_else(|error| Heard::Garbled(error.to_string()), |()| Heard::Closed));
        })?;
        Ok(Line { mouth: Mouth(sender), has_heard, looked: Instant::now(), silent: Duration::ZERO })
    }

    /// For how long no byte has come. Call it several times a second.
    pub(super) fn silence(&mut self) -> Duration {
        let since = std::mem::replace(&mut self.looked, Instant::now()).elapsed().min(LOOK_MAX);
        self.silent = if self.has_heard.swap(false, Ordering::Relaxed) { Duration::ZERO } else { self.silent + since };
        self.silent
    }
}

impl Mouth {
    pub(super) fn say(&self, message: &impl Serialize) {
        self.say_encoded(encode(message));
    }

    /// Never waits. A message is lost only on a line that is about to be given up.
    pub(super) fn say_encoded(&self, message: Arc<Vec<u8>>) {
        let _ = self.0.try_send(message);
    }
}

/// For a large message to several hosts.
pub(super) fn encode(message: &impl Serialize) -> Arc<Vec<u8>> {
    // What cannot be written is garbled for the other side, which then ends the run.
    let mut bytes = serde_json::to_vec(message).unwrap_or_else(|error| error.to_string().into_bytes());
    bytes.push(b'\n');
    Arc::new(bytes)
}

fn write_all(mut output: impl Write, waiting: &Receiver<Arc<Vec<u8>>>) -> io::Result<()> {
    output.write_all(GREETING.as_bytes())?;
    loop {
        output.flush()?;
        match waiting.recv_timeout(SIGN_OF_LIFE) {
            Ok(message) => output.write_all(&message)?,
            Err(RecvTimeoutError::Timeout) => output.write_all(b"\n")?,
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
    }
}

fn read_all<M: DeserializeOwned>(mut input: impl BufRead, deliver: &mut impl FnMut(Heard<M>)) -> io::Result<()> {
    let mut noise = Vec::new();
    let mut front = (&mut input).take(NOISE_BYTES_MAX);
    while !noise.ends_with(GREETING.as_bytes()) {
        if front.read_until(b'\n', &mut noise)? == 0 {
            return if front.limit() == 0 { Err(io::Error::other("it prints something else")) } else { Ok(()) };
        }
    }
    loop {
        let mut line = Vec::new();
        (&mut input).take(MESSAGE_BYTES_MAX).read_until(b'\n', &mut line)?;
        match line.strip_suffix(b"\n") {
            Some([]) => {}
            // The parser's own words could quote a secret.
            Some(message) => deliver(Heard::Message(serde_json::from_slice(message).map_err(|_| io::Error::other("an unknown message"))?)),
            None if line.len() as u64 == MESSAGE_BYTES_MAX => return Err(io::Error::other("a message above 2 GiB; raise window_s")),
            None => return Ok(()),
        }
    }
}

/// Notes each read, so that a long message does not count as silence.
struct Noticed<R> {
    input: R,
    has_heard: Arc<AtomicBool>,
}

impl<R: Read> Read for Noticed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        self.has_heard.store(true, Ordering::Relaxed);
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heard(text: &str) -> (Vec<u32>, bool) {
        let mut messages = Vec::new();
        let end = read_all(text.as_bytes(), &mut |heard| {
            if let Heard::Message(number) = heard {
                messages.push(number);
            }
        });
        (messages, end.is_ok())
    }

    #[test]
    fn what_a_login_prints_is_passed_over_and_half_a_message_is_none() {
        assert_eq!(heard(&format!("Welcome\n7\nno line end{GREETING}\n1\n\n2\n34")), (vec![1, 2], true));
        assert_eq!(heard(&format!("{GREETING}1\nsomething\n2\n")), (vec![1], false));
        assert_eq!(heard(&"y\n".repeat(NOISE_BYTES_MAX as usize)), (vec![], false));
    }
}
