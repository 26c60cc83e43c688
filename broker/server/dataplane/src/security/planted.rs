//! Deliberate bugs that the tests of logins must find (`sasl_tests.rs`). They exist only in unit tests.
//!
//! `planted!(Name)` marks the place of a bug and is false in every other build. One bug at a time is active, chosen per thread.

#[cfg(not(test))]
macro_rules! planted {
    ($bug:ident) => {
        false
    };
}

#[cfg(test)]
macro_rules! planted {
    ($bug:ident) => {
        crate::security::planted::PLANTED.get() == Some(crate::security::planted::Bug::$bug)
    };
}

pub(crate) use planted;

#[cfg(test)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A SCRAM nonce is accepted if it begins with the client's.
    NonceByPrefix,
    /// Requests are served in the middle of a re-authentication.
    BarrierLeftOut,
}

#[cfg(test)]
thread_local! {
    pub(crate) static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}
