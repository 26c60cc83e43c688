//! Requests about many names at once. Each name has a result of its own, and only those that may yet succeed are asked about again.

use std::collections::BTreeMap;

use kafka_protocol::protocol::Request;

use super::cluster::Lane;
use super::{ClientError, Cluster, To};

/// One result for each name, in the order of the names.
pub type Results<T> = Vec<Result<T, ClientError>>;

impl Cluster {
    /// Sends a request about distinct names, with retries. `read` returns the results of a response with their names, in any order.
    pub fn ask_about<R: Request, T>(
        &mut self,
        to: &To,
        names: &[&str],
        make: impl Fn(i16, &[&str]) -> R,
        read: impl Fn(R::Response) -> Vec<(String, Result<T, ClientError>)>,
    ) -> Results<T> {
        self.retry_each(names, |cluster, names| in_order(names, cluster.call(to, |version| make(version, names)).map(&read)))
    }

    /// The same about groups, with a request to each of their coordinators.
    pub(super) fn ask_coordinators<R: Request, T>(
        &mut self,
        groups: &[&str],
        make: impl Fn(&[&str]) -> R,
        read: impl Fn(R::Response) -> Vec<(String, Result<T, ClientError>)>,
    ) -> Results<T> {
        self.retry_each(groups, |cluster, groups| {
            let mut by_receiver: BTreeMap<To, Vec<&str>> = BTreeMap::new();
            let mut found = Vec::new();
            for (group, receiver) in groups.iter().zip(cluster.receivers_of_groups(groups)) {
                match receiver {
                    Ok(to) => by_receiver.entry(to).or_default().push(group),
                    Err(error) => found.push(((*group).to_owned(), Err(error))),
                }
            }
            for (to, some) in by_receiver {
                let results = in_order(&some, cluster.call(&to, |_| make(&some)).map(&read));
                found.extend(some.into_iter().map(str::to_owned).zip(results));
            }
            in_order(groups, Ok(found))
        })
    }

    /// Sends a request of its own to the coordinator of each of these distinct groups, all in one round trip. The caller keeps their sum
    /// small, because no response is read until all are sent.
    pub fn ask_each_coordinator<R: Request>(
        &mut self,
        groups: &[&str],
        make: impl Fn(&str) -> R,
        read: impl Fn(&str, R::Response) -> Result<(), ClientError>,
    ) -> Results<()> {
        self.retry_each(groups, |cluster, groups| {
            let (receivers, mut broken) = (cluster.receivers_of_groups(groups), BTreeMap::<i32, ClientError>::new());
            let mut send = |(group, to): (&&str, Result<To, ClientError>)| {
                let node = cluster.route(&to?)?;
                // A new connection would not have the responses to the earlier requests.
                broken.get(&node).cloned().map_or(Ok(()), Err)?;
                Ok((node, cluster.send(node, Lane::Short, |_| make(group)).inspect_err(|error| _ = broken.insert(node, error.clone()))?))
            };
            let sent: Vec<Result<_, ClientError>> = groups.iter().zip(receivers).map(&mut send).collect();
            let wait = cluster.settings.answer;
            let receive = |(group, sent): (&&str, Result<_, ClientError>)| {
                sent.and_then(|(node, sent)| read(group, cluster.receive::<R>(node, Lane::Short, sent, wait)?))
            };
            groups.iter().zip(sent).map(receive).collect()
        })
    }

    /// The time limit begins anew whenever a name is done, because a quota may let only a few through at a time.
    fn retry_each<T>(&mut self, names: &[&str], mut attempt: impl FnMut(&mut Cluster, &[&str]) -> Results<T>) -> Results<T> {
        let mut results = Vec::from_iter(names.iter().map(|_| Err(ClientError::Interrupted)));
        let mut open = Vec::from_iter(0..names.len());
        while !open.is_empty() {
            let advanced = self.retry(|cluster| {
                let asked = Vec::from_iter(open.iter().map(|at| names[*at]));
                open.iter().zip(attempt(cluster, &asked)).for_each(|(at, result)| results[*at] = result);
                open.retain(|at| results[*at].as_ref().is_err_and(ClientError::is_retriable));
                let obstacle = open.first().filter(|_| open.len() == asked.len()).and_then(|at| results[*at].as_ref().err());
                obstacle.cloned().map_or(Ok(()), Err)
            });
            match advanced {
                Ok(()) => {}
                Err(ClientError::Interrupted) => open.drain(..).for_each(|at| results[at] = Err(ClientError::Interrupted)),
                Err(_) => break,
            }
        }
        results
    }
}

/// The result of each name. A response that leaves one out must not pass for its success.
pub(super) fn in_order<T>(names: &[&str], found: Result<Vec<(String, Result<T, ClientError>)>, ClientError>) -> Results<T> {
    let mut found = found.map(BTreeMap::from_iter);
    let lacking = |name: &str| Err(ClientError::Protocol { at: format!("'{name}'"), why: "the response has no result for it".into() });
    let of = |name: &&str| found.as_mut().map_err(|error| error.clone())?.remove(*name).unwrap_or_else(|| lacking(name));
    names.iter().map(of).collect()
}

/// The result of a request about one name.
pub fn only<T>(mut results: Results<T>) -> Result<T, ClientError> {
    results.pop().expect("each name has a result")
}
