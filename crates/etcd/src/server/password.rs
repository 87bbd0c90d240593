//! The one user. Its token follows from the password, so it is valid on every node and after every restart.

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
    password: Digest,
    token: String,
    /// A wrong password delays the next login in its queue, so that parallel guesses are no faster.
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

    pub async fn log_in(&self, request: &AuthenticateRequest, client: IpAddr) -> Result<String, Refusal> {
        let mut next_login = self.next_logins[queue_of(client)].lock().await;
        sleep_until(*next_login).await;
        let is_right = digest(&SHA256, request.password.as_bytes()).as_ref().ct_eq(self.password.as_ref());
        if is_right.into() && request.name == self.name {
            return Ok(self.token.clone());
        }
        *next_login = Instant::now() + PENALTY;
        Err(Refusal::WrongPassword)
    }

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

/// A host with an old password delays only the hosts of its queue. The number of queues bounds parallel guesses.
const QUEUES: usize = 64;
/// The rounds make it expensive to guess the password through tokens.
const ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).unwrap();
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
