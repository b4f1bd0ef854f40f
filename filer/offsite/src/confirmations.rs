//! Confirmations, with which `hay offsite verify` reports to the store that a saved cluster key opens the copy.
//!
//! The bucket carries them, because the machine that verifies may have neither a route to the store nor a token. Only
//! the name counts: an object cannot be replaced, so one that the store cannot decrypt would block it for ever.

use crate::error::OffsiteError;
use crate::repository::Repository;

const FOLDER: &str = "confirmations";

impl Repository {
    /// Records that the seed with this fingerprint is saved. Repeating it changes nothing.
    pub async fn confirm_key(&self, fingerprint: &str) -> Result<(), OffsiteError> {
        self.put(format!("{FOLDER}/{fingerprint}"), Vec::new()).await.map(drop)
    }

    pub async fn is_key_confirmed(&self, fingerprint: &str) -> Result<bool, OffsiteError> {
        let listed = self.bucket.list_after(FOLDER, "").await?;
        Ok(listed.iter().any(|object| object.name == fingerprint))
    }
}
