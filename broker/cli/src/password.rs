//! Reads a password from a file, from standard input or at a prompt, as people save and type it. It never comes from an argument.

use std::io::{IsTerminal, Read};
use std::path::Path;

use coreline_text::text_file;

/// Largest input in bytes; an OAuth token fits.
const BYTES_MAX: usize = 64 * 1024;

/// The one line of a file.
pub(crate) fn of_file(path: &Path) -> Result<String, String> {
    let text = text_file::read(path, BYTES_MAX).map_err(|error| error.to_string());
    text.and_then(|text| line(&text)).map_err(|why| format!("{}: {why}", path.display()))
}

/// A new password for a user: from the file if there is one, else typed twice at a terminal, else from standard input.
pub(crate) fn new_one(user: &str, file: Option<&Path>) -> Result<String, String> {
    if let Some(typed) = crate::embed::hosted::input() {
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

/// Asks at the terminal, without showing what is typed.
pub(crate) fn ask(prompt: &str) -> Result<String, String> {
    let typed =
        rpassword::prompt_password(crate::out::harmless(prompt)).map_err(|error| format!("cannot ask for the password: {error}"))?;
    if typed.is_empty() { Err("the password is empty".into()) } else { Ok(typed) }
}

fn of_bytes(bytes: &[u8]) -> Result<String, String> {
    if bytes.len() > BYTES_MAX {
        return Err(format!("has more than {BYTES_MAX} bytes"));
    }
    line(&text_file::decode(bytes).map_err(|error| error.to_string())?)
}

/// Line ends are not part of a password; spaces are.
fn line(text: &str) -> Result<String, String> {
    match text.trim_end_matches('\n') {
        "" => Err("is empty".into()),
        password if password.contains('\n') => Err("has more than one line".into()),
        password => Ok(password.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_same_however_it_was_saved() {
        let utf16: Vec<u8> = "\u{feff} pä ß \r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [" pä ß ", " pä ß \n", " pä ß \r\n", "\u{feff} pä ß \r\n\r\n"].map(str::as_bytes).into_iter().chain([&utf16[..]])
        {
            assert_eq!(of_bytes(saved).as_deref(), Ok(" pä ß "), "{saved:?}");
        }
        for wrong in [&b""[..], b"\n", b"\xef\xbb\xbf\r\n", b"one\ntwo\n", b"p\xe4", &[b'x'; BYTES_MAX + 1]] {
            assert!(of_bytes(wrong).is_err());
        }
    }
}
