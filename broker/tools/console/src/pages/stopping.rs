//! Whether a drained node may be stopped now, by the rules of `coreline cluster drain`.

use coreline_health::health::State;
use coreline_reports::cluster::state::hides_topics;
use coreline_reports::cluster::stopping::{Minimums, other_drained};
use coreline_reports::embed::{Cluster, NodeRow};
use maud::{Markup, html};

use crate::locked;
use crate::parts::sentence;
use crate::reply::Trouble;
use crate::site::Visit;

/// A verdict for each node of `shown` that is drained and runs.
pub(super) fn verdicts(visit: &mut Visit<'_>, shown: &[NodeRow], all: &[NodeRow], state: &State) -> Markup {
    html! {
        @for id in shown.iter().filter(|node| node.drained && state.is_live(node.id)).map(|node| node.id) {
            @let (tone, title, why) = match harm_unless_refused(visit, all, state, id) {
                Ok(None) => ("good", format!("Node {id} is safe to stop"), other_drained(state, id)),
                Ok(harm) => ("bad", format!("Do not stop node {id} yet"), harm),
                Err(trouble) => ("warn", format!("Cannot tell whether node {id} may stop"), Some(trouble.why)),
            };
            section.verdict.(tone).may-stop[tone == "good"] { h2 { (title) } @if let Some(why) = why { p { (sentence(&why)) "." } } }
        }
    }
}

/// After a refusal, a live page does not fill the audit log with more.
fn harm_unless_refused(visit: &mut Visit<'_>, all: &[NodeRow], state: &State, id: i32) -> Result<Option<String>, Trouble> {
    let seen = &visit.session.seen;
    if let Some(refusal) = locked(seen).refusal_of_verdict.clone().filter(|_| visit.request.is_refresh) {
        return Err(refusal);
    }
    let harm = harm(visit.kafka()?, all, state, id);
    locked(seen).refusal_of_verdict = harm.clone().err().filter(|trouble| trouble.status == 403);
    harm
}

fn harm(client: &mut Cluster, all: &[NodeRow], state: &State, id: i32) -> Result<Option<String>, Trouble> {
    // The state counts on a dead node until that is fenced.
    if let Some(other) = all.iter().find(|other| other.id != id && other.state == "silent") {
        return Ok(Some(format!("node {} does not answer", other.id)));
    }
    if hides_topics(client)? {
        return Err(Trouble::new(403, "You may not describe all topics"));
    }
    Ok(Minimums::read(client, state, id)?.harm(client, state, id)?.map(|(harm, _)| harm))
}
