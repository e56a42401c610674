//! Real `psdb` processes for tests: nodes that can be started, stopped, killed and restarted, and subcommands.
//!
//! Each node has its data, its log and its port file in a temporary directory, which it may share with others.
//! Invariants: nodes use free ports. They are killed when they are dropped, and a failed test prints their logs.

// A failed test prints the log of its node.
#![allow(clippy::print_stderr)]

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::net::TcpSocket;

/// The program under test.
const PSDB: &str = env!("CARGO_BIN_EXE_psdb");

/// The exit code and the output of a process.
pub(crate) struct Finished {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Whether a command prints this line only because it has had no answer for two seconds. On a busy machine, any command may do so.
pub(crate) fn is_waiting_notice(line: &str) -> bool {
    let problems = line.trim_end().strip_suffix(" 'psdb status' says what to do");
    line.starts_with("psdb: waiting for ")
        || problems.is_some_and(|text| text.ends_with('.') || text.ends_with("to elect a primary;"))
}

/// The other lines of a command's standard error.
pub(crate) fn without_waiting_notices(stderr: &str) -> String {
    stderr.split_inclusive('\n').filter(|line| !is_waiting_notice(line)).collect()
}

/// Runs `psdb` and waits for its end. Its notices of waiting are left out.
pub(crate) fn run(arguments: &[&str], input: &str) -> Finished {
    finish(Command::new(PSDB).args(arguments), input)
}

/// Like [`run`], with the password of the user in the environment.
pub(crate) fn run_with_password(password: &str, arguments: &[&str]) -> Finished {
    run_with(&[("PSDB_PASSWORD", password)], arguments)
}

/// Like [`run`], with these environment variables.
pub(crate) fn run_with(variables: &[(&str, &str)], arguments: &[&str]) -> Finished {
    finish(Command::new(PSDB).args(arguments).envs(variables.iter().copied()), "")
}

fn finish(command: &mut Command, input: &str) -> Finished {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("psdb starts");
    let mut stdin = child.stdin.take().expect("a pipe");
    // Ignore errors: a command that reads no input may have ended.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    let Output { status, stdout, stderr } = child.wait_with_output().expect("psdb ends");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    Finished {
        code: status.code().unwrap_or(-1),
        stdout: text(stdout),
        stderr: without_waiting_notices(&text(stderr)),
    }
}

/// A free address of loopback that stays free for a node, also while that is down.
///
/// A socket stays bound to it and never listens. So Linux gives the port to nobody who asks for any port, and refuses connections.
/// A node can still listen there, because both sockets have `SO_REUSEADDR`.
pub(crate) fn reserved_address() -> String {
    static RESERVED: Mutex<Vec<TcpSocket>> = Mutex::new(Vec::new());
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).expect("the option exists");
    socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("loopback has a free port");
    let address = socket.local_addr().expect("it is bound").to_string();
    // Other systems would refuse the node.
    RESERVED.lock().expect("no holder panics").extend(cfg!(target_os = "linux").then_some(socket));
    address
}

/// The files of a node.
#[derive(Clone)]
pub(crate) struct NodeFiles {
    directory: Arc<TempDir>,
    name: String,
    /// The limit of open files for its processes, if they have one of their own.
    open_files_max: Option<u32>,
    /// Environment variables of its processes.
    variables: Vec<(String, String)>,
}

impl NodeFiles {
    /// Files in a new directory.
    pub(crate) fn new() -> NodeFiles {
        let directory = Arc::new(TempDir::new().expect("a temporary directory"));
        NodeFiles { directory, name: "node".to_owned(), open_files_max: None, variables: Vec::new() }
    }

    /// Files for another node in the same directory.
    pub(crate) fn for_node(&self, name: &str) -> NodeFiles {
        NodeFiles { name: name.to_owned(), ..self.clone() }
    }

    /// The same files for a node that may have this many files open.
    pub(crate) fn with_open_files_max(&self, files: u32) -> NodeFiles {
        NodeFiles { open_files_max: Some(files), ..self.clone() }
    }

    /// The same files for a node with these environment variables.
    pub(crate) fn with_variables(&self, variables: &[(&str, &str)]) -> NodeFiles {
        let variables = variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        NodeFiles { variables, ..self.clone() }
    }

