//! Finds the stubs whose data the bucket has lost, once an operator has abandoned their volume.

use hay_common::ids::{Cookie, NeedleKey, VolumeId};

use super::cold::{Cold, ColdError, all_blocks, runs};

impl Cold {
    /// Reads all of a volume's data, and returns the names of the stubs whose data is missing or altered.
    ///
    /// # Errors
    /// Fails if a request to the bucket fails or an object is archived, which proves no loss.
    pub async fn lost_stubs(&self, volume: VolumeId) -> Result<Vec<(NeedleKey, Cookie)>, ColdError> {
        let (mut lost, mut from) = (Vec::new(), Some(0));
        while let Some(at) = from {
            let entries;
            (entries, from) = self.stubs(volume, at).await?;
            let ranges: Vec<_> = entries.iter().map(|entry| all_blocks(entry.stub.clone())).collect();
            let mut names = entries.iter().map(|entry| (entry.key, entry.cookie));
            for run in runs(&ranges) {
                for (fetched, name) in self.fetch_run(volume, run).await.into_iter().zip(&mut names) {
                    match fetched {
                        Ok(_) => {}
                        Err(ColdError::Object(_, damage)) if damage.is_loss() => lost.push(name),
                        Err(error) => return Err(error),
                    }
                }
            }
        }
        Ok(lost)
    }
}
