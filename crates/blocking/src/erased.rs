//! Hides a result's type from the code that only passes it on, so that this code is compiled once.
//!
//! The compiler copies tokio's task code for each type of closure that is spawned. A generic function that spawns its
//! argument would thus add a copy for each of its callers.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::task::{JoinError, JoinHandle};

/// A value of any type.
pub struct Erased(Box<dyn Any + Send>);

impl Erased {
    pub fn new<T: Send + 'static>(value: T) -> Self {
        Self(Box::new(value))
    }

    /// # Panics
    /// Panics if `T` is not the type that [`Erased::new`] was given. Make both calls in one generic function or type.
    pub fn restore<T: 'static>(self) -> T {
        match self.0.downcast() {
            Ok(value) => *value,
            Err(_) => unreachable!("an erased value was restored as another type"),
        }
    }
}

pub(crate) type ErasedWork = Box<dyn FnOnce() -> Erased + Send>;

/// Waits for the result of blocking work. The work continues if this is dropped.
pub struct Task<T> {
    handle: JoinHandle<Erased>,
    output: PhantomData<fn() -> T>,
}

impl<T: Send + 'static> Task<T> {
    pub(crate) fn start(
        work: impl FnOnce() -> T + Send + 'static,
        spawn: impl FnOnce(ErasedWork) -> JoinHandle<Erased>,
    ) -> Self {
        Self { handle: spawn(Box::new(move || Erased::new(work()))), output: PhantomData }
    }
}

impl<T: 'static> Future for Task<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.handle).poll(cx).map_ok(Erased::restore)
    }
}
