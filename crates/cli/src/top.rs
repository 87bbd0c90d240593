//! `slimcluster top`: the whole cluster in a terminal, live. It shows the same stream as the page at `/cluster/ui`.

use std::collections::VecDeque;
use std::io::{self, IsTerminal as _, Write as _};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{sleep, spawn};
use std::time::Duration;

use ratatui::Frame;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Color, Modifier, Style, Styled as _, Stylize as _};
use ratatui::text::Line;
use ratatui::widgets::{Block, Padding, Paragraph, RenderDirection, Sparkline};
use serde::Deserialize;

use crate::node::{Failure, Node};
use crate::text::{age, number, printable, table};
use crate::view::{ClusterView, Health, tasks};

/// How long the screen waits for a key press before it draws again. The stream brings an update once a second.
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(100);
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
/// A node that misses five updates counts as unresponsive.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The length of the throughput chart. It is as wide as the widest terminals.
const SAMPLES_MAX: usize = 500;

/// One update from the stream `/cluster/live`: the state of the whole cluster.
#[derive(Deserialize)]
struct Update {
    /// The Unix time of the node, in milliseconds.
    now: u64,
    /// The node that was asked comes first.
    nodes: Vec<ClusterView>,
    events: Vec<ClusterEvent>,
    /// `None` if the node requires the API token for the locks, and has not got it.
    locks: Option<Vec<Lock>>,
}

/// A recent event, such as a leader change, with its Unix time in milliseconds.
#[derive(Deserialize)]
struct ClusterEvent {
    at: u64,
    text: String,
}

#[derive(Deserialize)]
struct Lock {
    name: String,
    owner: String,
    /// The fencing token.
    token: u64,
}

#[derive(Default)]
struct Screen {
    latest: Option<Update>,
    /// Why no newer update has arrived.
    problem: Option<String>,
    /// The committed entries per second, the newest value first.
    throughput: VecDeque<u64>,
}

/// Runs until the user presses `q`.
pub fn run(node: &Node) -> Result<(), Failure> {
    if !io::stdout().is_terminal() {
        return Err("`top` needs a terminal; `slimcluster status` prints the state once".to_owned().into());
    }
    // Wrong addresses and tokens get their message before the screen changes.
    drop(node.events(LIVE, SILENCE_MAX, |_| ())?);
    let (sender, updates) = channel();
    let node = node.clone();
    spawn(move || watch(&node, &sender));
    let mut terminal = ratatui::try_init().map_err(|error| format!("the terminal cannot be used: {error}"))?;
    let shown = show(&mut terminal, &updates);
    ratatui::restore();
    shown.map_err(|error| format!("the terminal cannot be used: {error}").into())
}

/// Prints each update as a line of JSON, until the reader has gone.
pub fn print(node: &Node) -> Result<(), Failure> {
    follow(node, |_, data| writeln!(io::stdout(), "{data}").is_ok())
}

/// The views of all nodes in the next update.
pub fn current_views(node: &Node) -> Option<Vec<ClusterView>> {
    let (_, data) = node.events(LIVE, SILENCE_MAX, |_| ()).ok()?.next()?.ok()?;
    serde_json::from_str::<Update>(&data).ok().map(|update| update.nodes)
}

const LIVE: &str = "/cluster/live";

/// Passes updates and errors to the screen, and reconnects after an error. Ends when the screen is gone.
fn watch(node: &Node, sender: &Sender<Result<Update, String>>) {
    while let Err(failure) = follow(node, |update, _| sender.send(Ok(update)).is_ok())
        && sender.send(Err(failure.reason)).is_ok()
    {
        sleep(RECONNECT_PAUSE);
    }
}

/// Gives each update and its JSON to `take`, until that returns `false`.
fn follow(node: &Node, take: impl Fn(Update, &str) -> bool) -> Result<(), Failure> {
    // Check first that the node responds. Each silent stream keeps a thread, so reconnecting to a frozen node would
    // leak threads.
    node.open("GET", "/livez", b"", Some(SILENCE_MAX))?;
    for event in node.events(LIVE, SILENCE_MAX, |_| ())? {
        let (_, data) = event?;
        let update = serde_json::from_str(&data)
            .map_err(|error| format!("{} sends unreadable updates: {error}; use the CLI of its release", node.url()))?;
        if !take(update, &data) {
            return Ok(());
        }
    }
    Err(format!("{} has ended the connection", node.url()).into())
}

