//! How the client programs that several tests use are built and run.

use crate::toolchain::Recipe;

pub static JAVA: Recipe = Recipe {
    folder: "java",
    needs: &[&["java", "-version"], &["mvn", "-v"]],
    build: &[&["mvn", "-q", "-B", "package"]],
    run: &[
        "java",
        "-Xmx512m",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        "-cp",
        "./target/interop-java-1.jar:./target/libs/*",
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

pub static LIBRDKAFKA: Recipe = Recipe {
    folder: "rust-rdkafka",
    needs: &[&["cc", "--version"], &["c++", "--version"], &["make", "--version"]],
    build: &[&["cargo", "build", "--locked"]],
    run: &["./target/debug/interop-rust-rdkafka"],
};

pub static TOOLS: Recipe = Recipe {
    folder: "java-tools",
    needs: &[&["java", "-version"], &["mvn", "-v"]],
    build: &[&["mvn", "-q", "-B", "package"]],
    run: &[
        "java",
        "-Xmx512m",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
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
    run: &["node", "./main.js"],
};
