//! What the user is told beside a command's output: on standard error, or through the program that runs the command.

use std::cell::RefCell;

use coreline_text::visible::harmless;

thread_local! {
    static KEPT: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Tells the user.
pub fn note(text: String) {
    KEPT.with_borrow_mut(|kept| match (kept, coreline_client::world::simulated()) {
        (Some(notes), _) => notes.push(text),
        (None, Some(world)) => world.note(text),
        (None, None) => eprintln!("coreline: {text}"),
    });
}

/// Passes a notice of the Kafka client on to the user.
pub fn notify(text: &str) {
    note(harmless(text));
}

/// Whether a program runs the command, so that nothing of it belongs on standard error.
pub(crate) fn are_kept() -> bool {
    KEPT.with_borrow(Option::is_some)
}

/// Does the work, and returns the notes of this thread instead of printing them.
pub fn kept_during<T>(work: impl FnOnce() -> T) -> (T, Vec<String>) {
    KEPT.set(Some(Vec::new()));
    let result = work();
    (result, KEPT.take().unwrap_or_default())
}
