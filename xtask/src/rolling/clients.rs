//! The load. Each function is one step of a client, and notes what the cluster has acknowledged.

use std::sync::{Mutex, MutexGuard};

use super::Result;
use super::balancer::Balancer;
use super::http::number_after;
use super::verdict::{History, WRITTEN, Write};

/// A writer overwrites this many keys in turn.
const KEYS: usize = 20;

pub struct Clients<'a> {
    pub balancer: &'a Balancer,
    pub history: &'a Mutex<History>,
}

impl Clients<'_> {
    /// Writes a key, and reads it on the next node. Every tenth key is never overwritten, so it must survive all steps.
    pub fn write_key(&self, client: usize, step: usize) -> Result {
        let key = format!("{WRITTEN}{client}/{}", if step.is_multiple_of(10) { step } else { step % KEYS });
        let value = step.to_string();
        let revision = number_after("\"revision\":", &self.balancer.call(&format!("PUT /v1/kv/{key}"), &value)?)?;
        self.history().acknowledged.push(Write { revision, key: key.clone(), value: value.clone() });
        let read = self.balancer.call(&format!("GET /v1/kv/{key}"), "")?;
        if read == value { Ok(()) } else { Err(format!("{key} was set to {value}, but a later read gave {read}")) }
    }

    /// Lets a node take the next invoice number under its lock.
    pub fn order_invoice(&self, _: usize, _: usize) -> Result {
        self.take_number("POST /invoices")
    }

    /// Takes the next invoice number like a service in another language. It competes with the nodes for the same lock.
    pub fn write_invoice(&self, client: usize, _: usize) -> Result {
        let owner = format!("\"owner\":\"client-{client}\"");
        let wish = format!("{{{owner},\"ttl_ms\":20000,\"wait_ms\":25000}}");
        let token = number_after("\"token\":", &self.balancer.call("POST /v1/locks/invoices/acquire", &wish)?)?;
        self.history().begin_hold(token);
        let written = self.next_invoice(token);
        self.history().end_hold();
        self.balancer.call("POST /v1/locks/invoices/release", &format!("{{{owner},\"token\":{token}}}"))?;
        written
    }

    fn next_invoice(&self, token: u64) -> Result {
        let number = number_after("", &self.balancer.call("GET /v1/kv/invoices/last", "")?)? + 1;
        self.balancer.call(&format!("PUT /v1/kv/invoices/last?lock=invoices&token={token}"), &number.to_string())?;
        self.history().numbers.push(number);
        Ok(())
    }

    /// Submits a command to the state machine of the counter.
    pub fn increment(&self, _: usize, _: usize) -> Result {
        self.take_number("POST /counter/increment")
    }

    fn take_number(&self, request: &str) -> Result {
        let number = number_after("", &self.balancer.call(request, "")?)?;
        self.history().numbers.push(number);
        Ok(())
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("no thread panics")
    }
}
