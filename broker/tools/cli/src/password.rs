//! Gets a password from a file, from standard input or at a prompt. It never comes from an argument.

use std::io::{IsTerminal, Read};
use std::path::Path;

use crate::client::password::{Ask, BYTES_MAX, ask, of_bytes, of_file};

/// A new password for a user: from the file if there is one, else typed twice at a terminal, else from standard input.
pub(crate) fn new_one(user: &str, file: Option<&Path>) -> Result<String, String> {
    if let Some(typed) = crate::hosted::input() {
        return of_bytes(&typed).map_err(|why| format!("the password {why}"));
    }
    if let Some(path) = file.filter(|path| *path != Path::new("-")) {
        return of_file(path);
    }
    if std::io::stdin().is_terminal() {
        let password = ask(&format!("New password of {user}: "))?;
        return if ask("The same again: ")? == password { Ok(password) } else { Err("the two passwords differ".into()) };
    }
    let mut bytes = Vec::new();
    let read = std::io::stdin().take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(|error| error.to_string());
    read.and_then(|_| of_bytes(&bytes)).map_err(|why| format!("standard input: {why}; it is read for the password of {user}"))
}

/// The way to ask for a missing password, if somebody is there to type it.
pub(crate) fn prompt() -> Option<Ask> {
    crate::client::password::prompt().filter(|_| !crate::completions::is_completing())
}
