//! The leader's job that brings a restored store's contents from the bucket into volumes.
//!
//! Like the packer, it stores needles before it records them, so a crash leaves at most a few objects' orphans.
//!
//! The fetch waits while servers hold volumes that the masters do not know, so that these can be adopted first. A
//! single `hay server` adopts its own automatically.
//!
//! Gateways read restored copies through the leading filer, with one ranged request per MiB, until it has fetched
//! them. Recreating the old volumes as cold volumes would spread these reads, but would need adoption by the
//! masters, credentials on each volume server, and an exception from the cold tier's purges.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, stream};
use hay_cluster_client::Writer;
use hay_cluster_client::writer::APPEND_RETRY;
use hay_common::ids::{ContentHash, CopyId};
use hay_common::model::{Copy, CopyState, Location};
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::LossChange;
use hay_namespace::command::offsite::{Fetched, OffsiteOp};
use hay_namespace::offsite::unfetched;
use hay_namespace::schema::keys::Key;
use hay_namespace::schema::offsite::{FetchRow, QueuedFetchRow};
use hay_offsite::OffsiteError;
use hay_offsite::limits::OBJECTS_IN_FLIGHT_MAX;

use super::hold::HoldKeeper;
use super::reuse::SurvivingVolumes;
use super::{propose, query, source_row};
use crate::limits::{OFFSITE_FETCH_RETRY_DELAY_MAX, OFFSITE_NEEDLES_IN_FLIGHT_MAX};
use crate::server::core::Core;
use crate::server::jobs::leadership::{Leadership, RETRY_DELAY, STANDBY};
use crate::server::losses::fences;
use crate::server::volumes::clients::ReadReplicas;
use crate::store::Effort;

/// Stores the bytes of `copy` in a new needle, and returns that with a new id.
pub(in crate::server) async fn store_needle(
    core: &Core,
    writer: &Writer,
    hash: &ContentHash,
    copy: Copy,
    data: Bytes,
) -> Result<Copy, OffsiteError> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        let stored = Box::pin(writer.store(copy.codec.needle_key(hash), copy.codec, data.clone())).await?;
        // The command that records the needle would skip it, and the bytes are gone by then.
        if !core.is_fenced(stored.volume).await? {
            return Ok(needle_at(
                core,
                copy,
                Location::Volume { volume: stored.volume, cookie: stored.cookie },
            ));
        }
        writer.avoid(stored.volume);
        if attempt >= APPEND_RETRY.attempts_max {
            return Err(fences::refusal(stored.volume).into());
        }
    }
}

fn needle_at(core: &Core, copy: Copy, location: Location) -> Copy {
    Copy { id: CopyId::from_random(core.random.u128()), location, state: CopyState::Live, ..copy }
}

/// The queued copies of one object, by what they need.
#[derive(Default)]
struct Sorted {
    /// Deleted, abandoned, or still in their old volume.
    done: Vec<Fetched>,
    to_download: Vec<(FetchRow, Copy)>,
}

pub(super) struct Fetcher {
    core: Arc<Core>,
    replicas: Arc<dyn ReadReplicas>,
    writer: Writer,
    leadership: Leadership,
    hold: HoldKeeper,
    cursor: Key,
    /// The first damage in this pass over the queue. It does not hold up the other objects.
    damage: Option<OffsiteError>,
}

impl Fetcher {
    pub fn new(core: Arc<Core>, replicas: Arc<dyn ReadReplicas>, writer: Writer) -> Self {
        let leadership = Leadership::watch(&core);
        Self {
            core,
            replicas,
            writer,
            leadership,
            hold: HoldKeeper::default(),
            cursor: Key::new(),
            damage: None,
        }
    }

