//! Administrative requests to the benchmark's server.

use hay_bench::connection::Connection;
use hay_bench::content::ObjectBody;
use hay_bench::load::LoadError;
use hay_bench::metrics::Scrape;
use hay_command::CommandError;
use hay_common::tiers::{Job, JobList, TierStatus, VolumeCoding};
use http::header::{AUTHORIZATION, HOST};
use http::{Method, Request};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Runtime;

use super::server::Endpoint;
use crate::limits::ADMIN_TIMEOUT;

/// Counts the contents that were copied into the hot tier.
const PROMOTIONS_METRIC: &str = "hay_tier_promotions_total";

/// The fields of a listed volume that the benchmark needs.
#[derive(Debug, Deserialize)]
pub struct Volume {
    pub id: u64,
    pub tier: String,
    pub needles: u64,
    pub size_bytes: u64,
    pub coding: Option<VolumeCoding>,
}

#[derive(Deserialize)]
struct VolumePage {
    volumes: Vec<Volume>,
}

/// A blocking client. It does not retry, because a failure invalidates the run.
pub struct Admin<'a> {
    pub runtime: &'a Runtime,
    pub endpoint: &'a Endpoint,
}

impl Admin<'_> {
    pub fn is_ready(&self) -> bool {
        self.call(Method::GET, "/readyz").is_ok()
    }

    pub fn status(&self) -> Result<TierStatus, CommandError> {
        self.json(Method::GET, "/api/nfs/tiers")
    }

    pub fn jobs(&self) -> Result<Vec<Job>, CommandError> {
        self.json(Method::GET, "/api/nfs/jobs").map(|list: JobList| list.jobs)
    }

    /// Number of promotions since the server started.
    pub fn promotions(&self) -> Result<u64, CommandError> {
        let text = self.call(Method::GET, "/metrics")?;
        // A counter is absent until it is first incremented.
        Ok(Scrape::parse(&String::from_utf8_lossy(&text)).get(PROMOTIONS_METRIC).unwrap_or_default() as u64)
    }

    pub fn volumes(&self) -> Result<Vec<Volume>, CommandError> {
        let mut volumes: Vec<Volume> = Vec::new();
        loop {
            let after = volumes.last().map_or(0, |volume| volume.id);
            let page: VolumePage = self.json(Method::GET, &format!("/api/nfs/volumes?after={after}"))?;
            if page.volumes.is_empty() {
                return Ok(volumes);
            }
            volumes.extend(page.volumes);
        }
    }

    pub fn start_move(&self, volume: u64, to: &str) -> Result<Job, CommandError> {
        self.json(Method::POST, &format!("/api/nfs/volumes/{volume}/move?to={to}"))
    }

    fn json<T: DeserializeOwned>(&self, method: Method, route: &str) -> Result<T, CommandError> {
        serde_json::from_slice(&self.call(method, route)?)
            .map_err(|error| CommandError::local(format!("{route}: unexpected response: {error}")))
    }

    fn call(&self, method: Method, route: &str) -> Result<Vec<u8>, CommandError> {
        let Endpoint { address, authorization } = self.endpoint;
        let request = Request::builder().method(method).uri(route).header(HOST, address.to_string());
        let request = request.header(AUTHORIZATION, authorization).body(ObjectBody::empty());
        let exchange = async {
            let mut body = Vec::new();
            let collect = |piece: &[u8]| {
                body.extend_from_slice(piece);
                Ok(())
            };
            Connection::open(&(*address).into())
                .await?
                .read(request.map_err(LoadError::local)?, collect)
                .await?;
            Ok::<_, LoadError>(body)
        };
        match self.runtime.block_on(async { tokio::time::timeout(ADMIN_TIMEOUT, exchange).await }) {
            Ok(body) => body.map_err(|error| CommandError::from(error).about(route)),
            Err(_) => {
                Err(CommandError::local(format!("{route}: no response within {} s", ADMIN_TIMEOUT.as_secs())))
            }
        }
    }
}
