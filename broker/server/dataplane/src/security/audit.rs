//! The audit log: logins, refusals and changes, one JSON object per line. No call blocks, and none does anything before [`start`].
//!
//! Strangers and clients without rights must not be able to fill the disk, so failures and refusals are summed up per minute (`tally`), and
//! logins are dropped and counted when the writer is behind. A change is never dropped: its caller first asks [`has_room`]. Without
//! `audit.log.path`, failures and refusals go to the ordinary log, and logins and changes are not recorded.

mod line;
mod tally;
mod writer;

use std::cell::Cell;
use std::net::IpAddr;

use coreline_metadata::access::Refusal;
pub use coreline_metadata::access::Who;
use coreline_wire::acl::Verdict;
use coreline_wire::api;

use self::line::Line;
pub use self::writer::{finish, has_room, is_kept, start};
use super::authorizer::Caller;

/// Most characters of a name that a client without rights has chosen; every topic's name is shorter.
const NAME_CHARS_MAX: usize = 256;

/// A client has proved who it is. `mechanism` is that of SASL, or `TLS`. `kerberos` is the principal that the user's name was made of, or
/// nothing.
pub(crate) fn login(who: Who<'_>, mechanism: &str, kerberos: &str) {
    if is_kept() {
        let line = about("login", who).with("mechanism", mechanism).with("kerberos", kerberos);
        writer::offer(line.with("groups", coreline_wire::acl::certain_groups(who.principal.groups()).join(",")));
    }
}

/// A client has failed to prove who it is. `user` is the name that it has claimed, and `reason` must not hold a secret.
pub fn login_failed(user: Option<&str>, address: IpAddr, listener: &str, mechanism: &str, reason: &str) {
    tally::count(tally::Class::Failure, address, (user, listener, mechanism, reason), || {
        let line =
            user.into_iter().fold(Line::new("login-failed"), |line, user| line.with("user", format_args!("{user:.NAME_CHARS_MAX$}")));
        line.with("address", address.to_canonical()).with("listener", listener).with("mechanism", mechanism).with("reason", reason)
    });
}

thread_local! {
    static REFUSALS: Cell<u64> = const { Cell::new(0) };
}

/// The number of refusals on this thread, enforced or not.
pub fn refusals() -> u64 {
    REFUSALS.get()
}

pub(super) fn refused(who: Who<'_>, refusal: &Refusal<'_>, verdict: Verdict<'_>) {
    REFUSALS.set(REFUSALS.get() + 1);
    let rule = if let Verdict::Rule(acl) = verdict { Some(acl) } else { None };
    let kind = (
        who.principal.name(),
        who.principal.is_by_token(),
        who.listener,
        refusal,
        rule.map(|acl| (&acl.principal, &acl.host, acl.operation, &acl.name, acl.pattern.word())),
    );
    tally::count(tally::Class::Refusal, who.address, kind, || {
        let line = about(if refusal.enforced { "refused" } else { "would-refuse" }, who).with("api", api_name(refusal.api_key));
        let line = line
            .with("operation", refusal.operation)
            .with("resource", refusal.resource)
            .with("name", format_args!("{:.NAME_CHARS_MAX$}", refusal.name));
        if let Some(acl) = rule { line.with("acl", acl) } else { line.with("acl", "none") }
    });
}

/// One thing that a request changes.
#[derive(Debug, PartialEq, Eq)]
pub struct Change {
    /// What is done, such as `create-topic`.
    pub action: &'static str,
    /// To what.
    pub name: String,
    /// What else there is to know; never a secret.
    pub detail: String,
}

/// Records a change. `outcome` is `done`, `unknown`, or `asked` if the line comes before the change.
pub fn changed(caller: &Caller, change: &Change, outcome: &str) {
    let who = Who { principal: &caller.principal, address: caller.address, listener: &caller.listener };
    let line = about("change", who).with("api", api_name(caller.api_key)).with("action", change.action).with("name", &change.name);
    writer::hand_in(line.with("detail", &change.detail).with("outcome", outcome));
}

/// Records a move that the controller's balancer has begun or cancelled. `outcome` is `done` or `unknown`.
pub fn balanced(change: &Change, outcome: &str) {
    if is_kept() {
        let line = Line::new("change").with("principal", "balancer").with("action", change.action).with("name", &change.name);
        writer::hand_in(line.with("detail", &change.detail).with("outcome", outcome));
    }
}

fn about(event: &'static str, who: Who<'_>) -> Line {
    let line = Line::new(event).with("principal", who.principal);
    let line = if who.principal.is_by_token() { line.with("by", "token") } else { line };
    line.with("address", who.address.to_canonical()).with("listener", who.listener)
}

fn api_name(key: i16) -> &'static str {
    api::find(key).map_or("unknown", |spec| spec.name)
}
