//! The bounds on users and tokens, each with what happens beyond it.

/// Most users with credentials by default; further ones get POLICY_VIOLATION.
pub(crate) const USERS_MAX: usize = 100_000;
/// Longest name of a user in bytes; a longer one can neither be created nor log in.
pub const USER_NAME_BYTES_MAX: usize = 1024;
/// Rounds of PBKDF2 that a credential may have, as in Kafka. The least is the default.
pub const SCRAM_ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=16_384;
/// Longest salt of a credential in bytes; a longer one gets UNACCEPTABLE_CREDENTIAL.
pub(crate) const SCRAM_SALT_BYTES_MAX: usize = 256;
/// Most delegation tokens that have not expired, by default; further ones get POLICY_VIOLATION.
pub const TOKENS_MAX: usize = 20_000;
/// The same for those that one user has asked for. It changes in proportion.
pub(crate) const TOKENS_PER_USER_MAX: usize = 2000;
/// The same for the renewers of one token.
pub(crate) const TOKEN_RENEWERS_MAX: usize = 16;

/// The tokens that one user may ask for, in a cluster that may have so many.
pub fn tokens_per_user(tokens_max: usize) -> usize {
    tokens_max / (TOKENS_MAX / TOKENS_PER_USER_MAX)
}
