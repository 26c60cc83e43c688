//! `Ticker`: a thread that does something again and again, so that it need not wait for the command's own work.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use coreline_client::world;

/// Its thread ends when it is dropped.
#[derive(Debug)]
pub(crate) struct Ticker {
    _alive: Arc<()>,
}

impl Ticker {
    /// The first turn comes at once.
    pub(crate) fn start(name: &str, pause: Duration, mut turn: impl FnMut() + Send + 'static) -> io::Result<Ticker> {
        let alive = Arc::new(());
        let watched = Arc::downgrade(&alive);
        world::spawn(name.to_owned(), move || {
            while watched.strong_count() > 0 {
                turn();
                world::sleep(pause);
            }
        })?;
        Ok(Ticker { _alive: alive })
    }
}
