//! Reads a password or a token from a file, as people save it, or at a terminal.

use std::io::IsTerminal;
use std::path::Path;

use coreline_text::text_file;
use coreline_text::visible::harmless;

/// Largest input in bytes; an OAuth token fits.
pub const BYTES_MAX: usize = 64 * 1024;

/// Shows a prompt and returns the password that the user types.
pub type Ask = fn(&str) -> Result<String, String>;

/// The way to ask for a missing password, if somebody is there to type it.
pub fn prompt() -> Option<Ask> {
    std::io::stderr().is_terminal().then_some(ask)
}

/// Asks at the terminal, without showing what is typed.
pub fn ask(prompt: &str) -> Result<String, String> {
    let typed = rpassword::prompt_password(harmless(prompt)).map_err(|error| format!("cannot ask for the password: {error}"))?;
    if typed.is_empty() { Err("the password is empty".into()) } else { Ok(typed) }
}

/// The one line of a file.
pub fn of_file(path: &Path) -> Result<String, String> {
    let text = text_file::read(path, BYTES_MAX).map_err(|error| error.to_string());
    text.and_then(|text| line(&text)).map_err(|why| format!("{}: {why}", path.display()))
}

/// The one line of such content.
pub fn of_bytes(bytes: &[u8]) -> Result<String, String> {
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
