//! Asks the libraries that Java's serializers stand on. One JVM answers all tests, and ends with this process.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Mutex, OnceLock, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coreline_testkit::PATIENCE;
use coreline_testkit::recipes::MAVEN;
use coreline_testkit::toolchain::{Recipe, prepare};
use serde_json::Value;

static RECIPE: Recipe = Recipe {
    folder: "java-schemas",
    needs: &[&["java", "-version"], &["mvn", "-v"]],
    build: &[MAVEN],
    run: &[
        "java",
        "-Xmx512m",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-Dslf4j.internal.verbosity=ERROR",
        "-cp",
        "./target/interop-schemas-1.jar:./target/libs/*",
        "schemas.Judge",
    ],
};

pub(crate) struct Java(Mutex<(Child, Receiver<String>)>);

impl Java {
    /// `None` if this machine may lack Java, and does.
    pub(crate) fn get() -> Option<&'static Java> {
        static JAVA: OnceLock<Option<Java>> = OnceLock::new();
        JAVA.get_or_init(|| prepare(&RECIPE).map(|run| Java::start(&run))).as_ref()
    }

    fn start(run: &[String]) -> Java {
        let mut child = Command::new(&run[0]).args(&run[1..]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let (sender, answers) = sync_channel(1);
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Java(Mutex::new((child, answers)))
    }

    /// The questions are in `broker/tests/clients/java-schemas/src/main/java/schemas/Judge.java`. An exception fails the test.
    pub(crate) fn ask(&self, question: &Value) -> Value {
        let line = {
            let (child, answers) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
            child.stdin.as_mut().unwrap().write_all(format!("{question}\n").as_bytes()).unwrap();
            answers.recv_timeout(PATIENCE).expect("Java answers")
        };
        let answer: Value = serde_json::from_str(&line).unwrap();
        assert!(answer.get("error").is_none(), "{answer}\n{}", question["schema"].as_str().unwrap_or_default());
        answer
    }
}

pub(crate) fn bytes(base64: &Value) -> Vec<u8> {
    STANDARD.decode(base64.as_str().unwrap()).unwrap()
}
