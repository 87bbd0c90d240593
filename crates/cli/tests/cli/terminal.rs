//! `slimcluster dev`, `top` and `sql`, driven through a terminal. The copies are agents.

use std::io::{Read as _, Write as _};
use std::num::NonZero;
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use slimcluster_harness::{Process, Signal, free_ports};

const SLIMCLUSTER: &str = env!("CARGO_BIN_EXE_slimcluster");
/// Generous: only a hang exceeds it.
const PATIENCE: Duration = Duration::from_secs(40);
/// The output of the copies has other colours.
const BOLD: &str = "\x1b[1m";
const LINES: NonZero<u16> = NonZero::new(40).unwrap();
const COLUMNS: NonZero<u16> = NonZero::new(120).unwrap();

struct Terminal {
    keys: std::fs::File,
    output: Receiver<Vec<u8>>,
    /// The output after the last line that a test has seen.
    unseen: String,
    process: Process,
}

impl Terminal {
    fn start(arguments: &[&str]) -> Self {
        Terminal::of(Command::new(SLIMCLUSTER).args(arguments))
    }

    fn of(command: &mut Command) -> Self {
        let outside = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&outside).unwrap();
        unlockpt(&outside).unwrap();
        let name = ptsname(&outside, Vec::new()).unwrap().into_string().unwrap();
        let inside = OwnedFd::from(std::fs::File::options().read(true).write(true).open(&name).unwrap());
        // A terminal of macOS has a size only while its inner end is open.
        tcsetwinsize(&inside, Winsize { ws_row: LINES.get(), ws_col: COLUMNS.get(), ws_xpixel: 0, ws_ypixel: 0 })
            .unwrap();
        let inside = || Stdio::from(inside.try_clone().unwrap());
        let process = Process::start(command.stdin(inside()).stdout(inside()).stderr(inside())).unwrap();
        let keys = std::fs::File::from(outside);
        let (tell, output) = channel();
        let mut shown = keys.try_clone().unwrap();
        std::thread::spawn(move || {
            let mut piece = [0; 4096];
            // When the process has ended, reading fails on Linux and returns 0 on macOS.
            while let Ok(length @ 1..) = shown.read(&mut piece)
                && tell.send(piece[..length].to_vec()).is_ok()
            {}
        });
        Terminal { keys, output, unseen: String::new(), process }
    }

    /// Presses these keys, and waits for a line with this text that is not from a copy.
    fn press(&mut self, keys: &str, text: &str) -> String {
        self.press_until(keys, text, |line| line.contains(text))
    }

    fn press_until(&mut self, keys: &str, text: &str, is_wanted: impl Fn(&str) -> bool) -> String {
        self.keys.write_all(keys.as_bytes()).unwrap();
        let (began, mut seen) = (Instant::now(), String::new());
        loop {
            while let Some((line, rest)) = self.unseen.split_once('\n') {
                let (line, rest) = (line.to_owned(), rest.to_owned());
                self.unseen = rest;
                if line.starts_with(BOLD) && is_wanted(&line) {
                    return line;
                }
                seen += &(line + "\n");
            }
            match self.output.recv_timeout(PATIENCE.saturating_sub(began.elapsed())) {
                Ok(piece) => self.unseen += &String::from_utf8_lossy(&piece),
                Err(_) => panic!("{keys:?} does not bring {text:?}:\n{seen}"),
            }
        }
    }

    /// Waits until the screen shows all these texts.
    fn shows(&mut self, screen: &mut vt100::Parser, texts: &[&str]) {
        let began = Instant::now();
        while !texts.iter().all(|text| screen.screen().contents().contains(text)) {
            match self.output.recv_timeout(PATIENCE.saturating_sub(began.elapsed())) {
                Ok(piece) => screen.process(&piece),
                Err(_) => panic!("{texts:?} are not on the screen:\n{}", screen.screen().contents()),
            }
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // After SIGKILL, `dev` could not stop its copies.
        if let Ok(None) = self.process.try_wait() {
            let _ = self.process.signal(Signal::TERM);
        }
        let _ = self.process.wait();
    }
}

/// The port of the first of three copies.
fn http_port() -> String {
    free_ports(3).to_string()
}

