//! How the client programs that several tests use are built and run.

use crate::toolchain::Recipe;

pub const MAVEN: &[&str] = &["mvn", "-q", "-B", "package"];
const JAVA_CLASSES: &str = "./target/interop-java-1.jar:./target/libs/*";

/// It starts some hundred times. An archive of its classes halves the cost of a start; a JVM that cannot use the archive ignores it.
pub static JAVA: Recipe = Recipe {
    folder: "java",
    needs: &[&["java", "-version"], &["mvn", "-v"]],
    build: &[
        MAVEN,
        &["java", "-XX:TieredStopAtLevel=1", "-XX:ArchiveClassesAtExit=classes.jsa", "-cp", JAVA_CLASSES, "interop.LoadClasses"],
    ],
    run: &[
        "java",
        "-Xmx512m",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        "-XX:SharedArchiveFile=./classes.jsa",
        "-Xlog:disable",
        "-cp",
        JAVA_CLASSES,
        "interop.Main",
    ],
};

pub static FRANZ: Recipe = Recipe {
    folder: "go-franz",
    needs: &[&["go", "version"]],
    build: &[&["go", "build", "-mod=readonly", "-o", "interop-go-franz", "."]],
    run: &["./interop-go-franz"],
};

pub static PYTHON: Recipe = Recipe {
    folder: "python",
    needs: &[&["python3", "-c", "import venv, ensurepip"]],
    build: &[
        &["python3", "-m", "venv", "venv"],
        &[
            "venv/bin/pip",
            "install",
            "-q",
            "--disable-pip-version-check",
            "--only-binary",
            ":all:",
            "--require-hashes",
            "-r",
            "requirements.txt",
        ],
    ],
    run: &["./venv/bin/python", "./main.py"],
};

pub static NODE: Recipe = Recipe {
    folder: "node",
    needs: &[&["node", "--version"], &["npm", "--version"]],
    build: &[&["npm", "ci", "--no-audit", "--no-fund"]],
    run: &["node", "./main.js"],
};

/// Built without optimization and without its C++ library, which takes a third of the time.
pub static LIBRDKAFKA: Recipe = Recipe {
    folder: "rust-rdkafka",
    needs: &[&["cc", "--version"], &["c++", "--version"], &["make", "--version"]],
    build: &[&["cargo", "build", "--locked", "--config=env.CFLAGS='-O0 -g0'", "--config=env.GNUMAKEFLAGS='LIBSUBDIRS=src'"]],
    run: &["./target/debug/interop-rust-rdkafka"],
};

pub static TOOLS: Recipe = Recipe {
    folder: "java-tools",
    needs: &[&["java", "-version"], &["mvn", "-v"]],
    build: &[MAVEN],
    run: &[
        "java",
        "-Xmx512m",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-XX:+UnlockDiagnosticVMOptions",
        "-XX:-BytecodeVerificationRemote",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=off",
        "-cp",
        "./target/interop-tools-1.jar:./target/libs/*",
        "tools.Runner",
    ],
};

pub static PLATFORMATIC: Recipe = Recipe {
    folder: "node-platformatic",
    needs: &[&["node", "--version"], &["npm", "--version"]],
    build: &[&["npm", "ci", "--no-audit", "--no-fund"]],
    // Its runs are too short to gain from the optimizing compiler.
    run: &["node", "--no-opt", "./main.js"],
};