    async fn step(&mut self, progress: &Progress) -> Result<Next, OffsiteError> {
        let is_leader = self.leadership.is_leader();
        let source = if is_leader { source_row(&self.core).await? } else { None };
        let remaining = source.map_or(0, |row| row.copies);
        metrics::gauge!("hay_filer_offsite_unfetched_contents").set(remaining as f64);
        if remaining == 0 {
            self.damage = None;
            return if is_leader { self.hold.release(&self.core).await } else { Ok(STANDBY) };
        }
        progress.set_detail(format!("{remaining} contents left"));
        self.hold.renew(&self.core).await;
        self.check_preconditions().await?;
        let mut next = Some(self.cursor.clone());
        let mut fetches = Vec::new();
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
        let is_pass_complete = next.is_none();
        self.cursor = next.unwrap_or_default();
        self.damage.take_if(|_| is_pass_complete).map_or(Ok(Next::Continue), Err)
    }

    /// Fails while a fetch would store contents in vain.
    async fn check_preconditions(&self) -> Result<(), OffsiteError> {
        // While commands fail, the same contents would be stored over and over.
        propose(&self.core, OffsiteOp::Fetched(Vec::new())).await?;
        if self.replicas.has_unmapped_data().await? {
            return Err(OffsiteError::other(
                "the volume servers hold volumes of the lost store, whose contents need not be fetched; start all \
                 surviving servers, and run `hay cluster adopt-volumes`",
            ));
        }
        Ok(())
    }

    /// Records every copy of one object that can be stored, and then reports the first failure.
    async fn fetch(&self, object: Vec<(QueuedFetchRow, Option<Copy>)>) -> Result<(), OffsiteError> {
        let Sorted { mut done, to_download } = self.sort(object).await?;
        let outcome = self.download(to_download, &mut done).await;
        propose(&self.core, OffsiteOp::Fetched(done)).await?;
        outcome
    }

    async fn sort(&self, object: Vec<(QueuedFetchRow, Option<Copy>)>) -> Result<Sorted, OffsiteError> {
        let origins = object.iter().filter_map(|(queued, _)| queued.origin).collect();
        let surviving = SurvivingVolumes::look_up(&*self.replicas, origins).await?;
        let mut sorted = Sorted::default();
        for (QueuedFetchRow { fetch: row, origin }, copy) in object {
            let Some(copy) = copy.filter(|copy| copy.state != CopyState::Abandoned) else {
                sorted.done.push(Fetched { row, needle: None });
                continue;
            };
            match origin.map(|origin| needle_at(&self.core, copy, origin)) {
                Some(old) if surviving.has(&row.content.hash, &old).await => {
                    sorted.done.push(Fetched { row, needle: Some(old) });
                }
                _ => sorted.to_download.push((row, copy)),
            }
        }
        Ok(sorted)
    }

    /// Adds the copies that it has stored to `done`. Damage to some does not stop the others.
    async fn download(
        &self,
        wanted: Vec<(FetchRow, Copy)>,
        done: &mut Vec<Fetched>,
    ) -> Result<(), OffsiteError> {
        let contents = wanted.iter().map(|(row, _)| row.content).collect();
        let reads = self.core.offsite_source().await?.read_all(contents).await?;
        let mut outcome = Ok(());
        let mut new_losses = Vec::new();
        let mut stores = Vec::new();
        for ((row, copy), read) in wanted.into_iter().zip(reads) {
            match read {
                Ok(data) => stores.push(self.store(row, copy, data)),
                Err(damage) => {
                    if copy.state == CopyState::Live {
                        new_losses.push(LossChange::Found { hash: row.content.hash, copy: row.copy });
                    }
                    outcome = Err(damage);
                }
            }
        }
        self.core.record_losses(&new_losses).await?;
        let mut stores = stream::iter(stores).buffer_unordered(OFFSITE_NEEDLES_IN_FLIGHT_MAX);
        while let Some(stored) = stores.next().await {
            done.push(stored?);
        }
        outcome
    }

    async fn store(&self, row: FetchRow, copy: Copy, data: Bytes) -> Result<Fetched, OffsiteError> {
        let needle = store_needle(&self.core, &self.writer, &row.content.hash, copy, data).await?;
        Ok(Fetched { row, needle: Some(needle) })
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