fn show(terminal: &mut ratatui::DefaultTerminal, updates: &Receiver<Result<Update, String>>) -> io::Result<()> {
    let mut screen = Screen::default();
    loop {
        updates.try_iter().for_each(|update| screen.on_update(update));
        terminal.draw(|frame| screen.draw(frame))?;
        if event::poll(KEY_POLL_INTERVAL)?
            && let Event::Key(key) = event::read()?
            && key.kind == KeyEventKind::Press
            && (matches!(key.code, KeyCode::Char('q') | KeyCode::Esc)
                || key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL))
        {
            return Ok(());
        }
    }
}

impl Screen {
    fn on_update(&mut self, update: Result<Update, String>) {
        let update = match update {
            Ok(update) if !update.nodes.is_empty() => update,
            Ok(_) => return,
            Err(problem) => return self.problem = Some(problem),
        };
        if let Some(before) = &self.latest {
            let committed = update.commit().saturating_sub(before.commit());
            // The update times are in milliseconds, so the factor gives entries per second.
            self.throughput.push_front(committed * 1_000 / update.now.saturating_sub(before.now).max(1));
            self.throughput.truncate(SAMPLES_MAX);
        }
        self.latest = Some(update);
        self.problem = None;
    }

    fn draw(&self, frame: &mut Frame<'_>) {
        let Some(update) = &self.latest else {
            let text = printable(self.problem.as_deref().unwrap_or("waiting for the node"));
            return frame.render_widget(text, frame.area());
        };
        let own = &update.nodes[0];
        let status = own.status(&update.nodes);
        let members = own.members(&update.nodes);
        let tasks = tasks(&update.nodes);
        let locks = match &update.locks {
            Some(locks) => table(["LOCK", "OWNER", "TOKEN"], locks.iter().map(Lock::row)),
            None => "To see the locks, give the API token with --token\n".to_owned(),
        };
        let events = update.events.iter().rev().map(|event| {
            let ago = age(update.now.saturating_sub(event.at) / 1_000);
            format!("{ago:>4} ago  {}\n", printable(&event.text))
        });
        let events = "EVENTS\n".to_owned() + &events.collect::<String>();
        let problem = self.problem.as_ref().map_or_else(String::new, |problem| printable(problem) + "\n");

        // Each area has one empty line below its text. The problem and the status share an area, hence the `- 1`.
        let lines = |text: &str| text.lines().count() as u16 + 1;
        let third = frame.area().height / 3;
        let areas = Layout::vertical([
            Constraint::Length(lines(&status) + lines(&problem) - 1),
            Constraint::Length(lines(&members).min(third)),
            Constraint::Length(4),
            Constraint::Length(lines(&tasks).max(lines(&locks)).min(third)),
            Constraint::Min(1),
        ]);
        let [top, middle, throughput, below, last] = areas.areas(frame.area());
        let colour = match own.health(&update.nodes) {
            Health::Good if problem.is_empty() => Color::Green,
            Health::AtRisk if problem.is_empty() => Color::Yellow,
            _ => Color::Red,
        };
        frame.render_widget(list(&(problem + &status), Style::new().bold().fg(colour)), top);
        frame.render_widget(list(&members, HEAD), middle);
        let title = format!("LOG ENTRIES PER SECOND: {}", number(self.throughput.front().copied().unwrap_or_default()));
        let chart =
            Sparkline::default().data(&self.throughput).direction(RenderDirection::RightToLeft).fg(Color::Green);
        frame.render_widget(
            chart.block(Block::new().title(title.set_style(HEAD)).padding(Padding::bottom(1))),
            throughput,
        );
        let [left, right] = Layout::horizontal([Constraint::Fill(1); 2]).areas(below);
        frame.render_widget(list(&tasks, HEAD), left);
        frame.render_widget(list(&locks, HEAD), right);
        frame.render_widget(list(&events, HEAD), last);
    }
}

const HEAD: Style = Style::new().add_modifier(Modifier::DIM);

/// Shows `text`, with its first line in the style `head`.
fn list(text: &str, head: Style) -> Paragraph<'_> {
    let style = |(number, line): (usize, &'_ str)| match line {
        _ if number == 0 => head,
        line if line.contains(" dead ") => Style::new().red(),
        line if line.contains(" suspect ") => Style::new().yellow(),
        _ => Style::new(),
    };
    Paragraph::new(text.lines().enumerate().map(|line| Line::styled(line.1, style(line))).collect::<Vec<_>>())
}

impl Update {
    fn commit(&self) -> u64 {
        self.nodes.iter().map(|node| node.commit).max().unwrap_or_default()
    }
}

impl Lock {
    fn row(&self) -> [String; 3] {
        [self.name.clone(), self.owner.clone(), self.token.to_string()]
    }
}
