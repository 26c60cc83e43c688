//! Five client libraries behind one interface: the programs of `broker/tests/clients/login/`.
//!
//! A program takes its cases as a JSON array in its last argument and runs them side by side. Each case produces to partition 0 and reads
//! its last record back. The program prints an array with a text for each: empty, or the client's error.

use std::process::Command;

use coreline_testkit::PATIENCE;
use coreline_testkit::toolchain::Recipe;
use coreline_testkit::{process, recipes, toolchain};
use serde::Serialize;

static LOGIN: Recipe = Recipe {
    folder: "login",
    needs: recipes::FRANZ.needs,
    build: &[&["go", "build", "-mod=readonly", "-o", "login-go-franz", "."]],
    run: &["./login-go-franz"],
};

/// It has both confluent-kafka and kafka-python.
static PYTHON: Recipe = Recipe { folder: "start-python", run: &["./venv/bin/python", "-B"], ..recipes::PYTHON };

/// One client with its settings. Empty texts are not set.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Case {
    pub(crate) brokers: String,
    pub(crate) protocol: &'static str,
    /// PEM files.
    pub(crate) ca: String,
    pub(crate) certificate: String,
    pub(crate) key: String,
    pub(crate) mechanism: &'static str,
    pub(crate) user: String,
    /// For OAUTHBEARER the token.
    pub(crate) password: String,
    /// User and password are those of a delegation token; only Java and franz-go can do that.
    pub(crate) token: bool,
    /// Also the group of KafkaJS. By default one of its own.
    pub(crate) topic: String,
    /// How long it goes on producing after its first acknowledgement.
    pub(crate) seconds: u64,
    /// Seconds after which it gives up. Some clients never stop trying, so a case that must fail takes few.
    pub(crate) patience: u64,
}

impl Default for Case {
    fn default() -> Case {
        let (brokers, ca, certificate, key, user, password, topic) = Default::default();
        Case {
            brokers,
            protocol: "PLAINTEXT",
            ca,
            certificate,
            key,
            mechanism: "",
            user,
            password,
            token: false,
            topic,
            seconds: 0,
            patience: 60,
        }
    }
}

/// A client library that runs on this machine.
pub(crate) struct Client {
    /// `java`, `librdkafka`, `franz-go`, `kafka-python` or `kafkajs`.
    pub(crate) name: &'static str,
    command: Vec<String>,
}

/// Calls `trial` with all clients, side by side. One whose toolchain is missing is skipped with a message, except in CI.
pub(crate) fn each(trial: impl Fn(&Client) + Sync) {
    let clients: Vec<_> = ["java", "librdkafka", "franz-go", "kafka-python", "kafkajs"].into_iter().filter_map(Client::prepare).collect();
    std::thread::scope(|scope| clients.iter().for_each(|client| drop(scope.spawn(|| trial(client)))));
}

impl Client {
    fn prepare(name: &'static str) -> Option<Client> {
        let source = |file: &str| format!("{}/tests/clients/login/{file}", env!("CARGO_MANIFEST_DIR"));
        let command = match name {
            "franz-go" => toolchain::prepare(&LOGIN)?,
            // The source takes the place of the main class.
            "java" => [toolchain::prepare(&recipes::JAVA)?.split_last()?.1, &[source("Login.java")]].concat(),
            "kafkajs" => vec!["node".into(), source("login.js"), toolchain::prepare(&recipes::NODE)?.pop()?],
            _ => [toolchain::prepare(&PYTHON)?, vec![source("login.py"), name.into()]].concat(),
        };
        Some(Client { name, command })
    }

    /// Runs the cases in one process; a result for each.
    pub(crate) fn run(&self, cases: &[Case]) -> Vec<Result<(), String>> {
        let mut cases = cases.to_vec();
        cases
            .iter_mut()
            .enumerate()
            .filter(|(_, case)| case.topic.is_empty())
            .for_each(|(i, case)| case.topic = format!("{}-{i}", self.name));
        let mut command = Command::new(&self.command[0]);
        command.args(&self.command[1..]).arg(serde_json::to_string(&cases).unwrap());
        let output = process::run(&mut command, PATIENCE).unwrap_or_else(|why| panic!("{}: {why}", self.name));
        let results: Vec<String> = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|_| panic!("{}: {}\n{}", self.name, process::tail(&output.stdout), process::tail(&output.stderr)));
        assert_eq!(results.len(), cases.len());
        results.into_iter().map(|result| if result.is_empty() { Ok(()) } else { Err(result) }).collect()
    }
}
