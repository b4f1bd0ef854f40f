//! The leader's job that brings a restored store's contents from the bucket into volumes.
//!
//! Like the packer, it stores needles before it records them, so a crash leaves at most a few objects' orphans.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, stream};
use hay_client::Writer;
use hay_common::ids::CopyId;
use hay_common::model::{Copy, CopyState, Location};
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::LossChange;
use hay_namespace::command::offsite::{Fetched, OffsiteOp};
use hay_namespace::offsite::unfetched;
use hay_namespace::schema::keys::Key;
use hay_namespace::schema::offsite::FetchRow;
use hay_offsite::OffsiteError;
use hay_offsite::limits::OBJECTS_IN_FLIGHT_MAX;

use super::{propose, query, source_row};
use crate::limits::{OFFSITE_FETCH_RETRY_DELAY_MAX, OFFSITE_NEEDLES_IN_FLIGHT_MAX};
use crate::server::core::Core;
use crate::server::jobs::leadership::{Leadership, RETRY_DELAY, STANDBY};
use crate::store::Effort;

pub(super) struct Fetcher {
    core: Arc<Core>,
    writer: Writer,
    leadership: Leadership,
    cursor: Key,
    /// The first damage in this pass over the queue. It does not hold up the other objects.
    damage: Option<OffsiteError>,
}

impl Fetcher {
    pub fn new(core: Arc<Core>, writer: Writer) -> Self {
        Self { leadership: Leadership::watch(&core), core, writer, cursor: Key::new(), damage: None }
    }

    async fn step(&mut self, progress: &Progress) -> Result<Next, OffsiteError> {
        let is_leader = self.leadership.is_leader();
        let source = if is_leader { source_row(&self.core).await? } else { None };
        let remaining = source.map_or(0, |row| row.copies);
        metrics::gauge!("hay_filer_offsite_unfetched_contents").set(remaining as f64);
        if remaining == 0 {
            self.damage = None;
            return Ok(if is_leader { Next::Idle(Duration::MAX) } else { STANDBY });
        }
        progress.set_detail(format!("{remaining} contents left"));
        // While commands fail, the same contents would be stored over and over.
        propose(&self.core, OffsiteOp::Fetched(Vec::new())).await?;
        let (mut next, mut fetches) = (Some(self.cursor.clone()), Vec::new());
        while let Some(from) = next.clone().filter(|_| fetches.len() < OBJECTS_IN_FLIGHT_MAX) {
            let (object, rest) = query(&self.core, Effort::Large, move |rows| unfetched(rows, &from)).await?;
            fetches.push(self.fetch(object));
            next = rest;
        }
        for result in join_all(fetches).await {
            match result {
                Err(damage @ OffsiteError::Damaged { .. }) => drop(self.damage.get_or_insert(damage)),
                other => other?,
            }
        }
        self.cursor = next.unwrap_or_default();
        self.damage.take_if(|_| self.cursor.is_empty()).map_or(Ok(Next::Continue), Err)
    }

    /// Records every copy of one object that can be stored, and then reports the first failure.
    async fn fetch(&self, object: Vec<(FetchRow, Option<Copy>)>) -> Result<(), OffsiteError> {
        let (mut fetched, mut wanted) = (Vec::new(), Vec::new());
        for (row, copy) in object {
            match copy.filter(|copy| copy.state != CopyState::Abandoned) {
                Some(copy) => wanted.push((row, copy)),
                None => fetched.push(Fetched { row, needle: None }),
            }
        }
        let contents = wanted.iter().map(|(row, _)| row.content).collect();
        let data = self.core.offsite_source().await?.read_all(contents).await?;
        let damaged = wanted
            .iter()
            .zip(&data)
            .filter(|(wanted, data)| data.is_err() && wanted.1.state == CopyState::Live);
        let found: Vec<_> = damaged
            .map(|((row, _), _)| LossChange::Found { hash: row.content.hash, copy: row.copy })
            .collect();
        self.core.record_losses(&found).await?;
        let stores: Vec<_> =
            wanted.into_iter().zip(data).map(|((row, copy), data)| self.store(row, copy, data)).collect();
        let (mut stores, mut outcome) =
            (stream::iter(stores).buffer_unordered(OFFSITE_NEEDLES_IN_FLIGHT_MAX), Ok(()));
        while !matches!(outcome, Err(OffsiteError::Failed(_)))
            && let Some(result) = stores.next().await
        {
            match result {
                Ok(stored) => fetched.push(stored),
                Err(error) => outcome = Err(error),
            }
        }
        drop(stores);
        propose(&self.core, OffsiteOp::Fetched(fetched)).await.and(outcome)
    }

    async fn store(
        &self,
        row: FetchRow,
        copy: Copy,
        data: Result<Bytes, OffsiteError>,
    ) -> Result<Fetched, OffsiteError> {
        let stored =
            Box::pin(self.writer.store(copy.codec.needle_key(&row.content.hash), copy.codec, data?)).await?;
        let (id, location) = (
            CopyId::from_random(self.core.random.u128()),
            Location::Volume { volume: stored.volume, cookie: stored.cookie },
        );
        Ok(Fetched { row, needle: Some(Copy { id, location, state: CopyState::Live, ..copy }) })
    }
}

impl Job for Fetcher {
    const NAME: &'static str = "offsite-fetch";
    type Error = OffsiteError;

    async fn run(&mut self, progress: &Progress) -> Result<Next, OffsiteError> {
        let result = Box::pin(self.step(progress)).await;
        *self.core.offsite.fetch_problem.lock() =
            result.as_ref().err().or(self.damage.as_ref()).map(ToString::to_string);
        result
    }

    async fn wakeup(&mut self) {
        self.leadership.changed().await;
    }

    fn retry_delay(&self, failures: u32) -> Duration {
        RETRY_DELAY.saturating_mul(failures).min(OFFSITE_FETCH_RETRY_DELAY_MAX)
    }
}
