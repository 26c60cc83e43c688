//! Runs the command line as a user does, without the profiles of whoever runs the tests.

use std::fmt::Display;
use std::io::Write;
use std::process::{Child, Command, Stdio};

/// What a command did.
pub struct Ran {
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
    pub command: String,
}

impl Ran {
    /// Standard output, or all output if the command failed.
    pub fn result(self) -> Result<String, String> {
        if self.code == Some(0) { Ok(self.out) } else { Err(self.account()) }
    }

    /// Standard output of a command that must have succeeded.
    #[track_caller]
    pub fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "{}", self.account());
        self.out
    }

    /// Standard output of a command that must have failed with this code and this text in its error.
    #[track_caller]
    pub fn fails(self, code: i32, part: &str) -> String {
        self.fails_with(code, &[part]);
        self.out
    }

    /// Standard error of a command that must have failed with this code and all these texts in its error.
    #[track_caller]
    pub fn fails_with(&self, code: i32, parts: &[&str]) -> String {
        let is_so = self.code == Some(code) && parts.iter().all(|part| self.err.contains(part));
        assert!(is_so, "expected {code} and {parts:?} from {}", self.account());
        self.err.clone()
    }

    fn account(&self) -> String {
        let end = self.code.map_or("ended by a signal".to_owned(), |code| format!("exit status: {code}"));
        format!("`{}`: {end}\n{}{}", self.command, self.out, self.err)
    }
}

/// A command against these brokers, with all three streams piped.
pub fn command(program: &str, brokers: impl Display, args: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(args).env("XDG_CONFIG_HOME", "/nonexistent").env("CORELINE_BROKERS", brokers.to_string()).env_remove("CORELINE_PROFILE");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs a [`command`] with some input.
pub fn run(program: &str, brokers: impl Display, args: &[&str], input: impl AsRef<[u8]>) -> Ran {
    feed(&mut command(program, brokers, args), input.as_ref())
}

/// The same for a command that the test has changed.
pub fn feed(command: &mut Command, input: &[u8]) -> Ran {
    let mut child = command.spawn().expect("the program starts");
    let mut stdin = child.stdin.take().expect("piped");
    std::thread::scope(|scope| {
        // A command that does not read its input closes it.
        scope.spawn(move || drop(stdin.write_all(input)));
        ended(child, &command.get_args().filter_map(|word| word.to_str()).collect::<Vec<_>>())
    })
}

/// Waits for a command that was started with these arguments.
pub fn ended(child: Child, args: &[&str]) -> Ran {
    let output = child.wait_with_output().expect("the command ends");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ran { code: output.status.code(), out: text(&output.stdout), err: text(&output.stderr), command: args.join(" ") }
}
