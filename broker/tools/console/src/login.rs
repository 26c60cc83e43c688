//! The login form, logging in and logging out. The broker checks the secret; the console keeps it in memory for further connections.

use std::time::Instant;

use coreline_reports::embed::Login;
use maud::html;

use crate::guard::own_address;
use crate::limits::{SECRET_BYTES_MAX, SESSIONS_MAX};
use crate::params::link;
use crate::parts::notice;
use crate::reply::{Reply, Trouble};
use crate::sessions::Session;
use crate::site::{Request, Site, Visit, random_token};
use crate::{layout, locked};

/// Sends the browser to the form, and afterwards back. The fields of a POST may be secret, so they go into no address.
pub(crate) fn ask(request: &Request, has_ended: bool) -> Reply {
    let next = if request.is_post { String::new() } else { request.params.link(&request.path, &[]) };
    Reply::redirect(link("/login", &[("next", &next), ("ended", if has_ended || request.is_post { "1" } else { "" })]))
}

pub(crate) fn answer(site: &Site, request: &Request) -> Reply {
    let onward = || Reply::redirect(own_address(request.params.get("next")).to_owned());
    match request.is_post {
        _ if !site.has_login() => onward(),
        false => form(site, request, None),
        true => match log_in(site, request) {
            Ok(value) => onward().with("set-cookie", cookie(request, &value)),
            Err(trouble) => form(site, request, Some(&trouble)),
        },
    }
}

pub(crate) fn leave(visit: &Visit<'_>) -> Reply {
    visit.site.end(visit.session);
    Reply::redirect("/login".into()).with("set-cookie", cookie(visit.request, "") + "; Max-Age=0")
}

/// Ends a session whose password is no longer the user's.
pub(crate) fn ask_for_new_password(visit: &Visit<'_>) -> Reply {
    visit.site.end(visit.session);
    Reply::redirect(link("/login", &[("next", "/access"), ("user", &visit.session.user), ("changed", "1")]))
}

fn cookie(request: &Request, value: &str) -> String {
    format!("{}={value}; Path=/; HttpOnly; SameSite=Strict{}", request.cookie_name, if request.is_https { "; Secure" } else { "" })
}

fn offers(site: &Site, mechanism: &str) -> bool {
    site.options.mechanisms.iter().flatten().any(|offered| offered.eq_ignore_ascii_case(mechanism))
}

/// Returns the value of the cookie.
fn log_in(site: &Site, request: &Request) -> Result<String, Trouble> {
    request.check_token(&site.anonymous)?;
    let params = &request.params;
    if ["user", "password", "bearer"].iter().map(|name| params.get(name).len()).sum::<usize>() > SECRET_BYTES_MAX {
        return Err(Trouble::input(format!("A login may have at most {SECRET_BYTES_MAX} bytes.")));
    }
    let (claimed, logins, wrong) = if params.has("bearer") {
        (None, vec![Login::by_token(params.get("bearer"))], "The token is not accepted. It may have expired.")
    } else {
        let user = params.need("user")?;
        (Some(user), Login::by_password(user, params.need("password")?, &|name| offers(site, name)), "Wrong user or password.")
    };
    if !locked(&site.failures).admit(request.peer, Instant::now()) {
        site.process.login_failed(claimed, request.peer, "too many failed logins from this address");
        return Err(Trouble::new(429, "Too many failed logins from your address. Wait a minute."));
    }
    let mut tries = logins.into_iter().map(|login| site.connect(&login).map(|(_, user)| (user, login)));
    let Some(outcome) = tries.find(|outcome| !matches!(outcome, Err(Trouble { status: 401, .. }))) else {
        site.process.login_failed(claimed, request.peer, "wrong user, password or token");
        return Err(Trouble::new(401, wrong));
    };
    locked(&site.failures).forgive(request.peer);
    let (user, login) = outcome.inspect_err(|trouble| {
        if trouble.status == 403 {
            site.process.login_failed(claimed, request.peer, "an ACL with a host applies to the user");
        }
    })?;
    let random = || random_token().map_err(|error| Trouble::new(500, error.to_string()));
    let (cookie, session) = (random()?, Session { user, login, token: random()?, ..Session::default() });
    request.session.iter().for_each(|earlier| site.end(earlier));
    match locked(&site.sessions).begin(&cookie, session, Instant::now()) {
        true => Ok(cookie),
        false => Err(Trouble::new(503, format!("The console has {SESSIONS_MAX} sessions already. Try later, or on another node."))),
    }
}

fn form(site: &Site, request: &Request, trouble: Option<&Trouble>) -> Reply {
    let params = &request.params;
    let action = link("/login", &[("next", params.get("next"))]);
    let token = html! { input type="hidden" name="token" value=(site.anonymous.token); };
    let body = html! {
        @if let Some(trouble) = trouble { (notice("bad", &trouble.why)) }
        @if params.has("changed") { (notice("good", "Your password is changed. Log in with the new one.")) }
        @if params.has("ended") { (notice("warn", "Your session has ended. Log in again.")) }
        @if ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"].iter().any(|name| offers(site, name)) {
            form.fields method="post" action=(action) {
                (token)
                label { "User" input name="user" value=(params.get("user")) autocomplete="username" required autofocus; }
                label { "Password" input type="password" name="password" autocomplete="current-password" required; }
                button.primary { "Log in" }
            }
        }
        @if offers(site, "OAUTHBEARER") {
            form.fields method="post" action=(action) {
                (token)
                label { "OAuth token" input type="password" name="bearer" autocomplete="off" required; }
                button { "Log in with the token" }
            }
        }
        p.muted { "Use your Kafka user: the console has the same permissions. No user yet? On this node, run" }
        code { "coreline user create NAME --admin --local DATA_DIR" }
    };
    layout::alone(trouble.map_or(200, |trouble| trouble.status), "Log in", &body)
}
