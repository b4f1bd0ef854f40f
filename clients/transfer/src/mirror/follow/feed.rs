//! Reads the source's change feed into the backlog, and saves the cursor.

use std::time::Duration;

use hay_common::error::ErrorCode;

use super::{Follower, Position, hold};
use crate::limits::MIRROR_POSITION_AGE_MAX;
use crate::mirror::events::{Event, Observer, Stop};
use crate::mirror::pair::Mirror;
use crate::mirror::position;
use crate::mirror::site::is_outage;

impl<O: Observer> Follower<'_, O> {
    /// Moves all available changes to the backlog. The cursor is saved at once, so no rename is repeated twice.
    ///
    /// The future may be dropped: the backlog and the cursor advance together.
    pub(super) async fn read_feed(&mut self, wait: Duration) -> Result<(), Stop<O::Error>> {
        let Mirror { source, options, clock, .. } = self.mirror;
        let mut wait_s = wait.as_millis().div_ceil(1_000) as u64;
        let mut cursor = self.file.state.cursor.clone();
        loop {
            let requested_ms = clock.wall_ms();
            let read = source.client.changes(&source.root, cursor.as_deref(), wait_s).await;
            wait_s = 0;
            let read = match read {
                Err(error) if error.is_expired_cursor() && cursor.take().is_some() => {
                    self.observer.observe(Event::CursorExpired);
                    self.backlog.compare_everything(self.read_until_ms);
                    self.position.is_outdated = true;
                    continue;
                }
                Err(error) if error.code() == Some(ErrorCode::ChangesGone) => {
                    return Err(Stop::SourceRestored);
                }
                read => source.found(read)?.ok_or_else(|| source.missing())?,
            };
            for change in &read.changes {
                self.backlog.add_change(source.root.as_str(), change, clock.wall_ms());
            }
            if let Some(path) = &read.withheld {
                self.backlog.add_withheld(source.root.as_str(), path, &options.filter, self.read_until_ms);
            }
            self.position.is_outdated |= !read.changes.is_empty() || read.withheld.is_some();
            cursor = Some(read.next);
            self.file.state.cursor.clone_from(&cursor);
            if !read.more {
                self.read_until_ms = requested_ms;
                return Ok(self.file.save()?);
            }
        }
    }

    /// Precedes each group of changes to the target, and saves the position unless it covers them. Without the
    /// fence, each of the changes would fail on its own.
    pub(super) async fn prepare_changes(&mut self) -> Result<(), Stop<O::Error>> {
        hold::check(&self.mirror.target).await?;
        if self.position.is_outdated && !self.position.is_refused {
            self.save_position().await
        } else {
            Ok(())
        }
    }

    /// Saves the first position, and replaces an old one before it expires.
    pub(super) async fn renew_position(&mut self) -> Result<(), Stop<O::Error>> {
        let now = self.mirror.clock.monotonic();
        match self.position.attempted_at {
            Some(attempted_at) if now.saturating_sub(attempted_at) < MIRROR_POSITION_AGE_MAX => Ok(()),
            _ => self.save_position().await,
        }
    }

    /// A target may have no metadata, as the root of a tree does. The state file is then the only protection.
    async fn save_position(&mut self) -> Result<(), Stop<O::Error>> {
        let refusal = match position::save(&self.mirror.target, &self.file.state).await {
            Err(error) if error.is_fatal() || is_outage(&error) => return Err(error.into()),
            saved => saved.err(),
        };
        if let Some(error) = &refusal {
            self.check_target().await?;
            if !self.position.is_refused {
                self.observer.observe(Event::PositionRefused(error));
            }
        }
        let attempted_at = Some(self.mirror.clock.monotonic());
        self.position = Position { attempted_at, is_refused: refusal.is_some(), is_outdated: false };
        Ok(())
    }
}
