//! The releases of clients that people have installed, and the programs that make their calls.

use coreline_testkit::recipes;
use coreline_testkit::toolchain::Recipe;

/// One release of one library.
pub(crate) struct Program {
    pub(crate) recipe: &'static Recipe,
    /// Stands for RELEASE in the recipe's command.
    pub(crate) release: &'static str,
    /// What follows the command; BOOTSTRAP, LABEL and TIME are replaced.
    pub(crate) args: &'static [&'static str],
}

/// The oldest releases still in wide use, on a Python of their time.
static PYTHON_OLD: Recipe = Recipe {
    folder: "start-python-old",
    needs: &[&["sh", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/start-python-old/interpreter.sh")]],
    build: &[&["sh", "build.sh"]],
    run: &["./venv/bin/python", "-B", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/start-python/client.py"), "./RELEASE"],
};

static PYTHON: Recipe = Recipe {
    folder: "start-python",
    needs: recipes::PYTHON.needs,
    build: recipes::PYTHON.build,
    run: &["./venv/bin/python", "-B", "./client.py", "./"],
};

static JAVA: Recipe = Recipe {
    folder: "start-java",
    needs: recipes::JAVA.needs,
    build: &[recipes::MAVEN],
    run: &[
        "java",
        "-Xmx256m",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-XX:+UnlockDiagnosticVMOptions",
        "-XX:-BytecodeVerificationRemote",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        "-cp",
        "./target/start-java-1.jar:./target/clients/kafka-clients-RELEASE.jar:./target/libs/*",
        "start.Calls",
    ],
};

static GO: Recipe = Recipe {
    folder: "start-go",
    needs: recipes::FRANZ.needs,
    build: &[
        &["go", "build", "-mod=readonly", "-o", "start-go-new", "."],
        &["go", "build", "-mod=readonly", "-modfile=old.mod", "-o", "start-go-old", "."],
    ],
    run: &["./start-go-RELEASE"],
};

static EXPORTER: Recipe = Recipe {
    folder: "start-exporter",
    needs: recipes::FRANZ.needs,
    build: &[&["go", "build", "-mod=readonly", "-o", "start-exporter", "."]],
    run: &["./start-exporter"],
};

const NODE_ARGS: &[&str] = &["--bootstrap", "BOOTSTRAP", "calls", "LABEL", "TIME"];

const fn program(recipe: &'static Recipe, release: &'static str, args: &'static [&'static str]) -> Program {
    Program { recipe, release, args }
}

const CONFLUENT: &[&str] = &["confluent", "BOOTSTRAP", "LABEL", "TIME"];
const KAFKA_PYTHON: &[&str] = &["kafkapython", "BOOTSTRAP", "LABEL", "TIME"];
const AIOKAFKA: &[&str] = &["aio", "BOOTSTRAP", "LABEL", "TIME"];
const FRANZ: &[&str] = &["franz-go", "BOOTSTRAP", "LABEL", "TIME"];
const SARAMA: &[&str] = &["sarama", "BOOTSTRAP", "LABEL", "TIME"];
const SEGMENT: &[&str] = &["kafka-go", "BOOTSTRAP", "LABEL", "TIME"];

pub(crate) static PROGRAMS: [Program; 21] = [
    program(&PYTHON_OLD, "librdkafka-1.9", CONFLUENT),
    program(&PYTHON_OLD, "librdkafka-2.0", CONFLUENT),
    program(&PYTHON_OLD, "librdkafka-2.3", CONFLUENT),
    program(&PYTHON, "", CONFLUENT),
    program(&JAVA, "2.1.1", &["BOOTSTRAP", "LABEL", "TIME"]),
    program(&JAVA, "2.8.2", &["BOOTSTRAP", "LABEL", "TIME"]),
    program(&JAVA, "3.9.1", &["BOOTSTRAP", "LABEL", "TIME"]),
    program(&JAVA, "4.4.0", &["BOOTSTRAP", "LABEL", "TIME"]),
    program(&PYTHON_OLD, "plain", KAFKA_PYTHON),
    program(&PYTHON, "", KAFKA_PYTHON),
    program(&PYTHON_OLD, "plain", AIOKAFKA),
    program(&PYTHON, "", AIOKAFKA),
    program(&recipes::NODE, "", NODE_ARGS),
    program(&recipes::PLATFORMATIC, "", NODE_ARGS),
    program(&GO, "old", FRANZ),
    program(&GO, "new", FRANZ),
    program(&GO, "old", SARAMA),
    program(&GO, "new", SARAMA),
    program(&GO, "old", SEGMENT),
    program(&GO, "new", SEGMENT),
    program(&EXPORTER, "", &["BOOTSTRAP"]),
];
