//! Lets a test see which reads of its own thread reach an engine.

use std::cell::RefCell;

use hay_namespace::schema::keys::Key;

thread_local! {
    static RECORDED: RefCell<Option<Vec<Key>>> = const { RefCell::new(None) };
}

pub(super) fn record(key: &[u8]) {
    RECORDED.with_borrow_mut(|keys| keys.iter_mut().for_each(|keys| keys.push(key.to_vec())));
}

/// Returns the result of `work`, and the key of each lookup and the start of each scan that it made. The
/// calling task must stay on one thread, as the body of a test does.
pub(crate) async fn recorded<T>(work: impl Future<Output = T>) -> (T, Vec<Key>) {
    RECORDED.set(Some(Vec::new()));
    let result = work.await;
    (result, RECORDED.take().unwrap_or_default())
}