    /// The path of a file or directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(format!("{}.{name}", self.name))
    }

    /// The node's data directory.
    pub(crate) fn data(&self) -> PathBuf {
        self.path("data")
    }

    /// Starts a node that must refuse to start, and waits for its end.
    pub(crate) fn refuse(&self) -> Finished {
        finish(&mut self.command(&[]), "")
    }

    /// The log of the node's last process.
    fn log(&self) -> String {
        std::fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    fn command(&self, options: &[&str]) -> Command {
        let mut command = match self.open_files_max {
            None => Command::new(PSDB),
            Some(files) => {
                let mut shell = Command::new("sh");
                shell.args(["-c", &format!("ulimit -n {files} && exec \"$0\" \"$@\""), PSDB]);
                shell
            }
        };
        command.arg("start").arg("--data").arg(self.data()).args(options).envs(self.variables.clone());
        if !options.contains(&"--listen") {
            command.args(["--listen", "127.0.0.1:0"]);
        }
        command
    }
}

/// A running node.
pub(crate) struct NodeProcess {
    files: NodeFiles,
    process: Child,
    port: u16,
}

impl NodeProcess {
    /// Starts a node with options of `psdb start` and its own directory.
    pub(crate) fn start(options: &[&str]) -> NodeProcess {
        NodeProcess::start_in(&NodeFiles::new(), options)
    }

    /// Starts a node, and waits until it accepts connections.
    pub(crate) fn start_in(files: &NodeFiles, options: &[&str]) -> NodeProcess {
        let port_file = files.path("port");
        // Remove the port file of an earlier process.
        let _ = std::fs::remove_file(&port_file);
        let log = std::fs::File::create(files.path("log")).expect("a log file");
        let mut command = files.command(options);
        command.arg("--port-file").arg(&port_file).stdin(Stdio::null());
        command.stdout(log.try_clone().expect("a second handle")).stderr(log);
        let mut process = command.spawn().expect("psdb starts");
        loop {
            let written = std::fs::read_to_string(&port_file).unwrap_or_default();
            if let Some(port) = written.strip_suffix('\n') {
                let port = port.parse().expect("a port");
                return NodeProcess { files: files.clone(), process, port };
            }
            let ended = process.try_wait().expect("a child can be waited for");
            assert!(ended.is_none(), "the node ended at its start; its log:\n{}", files.log());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Its files.
    pub(crate) fn files(&self) -> &NodeFiles {
        &self.files
    }

    /// The id of its process.
    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// The connection string, without a database.
    pub(crate) fn uri(&self) -> String {
        format!("mongodb://127.0.0.1:{}", self.port)
    }

    /// The log of its process.
    pub(crate) fn log(&self) -> String {
        self.files.log()
    }

    /// Runs a subcommand that has `--uri`.
    pub(crate) fn run(&self, arguments: &[&str], input: &str) -> Finished {
        run(&[arguments, &["--uri", &self.uri()]].concat(), input)
    }

    /// Runs a subcommand that must succeed, and returns its standard output.
    pub(crate) fn ok(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments, "");
        assert_eq!(output.code, 0, "psdb {arguments:?}: {}", output.stderr);
        output.stdout
    }

    /// Runs the shell, whose first argument is the connection string.
    pub(crate) fn shell(&self, flags: &[&str], input: &str) -> Finished {
        run(&[&["shell", &self.uri()], flags].concat(), input)
    }

    /// Kills the node with SIGKILL.
    pub(crate) fn kill(mut self) -> NodeFiles {
        self.process.kill().expect("the node runs");
        self.process.wait().expect("a killed child can be waited for");
        self.files.clone()
    }

    /// Stops the node with SIGTERM, and checks that it ends cleanly.
    pub(crate) fn stop(mut self) -> NodeFiles {
        let pid = i32::try_from(self.process.id()).ok().and_then(Pid::from_raw).expect("the child has an id");
        kill_process(pid, Signal::TERM).expect("the child runs");
        let status = self.process.wait().expect("the child ends");
        assert!(status.success(), "the node stopped with {status}; its log:\n{}", self.log());
        self.files.clone()
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the node's log:\n{}", self.log());
        }
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