#[test]
fn copies_are_killed_paused_cut_off_and_restarted() {
    let mut terminal = Terminal::start(&["dev", "--http-port", &http_port(), "--", SLIMCLUSTER, "agent"]);
    terminal.press("", " leads in term ");

    // Further elections may happen before the cut, and `dev` may report them after it.
    let cut = terminal.press("lc", " is cut off from the others");
    let leader = (1..=3).find(|number| cut.contains(&format!("n{number} is cut"))).unwrap();
    terminal.press_until("", "another leader", |line| {
        line.contains(" leads in term ") && !line.contains(&format!("n{leader} leads"))
    });
    terminal.press("c", "reaches the others again");

    terminal.press("p", "is paused");
    terminal.press("p", "is resumed");
    terminal.press("k", "signal: 9");
    terminal.press("k", &format!("n{leader} starts"));
    terminal.press("r", "starts again");
    terminal.press("x", "cut it off from the others, or not");
    terminal.press("q", "all nodes stop");
    assert!(terminal.process.wait().unwrap().success());
}

#[test]
fn without_keys_it_ends_with_the_last_copy() {
    let mut command = Command::new(SLIMCLUSTER);
    command.args(["dev", "--http-port", &http_port(), "--", "false"]).stdin(Stdio::null());
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.contains("no node runs"), "{errors}");
}

#[test]
fn top_follows_a_cluster() {
    let port = http_port();
    let mut dev = Terminal::start(&["dev", "--http-port", &port, "--", SLIMCLUSTER, "agent"]);
    let leads = dev.press("", " leads in term ");
    // The node that `top` asks must live on.
    let mut top = Terminal::start(&["top", "--url", &format!("127.0.0.1:{port}")]);
    let mut screen = vt100::Parser::new(LINES, COLUMNS, 0);
    top.shows(&mut screen, &["dev · 3/3 alive · leader n", "tolerates 1 failure", "LOG ENTRIES PER SECOND", "EVENTS"]);

    let lost = if leads.contains("n3 leads") { "n3" } else { "n2" };
    dev.press(&format!("{}k", &lost[1..]), "signal: 9");
    top.shows(&mut screen, &["dev · 2/3 alive", "tolerates no failure", &format!("{lost} is declared dead")]);
    dev.press("k", &format!("{lost} starts"));
    top.shows(&mut screen, &["dev · 3/3 alive", "tolerates 1 failure"]);

    top.keys.write_all(b"q").unwrap();
    assert!(top.process.wait().unwrap().success());
}

#[test]
fn keys_reach_the_node_behind_a_script_and_a_failed_start_ends_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let shell = folder.path().join("sh");
    std::os::unix::fs::symlink("/bin/sh", &shell).unwrap();
    let script = ["--", shell.to_str().unwrap(), "-c", r#""$0" agent; true"#, SLIMCLUSTER];
    let mut dev = Terminal::start(&[["dev", "--nodes", "1", "--http-port", &http_port()], script].concat());
    dev.press("", " leads in term ");
    dev.press("k", "signal: 9");
    std::fs::remove_file(&shell).unwrap();
    dev.press("k", "cannot be started");
    dev.press("q", "all nodes stop");
    assert!(dev.process.wait().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sql_shell_goes_on_after_an_error_and_remembers_its_statements() {
    let setup = |cluster| async move { Ok(slimcluster_vfs::attach(&cluster, "shop").await?) };
    let nodes = slimcluster::testing::TestCluster::start(1, setup).await.unwrap();
    let address = nodes.node(0).serve_ops("127.0.0.1:0", nodes.node(0).admin_router()).await.unwrap();
    let home = tempfile::tempdir().unwrap();
    let first = [
        ("CREATE TEMP TABLE t AS SELECT 7 n; SELECT n * n a FROM t;\r", "49\nshop>"),
        ("nonsense;\r", "syntax error\nshop>"),
        ("SELECT\r6\r", "...> 6\n...>"),
        ("* 7 a;\r", "42\nshop>"),
    ];
    for steps in [&first[..], &[("\x1b[A\r", "42\nshop>")]] {
        let mut command = Command::new(SLIMCLUSTER);
        command.args(["sql", "--url", &address.to_string()]).env("HOME", home.path()).env("TERM", "xterm");
        let mut shell = Terminal::of(&mut command);
        let mut screen = vt100::Parser::new(LINES, COLUMNS, 0);
        for (keys, text) in [("", "shop>")].iter().chain(steps) {
            shell.keys.write_all(keys.as_bytes()).unwrap();
            shell.shows(&mut screen, &[text]);
        }
        shell.keys.write_all(b"\x04").unwrap();
        assert!(shell.process.wait().unwrap().success());
    }
}
