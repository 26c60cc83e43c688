//! Several nodes of a server on this host as one target (`nodes=N`). They share a process group, so signals and costs cover them all.

use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::recipe::{Recipe, ServerHome, free_ports};
use crate::error::BenchError;

/// The option of a target that gives its number of nodes.
pub(super) const NODES: &str = "nodes";
/// Most nodes of a target.
pub(super) const NODES_MAX: usize = 9;

/// A shell function that runs a node, whose process id is meanwhile in the file `pid` of its folder. If the node ends while the file `down`
/// is there, it is started again once that is gone.
const KEEP_NODE: &str = r#"node() {
  dir=$1 ending=; shift; trap ending=yes TERM; rm -f "$dir/down"
  while [ -z "$ending" ]; do
    "$@" & echo $! >"$dir/pid"
    wait; wait
    [ -e "$dir/down" ] || ending=yes
    rm -f "$dir/pid"
    while [ -z "$ending" ] && [ -e "$dir/down" ]; do sleep 0.05; done
  done
}"#;

type Settings = Vec<(String, String)>;

/// Makes the settings of a node from its index, its place, and the addresses at which the nodes reach each other.
pub(super) type Membership = fn(usize, &ServerHome, &[String]) -> Settings;

/// The settings of a Coreline node.
pub(super) fn coreline(index: usize, _: &ServerHome, addresses: &[String]) -> Settings {
    vec![("cluster.listen".into(), addresses[index].clone()), ("cluster.join".into(), addresses.join(","))]
}

/// The settings of a Kafka node that is broker and controller. Topics get as many replicas as Coreline gives them.
pub(super) fn kafka(index: usize, home: &ServerHome, addresses: &[String]) -> Settings {
    let voters: Vec<String> = (1..).zip(addresses).map(|(id, address)| format!("{id}@{address}")).collect();
    let replicas = addresses.len().min(3);
    let settings = [
        ("node.id", (index + 1).to_string()),
        ("listeners", format!("PLAINTEXT://127.0.0.1:{},CONTROLLER://{}", home.port, addresses[index])),
        ("controller.quorum.voters", voters.join(",")),
        ("default.replication.factor", replicas.to_string()),
        ("offsets.topic.replication.factor", replicas.to_string()),
        ("share.coordinator.state.topic.replication.factor", replicas.to_string()),
        ("share.coordinator.state.topic.min.isr", (replicas - 1).to_string()),
        ("min.insync.replicas", (replicas - 1).to_string()),
    ];
    settings.map(|(key, value)| (key.to_string(), value)).into()
}

/// The recipe of a target. `node` makes that of one node from its place and its settings.
pub(super) fn recipe(
    settings: &[(String, String)],
    home: &ServerHome,
    membership: Membership,
    node: impl Fn(&[(String, String)], &ServerHome) -> Result<Recipe, BenchError>,
) -> Result<Recipe, BenchError> {
    let (option, settings): (Settings, Settings) = settings.iter().cloned().partition(|(key, _)| key == NODES);
    let count = option.last().and_then(|(_, count)| count.parse().ok()).unwrap_or(1);
    if count == 1 {
        return node(&settings, home);
    }
    let ports = free_ports(3 * count, &[home.port, home.second_port])?;
    let home_of = |index: usize| ServerHome {
        dir: node_dir(home, index),
        data: home.data.join(format!("node-{index}")),
        port: if index == 0 { home.port } else { ports[3 * index] },
        second_port: ports[3 * index + 1],
    };
    let addresses: Vec<String> = (0..count).map(|index| format!("127.0.0.1:{}", ports[3 * index + 2])).collect();
    let mut recipes = Vec::new();
    for index in 0..count {
        let home = home_of(index);
        fs::create_dir_all(&home.dir).map_err(|error| BenchError::host(format!("making {}", home.dir.display()), error))?;
        let own = membership(index, &home, &addresses);
        let mut recipe = node(&[own.clone(), settings.clone()].concat(), &home)?;
        recipe.settings.retain(|setting| !own.contains(setting));
        recipes.push(recipe);
    }
    let formats: Option<Vec<String>> = recipes.iter().map(|recipe| recipe.format.as_deref().map(line)).collect();
    let start =
        |(index, recipe): (usize, &Recipe)| format!("node {} {} & ", line(&[home_of(index).dir.display().to_string()]), line(&recipe.argv));
    let starts: String = recipes.iter().enumerate().map(start).collect();
    let mut all = recipes.swap_remove(0);
    // SIGTERM interrupts the first `wait`, and the nodes get it too.
    all.argv = shell(format!("{KEEP_NODE}\ntrap : TERM; {starts}wait; wait"));
    all.format = formats.map(|formats| shell(formats.join(" && ")));
    all.other_ports = (1..count).map(|index| home_of(index).port).collect();
    all.settings.extend(option);
    Ok(all)
}

