//! A value from a file that may be replaced while the process runs. A missing or invalid file causes no outage.

use std::fmt::Display;

use parking_lot::Mutex;

/// The last value that was loaded successfully.
#[derive(Debug)]
pub struct LastGood<T>(Mutex<State<T>>);

#[derive(Debug)]
struct State<T> {
    value: T,
    /// Why the latest reload failed.
    error: Option<String>,
}

impl<T: Clone> LastGood<T> {
    pub fn new(value: T) -> Self {
        Self(Mutex::new(State { value, error: None }))
    }

    /// Waits for a reload that is in progress.
    pub fn get(&self) -> T {
        self.0.lock().value.clone()
    }

    /// Replaces the value with what `load` makes of the previous one, and returns it. If `load` fails, the previous
    /// value stays, and `warn` gets the error unless the last reload failed in the same way.
    pub fn reload<E: Display>(&self, load: impl FnOnce(&T) -> Result<T, E>, warn: impl FnOnce(&str)) -> T {
        let mut state = self.0.lock();
        match load(&state.value).map_err(|error| error.to_string()) {
            Ok(value) => *state = State { value, error: None },
            Err(error) if state.error.as_ref() == Some(&error) => {}
            Err(error) => warn(state.error.insert(error)),
        }
        state.value.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_keep_the_value_and_warn_once() {
        let last_good = LastGood::new(1);
        let mut warnings = Vec::new();
        let loads = [Err("missing"), Err("missing"), Err("invalid"), Ok(2), Err("invalid")];
        let values =
            loads.map(|loaded| last_good.reload(|_| loaded, |error| warnings.push(error.to_owned())));
        assert_eq!(values, [1, 1, 1, 2, 2]);
        assert_eq!(warnings, ["missing", "invalid", "invalid"]);
        assert_eq!(last_good.get(), 2);
    }
}
