//! `Reply`: a response before its common headers, and `Trouble`, the reason for an error page.

use coreline_client::ClientError;
use coreline_reports::failure::Failure;
use maud::Markup;

use crate::outlet::Chunks;

pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: Vec<u8>,
    /// Takes the place of the body.
    pub(crate) chunks: Option<Chunks>,
}

impl Reply {
    pub(crate) fn of(content_type: &str, body: Vec<u8>) -> Reply {
        Reply { status: 200, headers: vec![("content-type", content_type.to_owned())], body, chunks: None }
    }

    pub(crate) fn html(status: u16, page: Markup) -> Reply {
        Reply { status, ..Reply::of("text/html; charset=utf-8", page.into_string().into_bytes()) }
    }

    /// A browser never shows these bytes. The name is made of a topic's, so it needs no escaping.
    pub(crate) fn download(name: &str, body: Vec<u8>) -> Reply {
        Reply::of("application/octet-stream", body).with("content-disposition", format!("attachment; filename=\"{name}\""))
    }

    pub(crate) fn redirect(to: String) -> Reply {
        Reply { status: 303, headers: vec![("location", to)], body: Vec::new(), chunks: None }
    }

    pub(crate) fn with(mut self, name: &'static str, value: String) -> Reply {
        self.headers.push((name, value));
        self
    }
}

/// An HTTP status with a sentence for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Trouble {
    pub(crate) status: u16,
    pub(crate) why: String,
    /// A node does not answer, so its page tries again by itself.
    pub(crate) is_passing: bool,
}

impl Trouble {
    pub(crate) fn new(status: u16, why: impl Into<String>) -> Trouble {
        Trouble { status, why: why.into(), is_passing: status == 502 }
    }

    pub(crate) fn input(why: impl Into<String>) -> Trouble {
        Trouble::new(400, why)
    }

    pub(crate) fn no_memory() -> Trouble {
        Trouble::new(503, "This needs more than is left of the console's 64 MiB of memory. Try again, or use the command line.")
    }

    /// A failure in the command line's words, which name Kafka's error code.
    pub(crate) fn of_command(otherwise: u16, why: String) -> Trouble {
        Trouble::new(if why.contains("_AUTHORIZATION_FAILED") { 403 } else { otherwise }, why)
    }

    pub(crate) fn title(&self) -> &'static str {
        match self.status {
            401 | 403 | 421 => "Not allowed",
            404 => "Not found",
            429 | 503 => "Not now",
            500.. => "No answer",
            _ => "That did not work",
        }
    }
}

impl From<std::io::Error> for Trouble {
    fn from(error: std::io::Error) -> Trouble {
        Trouble::new(500, format!("The reply cannot be sent: {error}."))
    }
}

impl From<Failure> for Trouble {
    fn from(failure: Failure) -> Trouble {
        let why = failure.sentence().unwrap_or_default();
        Trouble::of_command(if why.contains("INVALID_") { 400 } else { 502 }, why.to_owned())
    }
}

impl From<ClientError> for Trouble {
    fn from(error: ClientError) -> Trouble {
        Failure::from(error).into()
    }
}
