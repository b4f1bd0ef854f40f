//! Stops a filer.

use hay_common::error::Failure;

use super::filer::Filer;

impl Filer {
    /// Passes leadership to another filer. Call it before the port closes, because the successor asks for
    /// this filer's vote.
    pub async fn hand_over(&self) {
        if let Some(group) = self.group() {
            // Only the leader can write them.
            self.core.flush_denials_at_shutdown().await;
            group.hand_over().await;
        }
    }

    /// The addresses of the group's voters. Filers on a database have none.
    pub fn voter_addresses(&self) -> Vec<String> {
        let members = self.group().map(|group| group.status().members).unwrap_or_default();
        members.into_iter().filter(|member| member.voter).map(|member| member.address).collect()
    }

    /// Finishes the work in flight and stops the filer.
    ///
    /// # Errors
    /// Returns `unavailable` if the log did not shut down cleanly. The filer has stopped regardless.
    pub async fn shutdown(&self) -> Result<(), Failure> {
        // Other voters can no longer reach this filer. Its process has waited for a point before it handed over.
        if self.voter_addresses().len() <= 1 {
            self.core.ship_last_point().await;
        }
        self.stop.send_replace(true);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            if let Err(error) = task.await {
                tracing::warn!(%error, "background task panicked");
            }
        }
        self.core.flush_denials_at_shutdown().await;
        self.core.backend.shutdown().await
    }
}
