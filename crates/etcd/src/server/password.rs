//! Password authentication for the single user that the server can have.
//!
//! As in etcd, a client logs in with a name and a password, gets an auth token, and sends it with each call. Our token
//! is derived from the password and the cluster id with PBKDF2. So it is valid on every node and after every restart,
//! and nothing has to be stored.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::HeaderMap;
use ring::digest::{Digest, SHA256, digest};
use ring::pbkdf2;
use subtle::ConstantTimeEq as _;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::proto::{AuthenticateRequest, Refusal};

pub struct User {
    name: String,
    /// A hash, so that the comparison takes the same time for passwords of any length.
    password: Digest,
    token: String,
    /// Throttles password guessing. Client addresses are hashed into queues, and each queue has the earliest time of
    /// its next login. The lock serializes the logins of a queue, so that parallel guesses are no faster.
    next_logins: [Mutex<Instant>; QUEUES],
}

impl User {
    pub fn new(cluster_id: &str, name: String, password: &str) -> Self {
        let salt = format!("slimcluster-etcd\0{cluster_id}\0{name}");
        let mut token = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ROUNDS, salt.as_bytes(), password.as_bytes(), &mut token);
        let password = digest(&SHA256, password.as_bytes());
        let token = URL_SAFE_NO_PAD.encode(token);
        User { name, password, token, next_logins: std::array::from_fn(|_| Mutex::new(Instant::now())) }
    }

    /// Returns the auth token if the name and the password are right.
    pub async fn log_in(&self, request: &AuthenticateRequest, client: IpAddr) -> Result<String, Refusal> {
        let mut next_login = self.next_logins[queue_of(client)].lock().await;
        sleep_until(*next_login).await;
        // `ct_eq` compares in constant time, so the time of the response reveals nothing about the password.
        let is_right = digest(&SHA256, request.password.as_bytes()).as_ref().ct_eq(self.password.as_ref());
        if is_right.into() && request.name == self.name {
            return Ok(self.token.clone());
        }
        *next_login = Instant::now() + PENALTY;
        Err(Refusal::WrongPassword)
    }

    /// Checks the auth token of a call. gRPC clients send it as `token`, and gateway clients as `authorization`.
    pub fn check(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        let given = headers.get("token").or(headers.get("authorization")).ok_or(Refusal::NoUser)?.as_bytes();
        let given = given.strip_prefix(b"Bearer ").unwrap_or(given);
        if given.ct_eq(self.token.as_bytes()).into() { Ok(()) } else { Err(Refusal::WrongToken) }
    }
}

fn queue_of(client: IpAddr) -> usize {
    let sum = |bytes: &[u8]| bytes.iter().map(|byte| usize::from(*byte)).sum::<usize>();
    match client {
        IpAddr::V4(address) => sum(&address.octets()) % QUEUES,
        IpAddr::V6(address) => sum(&address.octets()) % QUEUES,
    }
}

/// A host that keeps sending a wrong password delays only the hosts of its queue. More queues would allow more parallel
/// guesses.
const QUEUES: usize = 64;
/// The PBKDF2 iterations. They make it expensive to guess the password by trying tokens, which is not throttled.
const ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).unwrap();
/// The delay of the next login after a wrong password.
const PENALTY: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_wrong_password_delays_its_own_host_and_not_the_next_one() {
        let (user, began) = (User::new("shop", "root".into(), "new"), Instant::now());
        for (host, password, is_delayed) in [(1, "old", false), (2, "new", false), (1, "new", true)] {
            let login = AuthenticateRequest { name: "root".into(), password: password.into() };
            let is_admitted = user.log_in(&login, [127, 0, 0, host].into()).await.is_ok();
            assert_eq!((is_admitted, began.elapsed() >= PENALTY), (password == "new", is_delayed), "host {host}");
        }
    }
}
