//! Follows every change of a key. This shows each applied write, and each run of the schedule.

use std::io::BufRead;

use super::Result;
use super::clients::Clients;
use super::http::{self, number_after, text_of};
use super::verdict::{WRITTEN, Write};

/// Each run of the schedule writes its due time to this key.
const REPORT: &str = "reports/last";

pub struct Watcher<'a> {
    clients: &'a Clients<'a>,
    events: Box<dyn BufRead + Send>,
    /// The id of the last whole event.
    seen: u64,
}

impl<'a> Watcher<'a> {
    /// The watcher gets all changes after this revision.
    pub fn after(seen: u64, clients: &'a Clients<'a>) -> Result<Self> {
        let path = format!("/v1/watch?from={seen}&full_ids=false");
        let events = clients.balancer.with_node(|node| http::stream(node, &path))?;
        Ok(Watcher { clients, events, seen })
    }

    /// Notes the next event. A node that stops ends the stream, and the watch then continues on another node.
    pub fn follow(&mut self) -> Result {
        let mut event = String::new();
        while !event.ends_with("\n\n") {
            if self.events.read_line(&mut event).map_err(|error| format!("the watch broke: {error}"))? == 0 {
                *self = Watcher::after(self.seen, self.clients)?;
                return Ok(());
            }
        }
        if event.contains("event: compacted") {
            return Err(format!("the watch has lost the changes after revision {}", self.seen));
        }
        self.seen = number_after("id: ", &event).unwrap_or(self.seen);
        let (Some(key), Some(value)) = (text_of("key", &event), text_of("value", &event)) else { return Ok(()) };
        if key == REPORT {
            self.clients.history().due_times.push(number_after("tv_sec: ", value)?);
        } else if key.starts_with(WRITTEN) {
            let revision = number_after("\"revision\":", &event)?;
            self.clients.history().applied.push(Write { revision, key: key.to_owned(), value: value.to_owned() });
        }
        Ok(())
    }
}
