//! Reads the client's message of PLAIN (RFC 4616) and of OAUTHBEARER (RFC 7628), and the header that the latter shares with SCRAM.
//!
//! Errors are for the log and never repeat what the client sent.

use coreline_auth::secret::Secret;

use crate::limits::USER_NAME_BYTES_MAX;

/// Reads `[AUTHORIZATION ID] NUL NAME NUL PASSWORD`.
pub(super) fn plain(message: &[u8]) -> Result<(&str, Secret), &'static str> {
    let mut parts = message.split(|byte| *byte == 0);
    let (Some(acts_as), Some(name), Some(password), None) = (parts.next(), parts.next(), parts.next(), parts.next()) else {
        return Err("the PLAIN message does not have three parts");
    };
    // CVE-2017-12610.
    if !acts_as.is_empty() && acts_as != name {
        return Err("the authorization id differs from the user's name");
    }
    if password.is_empty() {
        return Err("the password is empty");
    }
    let name = std::str::from_utf8(name).ok().filter(|name| is_name(name)).ok_or(BAD_NAME)?;
    Ok((name, Secret::new(password)))
}

/// Reads `n,[a=NAME],^Aauth=Bearer TOKEN^A[KEY=VALUE^A...]^A` and returns the name, if there is one, and the token. Extensions are ignored.
pub(super) fn bearer(message: &[u8]) -> Result<(Option<String>, &str), &'static str> {
    let (acts_as, rest) = split_header(std::str::from_utf8(message).map_err(|_| "the OAUTHBEARER message is not UTF-8")?)?;
    let fields =
        rest.strip_prefix('\u{1}').and_then(|rest| rest.strip_suffix("\u{1}\u{1}")).ok_or("the OAUTHBEARER message is malformed")?;
    let mut tokens = fields.split('\u{1}').filter_map(|field| field.strip_prefix("auth="));
    match (tokens.next().and_then(|value| value.split_once(' ')), tokens.next()) {
        (Some((scheme, token)), None) if scheme.eq_ignore_ascii_case("bearer") => Ok((acts_as, token.trim_start_matches(' '))),
        _ => Err("the OAUTHBEARER message does not have one bearer token"),
    }
}

/// Splits off `n,[a=NAME],` (RFC 5801) and returns the name, if there is one, and the rest. Channel binding is not offered.
pub(super) fn split_header(text: &str) -> Result<(Option<String>, &str), &'static str> {
    const MALFORMED: &str = "the message does not begin with a SASL header without channel binding";
    let rest = text.strip_prefix("n,").or_else(|| text.strip_prefix("y,"));
    match rest.and_then(|rest| rest.split_once(',')).ok_or(MALFORMED)? {
        ("" | "a=", rest) => Ok((None, rest)),
        (field, rest) => Ok((Some(sasl_name(field.strip_prefix("a=").ok_or(MALFORMED)?)?), rest)),
    }
}

/// Decodes a name in which `=2C` is a comma and `=3D` an equals sign.
pub(super) fn sasl_name(text: &str) -> Result<String, &'static str> {
    let mut parts = text.split('=');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_at_checked(2) {
            Some(("2C", rest)) => name.extend([",", rest]),
            Some(("3D", rest)) => name.extend(["=", rest]),
            _ => return Err(BAD_NAME),
        }
    }
    if is_name(&name) { Ok(name) } else { Err(BAD_NAME) }
}

/// True for a text that can be a user's name.
pub(super) fn is_name(name: &str) -> bool {
    (1..=USER_NAME_BYTES_MAX).contains(&name.len()) && !name.contains('\0')
}

const BAD_NAME: &str = "the user's name is empty, too long or malformed";