fn node_dir(home: &ServerHome, index: usize) -> PathBuf {
    home.dir.join(format!("node-{index}"))
}

fn pid_of(dir: &Path) -> Option<Pid> {
    fs::read_to_string(dir.join("pid")).ok()?.trim().parse().ok().filter(|pid| *pid > 1).map(Pid::from_raw)
}

/// Sends a signal to one node.
pub(super) fn fail(home: &ServerHome, index: usize, signal: Signal) -> io::Result<()> {
    let dir = node_dir(home, index);
    let pid = pid_of(&dir).ok_or_else(|| io::Error::other("it does not run"))?;
    if signal != Signal::SIGSTOP {
        fs::write(dir.join("down"), "")?;
    }
    Ok(kill(pid, signal)?)
}

/// Undoes [`fail`]; false while the node is still shutting down.
pub(super) fn revive(home: &ServerHome, index: usize, signal: Signal) -> io::Result<bool> {
    let dir = node_dir(home, index);
    match pid_of(&dir) {
        Some(pid) if signal == Signal::SIGSTOP => kill(pid, Signal::SIGCONT)?,
        Some(_) => return Ok(false),
        None => fs::remove_file(dir.join("down"))?,
    }
    Ok(true)
}

fn shell(command: String) -> Vec<String> {
    vec!["/bin/sh".into(), "-c".into(), command]
}

/// The arguments as a line for the shell.
fn line(arguments: &[String]) -> String {
    arguments.iter().map(|argument| coreline_text::visible::quoted(argument)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_gets_its_own_place_and_the_addresses_of_all() {
        let dir = tempfile::tempdir().expect("a directory");
        let home = ServerHome { dir: dir.path().into(), data: dir.path().join("it's $data"), port: 1, second_port: 2 };
        let node = |settings: &[(String, String)], home: &ServerHome| {
            let words: Vec<String> = settings.iter().map(|(_, value)| value.clone()).collect();
            let argv = vec!["echo".into(), format!("{}|{}", home.data.display(), words.join("|"))];
            Ok(Recipe { argv, settings: settings.to_vec(), ..Recipe::default() })
        };
        let settings = [("shards".to_string(), "1".to_string()), (NODES.to_string(), "3".to_string())];
        let all = recipe(&settings, &home, coreline, node).expect("a recipe");
        assert_eq!((&all.settings[..], all.other_ports.len()), (&settings[..], 2));
        let printed = std::process::Command::new(&all.argv[0]).args(&all.argv[1..]).output().expect("a shell").stdout;
        let printed = String::from_utf8(printed).expect("text");
        let mut lines: Vec<Vec<&str>> = printed.lines().map(|line| line.split('|').collect()).collect();
        lines.sort();
        let addresses = lines.iter().map(|words| words[1]).collect::<Vec<_>>().join(",");
        assert_eq!(lines.len(), 3);
        for (index, words) in lines.iter().enumerate() {
            assert!(words[0].ends_with(&format!("it's $data/node-{index}")), "{words:?}");
            assert_eq!(words[2..], [addresses.as_str(), "1"]);
        }
    }
}
