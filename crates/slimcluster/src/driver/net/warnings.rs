//! A `tracing` subscriber that captures warnings and errors as a list, so that `slimcluster doctor` can show them in
//! its report.

use std::fmt::Debug;
use std::sync::mpsc::{SyncSender, sync_channel};

use tracing::field::Field;
use tracing::instrument::WithSubscriber as _;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// Further warnings are dropped, because no person would read them.
const WARNINGS_MAX: usize = 100;

/// Returns the result of `work`, and the warnings that it has logged.
pub(super) async fn collect<T>(work: impl Future<Output = T>) -> (T, Vec<String>) {
    let (sender, warnings) = sync_channel(WARNINGS_MAX);
    let result = work.with_subscriber(WarningCollector(sender)).await;
    // The library passes its log lines to the subscriber on another thread, so wait for that thread.
    crate::logging::flush();
    (result, warnings.try_iter().collect())
}

struct WarningCollector(SyncSender<String>);

impl Subscriber for WarningCollector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" {
                let _ = self.0.try_send(format!("{value:?}"));
            }
        });
    }

    // Spans are ignored, so they all get the same id.
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
