//! The thread of one connection. It runs only while the test waits for its next report.

use std::future::pending;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use libsqlite3_sys::{SQLITE_INTERRUPT, SQLITE_IOERR};
use tokio::sync::oneshot;

use super::HANG;
use super::sqlite::{Outcome, OwnHook, Sqlite, State, Step};
use crate::DatabaseFile;
use crate::mutants::{self, Mutant};
use crate::replica::seams::{self, IsWoken};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Perform(Step),
    /// The following steps run within `DatabaseFile::confirm`.
    BeginConfirmed,
    EndConfirmed,
    /// Ends the confirmed code by dropping its future.
    CancelConfirmed,
    /// The thread has been woken, and may go on.
    Resume,
}

pub(super) enum Report {
    Waits(IsWoken),
    Done(Outcome, State),
}

pub(super) struct Client {
    orders: Sender<Order>,
    reports: Receiver<Report>,
}

struct Thread {
    sqlite: Sqlite,
    db: DatabaseFile,
    orders: Rc<Receiver<Order>>,
    reports: Sender<Report>,
}

impl Client {
    pub fn start(db: DatabaseFile, hook: Option<OwnHook>, mutant: Option<Mutant>) -> Self {
        let (orders, next_order) = channel();
        let (report, reports) = channel();
        thread::spawn(move || {
            mutants::plant(mutant);
            let mut thread =
                Thread { sqlite: Sqlite::open(&db.uri()), db, orders: Rc::new(next_order), reports: report };
            if let Some(hook) = hook {
                thread.sqlite.set_hook(hook);
            }
            let (orders, reports) = (Rc::clone(&thread.orders), thread.reports.clone());
            seams::report_waits(move |is_woken| {
                let _ = reports.send(Report::Waits(is_woken));
                let _ = orders.recv();
            });
            thread.done(Ok(String::new()));
            thread.serve();
        });
        reports.recv_timeout(HANG).expect("the connection opens");
        Client { orders, reports }
    }

    /// Lets the thread run until it waits, or has carried out its order.
    pub fn run(&self, order: Order) -> Result<Report, String> {
        self.orders.send(order).unwrap();
        self.reports.recv_timeout(HANG).map_err(|error| format!("no hang: {error}"))
    }
}

impl Thread {
    /// Returns the order that ends confirmed code, or `None` at the end of the test.
    fn serve(&mut self) -> Option<Order> {
        loop {
            let outcome = match self.orders.recv() {
                Ok(Order::Perform(step)) => self.sqlite.perform(&step),
                Ok(Order::BeginConfirmed) => self.confirm(),
                end => return end.ok(),
            };
            self.done(outcome);
        }
    }

    fn confirm(&mut self) -> Outcome {
        let db = self.db.clone();
        let _timers = db.replica.background.runtime.enter();
        let (cancel, cancelled) = oneshot::channel();
        let work = async {
            self.done(Ok(String::new()));
            if self.serve() == Some(Order::CancelConfirmed) {
                let _ = cancel.send(());
                pending::<()>().await;
            }
        };
        crate::replica::block_on(async {
            tokio::select! {
                biased;
                confirmed = db.confirm(work) => {
                    confirmed.map(|()| String::new()).map_err(|failure| failure.code(SQLITE_IOERR))
                }
                Ok(()) = cancelled => Err(SQLITE_INTERRUPT),
            }
        })
    }

    fn done(&self, outcome: Outcome) {
        let _ = self.reports.send(Report::Done(outcome, self.sqlite.state()));
    }
}
