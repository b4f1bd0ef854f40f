//! Watches the roles of a process, and stops them in order.

use futures::future::{LocalBoxFuture, Shared, join, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, Stream, StreamExt};
use hay_consensus::Group;
use hay_rpc::Role;

use crate::restart::{execute_again, restart, wait_damaged, wait_superseded};
use crate::signals::ShutdownSignals;

/// A role that has started. Its futures do nothing until they are awaited.
pub struct Running {
    pub role: Role,
    pub group: Option<Group>,
    /// Resolves with the description of an essential component that has stopped.
    pub failure: Shared<LocalBoxFuture<'static, &'static str>>,
    /// Moves work to other processes, while all roles of this one still serve.
    pub hand_over: LocalBoxFuture<'static, ()>,
    pub shutdown: LocalBoxFuture<'static, ()>,
}

enum Ending {
    Signal(&'static str),
    Damaged(Role, String),
    Superseded(String),
    Failed(&'static str),
    NotStarted(anyhow::Error),
}

impl Running {
    /// Serves as the only role of the process. See [`supervise`].
    pub async fn until_shutdown(self, stop: ShutdownSignals) -> anyhow::Result<()> {
        supervise(futures::stream::iter([Ok(self)]), stop, None).await
    }

    fn ending(&self) -> impl Future<Output = Ending> + use<> {
        let (role, group, failure) = (self.role, self.group.clone(), self.failure.clone());
        async move {
            tokio::select! {
                biased;
                damage = wait_damaged(group.as_ref()) => Ending::Damaged(role, damage),
                reason = wait_superseded(group.as_ref()) => Ending::Superseded(reason),
                cause = failure => Ending::Failed(cause),
            }
        }
    }
}

/// Runs the roles that `starts` yields until a stop signal, and then shuts them down. A second signal aborts that.
/// Restarts the process if a group is damaged or superseded. At a stop, `last_point` follows the gateway's last
/// request, and the other roles serve until it resolves.
///
/// # Errors
/// Fails if a role cannot start, or an essential component stops.
pub async fn supervise(
    starts: impl Stream<Item = anyhow::Result<Running>>,
    mut stop: ShutdownSignals,
    last_point: Option<LocalBoxFuture<'_, ()>>,
) -> anyhow::Result<()> {
    let mut starts = Box::pin(starts.fuse());
    let (mut roles, mut endings) = (Vec::new(), FuturesUnordered::new());
    let ending = loop {
        tokio::select! {
            biased;
            Some(started) = starts.next() => match started {
                Ok(running) => {
                    endings.push(running.ending());
                    roles.push(running);
                }
                Err(error) => break Ending::NotStarted(error),
            },
            signal = stop.wait() => break Ending::Signal(signal),
            Some(ending) = endings.next() => break ending,
        }
    };
    // The next start recovers from an interruption at any point.
    drop(starts);
    let result = match ending {
        Ending::Failed(cause) => anyhow::bail!("{cause}; check the log, then restart the process to recover"),
        Ending::Damaged(role, damage) => {
            // The damaged group has handed over by itself.
            for running in roles.iter_mut().filter(|running| running.role == role) {
                running.hand_over = std::future::ready(()).boxed_local();
            }
            return restart(&damage, &mut stop, shut_down(roles, None)).await;
        }
        Ending::Superseded(reason) => {
            // The restart also drops what the other roles have cached of the old history.
            tracing::error!(reason, "member superseded; restarting without it");
            return execute_again(&reason, &mut stop, shut_down(roles, None)).await;
        }
        Ending::NotStarted(error) => Err(error),
        Ending::Signal(signal) => {
            tracing::info!(signal, "shutting down");
            Ok(())
        }
    };
    let last_point = last_point.filter(|_| result.is_ok());
    tokio::select! {
        () = shut_down(roles, last_point) => result,
        signal = stop.wait() => anyhow::bail!("received {signal} again and aborted the shutdown; the next start will recover"),
    }
}

async fn shut_down(roles: Vec<Running>, last_point: Option<LocalBoxFuture<'_, ()>>) {
    let mut drains = Vec::new();
    let (mut hand_overs, mut filers, mut others) = (Vec::new(), Vec::new(), Vec::new());
    for running in roles {
        if running.role == Role::Gateway { &mut drains } else { &mut hand_overs }.push(running.hand_over);
        if running.role == Role::Filer { &mut filers } else { &mut others }.push(running.shutdown);
    }
    if let Some(last_point) = last_point {
        // The point must hold the writes that were in flight. A hand-over comes last, because it can leave a group
        // without a leader if the other machines are stopping too.
        join_all(drains).await;
        last_point.await;
        join_all(hand_overs).await;
    } else {
        join(join_all(drains), join_all(hand_overs)).await;
    }
    // A filer reads volumes for its last off-site point.
    join_all(filers).await;
    join_all(others).await;
}
