//! Reads the keyboard shortcuts of `slimcluster dev`, without waiting for Enter.

use std::io::{self, BufReader, IsTerminal as _, Read as _};

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::sync::mpsc;

const KEYS_BUFFERED_MAX: usize = 64;

/// Dropping this value restores the terminal's settings.
pub struct Keys {
    pub pressed: mpsc::Receiver<char>,
    original_modes: Option<Termios>,
}

/// Reads single keys, if the standard input is a terminal. Otherwise each character of the input is a key.
pub fn keys() -> Result<Keys, String> {
    let mut original_modes = None;
    if io::stdin().is_terminal() {
        let modes = tcgetattr(io::stdin()).map_err(|error| format!("cannot read the terminal's settings: {error}"))?;
        let mut unbuffered = modes.clone();
        unbuffered.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        tcsetattr(io::stdin(), OptionalActions::Now, &unbuffered)
            .map_err(|error| format!("cannot change the terminal's settings: {error}"))?;
        original_modes = Some(modes);
    }
    let (press, pressed) = mpsc::channel(KEYS_BUFFERED_MAX);
    std::thread::spawn(move || {
        for byte in BufReader::new(io::stdin()).bytes() {
            let Ok(byte) = byte else { return };
            if !byte.is_ascii_whitespace() && press.blocking_send(char::from(byte)).is_err() {
                return;
            }
        }
    });
    Ok(Keys { pressed, original_modes })
}

impl Drop for Keys {
    fn drop(&mut self) {
        if let Some(original_modes) = &self.original_modes {
            // Nothing more can be done about a terminal that has gone.
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, original_modes);
        }
    }
}
