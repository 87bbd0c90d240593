//! Waits for something that sends no notice, by looking again and again.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// The longest pause between two looks.
pub const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// The result of one look. `true`, `Some` and `Ok` end a wait.
pub trait Sight {
    type Found;

    /// The error says what was seen instead.
    fn found(self) -> Result<Self::Found, String>;
}

impl Sight for bool {
    type Found = ();

    fn found(self) -> Result<(), String> {
        self.then_some(()).found()
    }
}

impl<T> Sight for Option<T> {
    type Found = T;

    fn found(self) -> Result<T, String> {
        self.ok_or("not seen").found()
    }
}

impl<T, E: Display> Sight for Result<T, E> {
    type Found = T;

    fn found(self) -> Result<T, String> {
        self.map_err(|error| error.to_string())
    }
}

/// Looks until it finds something. After `patience`, the error has the last sight.
pub fn try_until<S: Sight>(patience: Duration, mut look: impl FnMut() -> S) -> Result<S::Found, String> {
    let began = Instant::now();
    loop {
        match look().found() {
            Err(_) if began.elapsed() < patience => std::thread::sleep(pause(began)),
            result => return result.map_err(|seen| format!("after {patience:?}: {seen}")),
        }
    }
}

/// Like [`try_until`], but fails the test.
#[track_caller]
pub fn until<S: Sight>(patience: Duration, what: &str, look: impl FnMut() -> S) -> S::Found {
    match try_until(patience, look) {
        Ok(found) => found,
        Err(error) => panic!("waited for {what}, but {error}"),
    }
}

/// Like [`until`], for async tests. It also ends a look that hangs.
#[cfg(feature = "tokio")]
pub async fn eventually<S: Sight>(patience: Duration, what: &str, mut look: impl AsyncFnMut() -> S) -> S::Found {
    let began = Instant::now();
    let mut last = "the first look has not ended".to_owned();
    let looks = async {
        loop {
            match look().await.found() {
                Ok(found) => return found,
                Err(seen) => last = seen,
            }
            tokio::time::sleep(pause(began)).await;
        }
    };
    let found = tokio::time::timeout(patience, looks).await;
    found.unwrap_or_else(|_| panic!("waited for {what}, but after {patience:?}: {last}"))
}

/// A short wait ends promptly, and a long one costs little.
fn pause(began: Instant) -> Duration {
    (began.elapsed() / 4).clamp(Duration::from_millis(1), LOOK_INTERVAL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_with_its_find_or_its_last_sight() {
        let mut sights = [None, None, Some(7)].into_iter();
        assert_eq!(until(Duration::MAX, "a number", || sights.next().unwrap()), 7);
        assert_eq!(try_until(LOOK_INTERVAL, || Err::<(), _>("fog")).unwrap_err(), "after 20ms: fog");
    }

    #[cfg(feature = "tokio")]
    #[tokio::test]
    #[should_panic(expected = "waited for land, but after 20ms: the first look has not ended")]
    async fn a_look_that_hangs_fails() {
        eventually(LOOK_INTERVAL, "land", std::future::pending::<bool>).await;
    }
}
