//! Creates and removes volumes, with the token that each request carries.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use hay_common::error::ErrorCode;
use hay_common::random::SharedRandom;
use hay_http_client::config::{self, Sources, Token};
use hay_http_client::{ApiError, Client, Precondition};
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status};

use crate::claim::Claim;
use crate::spec::controller_server::ControllerServer;
use crate::spec::controller_service_capability::{Rpc, Type, rpc};
use crate::spec::validate_volume_capabilities_response::Confirmed;
use crate::{spec, volume};

/// The user metadata that marks a directory as created by the driver. No other directory is ever removed.
const MARKER: &str = "csi-volume";

pub struct Controller {
    /// Must name the server. Its token is never used.
    pub sources: Sources,
    pub random: SharedRandom,
}

impl Controller {
    pub fn into_routes(self) -> Routes {
        Routes::new(ControllerServer::new(self))
    }

    fn client(&self, secrets: &HashMap<String, String>) -> Result<Client, Status> {
        let token = Some(Token::new(volume::secret_token(secrets)?));
        let target = config::resolve(&Sources { token, ..self.sources.clone() }, Path::new("."))
            .map_err(|error| Status::failed_precondition(error.to_string()))?;
        Client::new(target, self.random.clone()).map_err(failure)
    }
}

fn failure(error: ApiError) -> Status {
    Status::new(volume::status_code(error.code()), error.to_string())
}

/// Creates the claim's directory, unless an earlier call has. An existing volume never gets a quota.
async fn create_directory(client: &Client, claim: &Claim) -> Result<(), Status> {
    let directory = claim.path.as_directory();
    let name = claim.path.display();
    client.make_directory(&directory).await.map_err(failure)?;
    if client.node(&directory).await.map_err(failure)?.attributes.metadata.contains_key(MARKER) {
        return Ok(());
    }
    // An empty directory may be that of an interrupted call.
    if !client.list_nodes(&directory, None).await.map_err(failure)?.nodes.is_empty() {
        return Err(Status::already_exists(format!("{name} already holds files")));
    }
    // The quota precedes the marker, so that an interrupted call leaves no volume without its limit.
    if let Some(sizes) = &claim.quota_bytes {
        client.set_directory_quota(&directory, Some(*sizes.start())).await.map_err(|error| {
            Status::new(volume::status_code(error.code()), format!("cannot set the quota of {name}: {error}"))
        })?;
    }
    let marker = BTreeMap::from([(MARKER.to_owned(), "true".to_owned())]);
    client.update_metadata(&directory, &marker, Precondition::None).await.map_err(failure)?;
    tracing::info!(path = %name, "volume created");
    Ok(())
}

/// Returns the enforced size of the claim's volume, if it has one.
async fn capacity_bytes(client: &Client, claim: &Claim) -> Result<Option<i64>, Status> {
    let Some(sizes) = &claim.quota_bytes else { return Ok(None) };
    match client.directory_quota(&claim.path).await.map_err(failure)? {
        Some(quota) if !sizes.contains(&quota.limit_bytes) => Err(Status::already_exists(format!(
            "{} already exists with a size of {} bytes; create another claim",
            claim.path.display(),
            quota.limit_bytes
        ))),
        quota => Ok(quota.and_then(|quota| i64::try_from(quota.limit_bytes).ok())),
    }
}

#[tonic::async_trait]
impl spec::controller_server::Controller for Controller {
    async fn create_volume(
        &self,
        request: Request<spec::CreateVolumeRequest>,
    ) -> Result<Response<spec::CreateVolumeResponse>, Status> {
        let request = request.into_inner();
        let claim = Claim::parse(&request)?;
        if request.volume_capabilities.is_empty() {
            return Err(volume::missing("volume_capabilities"));
        }
        for capability in &request.volume_capabilities {
            volume::mount_flags(capability)?;
        }
        if request.volume_content_source.is_some() || !request.mutable_parameters.is_empty() {
            return Err(Status::invalid_argument(
                "a claim can have no data source or volume attributes class",
            ));
        }
        let client = self.client(&request.secrets)?;
        create_directory(&client, &claim).await?;
        // The capacity 0 means "unknown".
        let capacity_bytes = capacity_bytes(&client, &claim).await?.unwrap_or(0);
        let created = spec::Volume { volume_id: claim.path.absolute(), capacity_bytes, ..Default::default() };
        Ok(Response::new(spec::CreateVolumeResponse { volume: Some(created) }))
    }

    async fn delete_volume(
        &self,
        request: Request<spec::DeleteVolumeRequest>,
    ) -> Result<Response<spec::DeleteVolumeResponse>, Status> {
        let request = request.into_inner();
        let deleted = Response::new(spec::DeleteVolumeResponse {});
        let directory = match volume::directory(&request.volume_id) {
            Err(status) if status.code() == Code::NotFound => return Ok(deleted),
            parsed => parsed?,
        };
        let client = self.client(&request.secrets)?;
        let node = match client.node(&directory).await {
            Err(error) if error.code() == Some(ErrorCode::NotFound) => return Ok(deleted),
            found => found.map_err(failure)?,
        };
        if !node.attributes.metadata.contains_key(MARKER) {
            return Err(Status::failed_precondition(format!(
                "the driver did not create {}; remove it with `hay rm`, or use the reclaim policy Retain",
                directory.display()
            )));
        }
        client.remove(&directory, true).await.map_err(failure)?;
        tracing::info!(path = %directory.display(), "volume removed");
        Ok(deleted)
    }

    async fn validate_volume_capabilities(
        &self,
        request: Request<spec::ValidateVolumeCapabilitiesRequest>,
    ) -> Result<Response<spec::ValidateVolumeCapabilitiesResponse>, Status> {
        let spec::ValidateVolumeCapabilitiesRequest { volume_id, volume_capabilities, secrets, .. } =
            request.into_inner();
        if volume_capabilities.is_empty() {
            return Err(volume::missing("volume_capabilities"));
        }
        let directory = volume::directory(&volume_id)?;
        self.client(&secrets)?.node(&directory).await.map_err(failure)?;
        let refusal = volume_capabilities.iter().find_map(|capability| volume::mount_flags(capability).err());
        Ok(Response::new(spec::ValidateVolumeCapabilitiesResponse {
            confirmed: refusal.is_none().then(|| Confirmed { volume_capabilities, ..Default::default() }),
            message: refusal.map(|status| status.message().to_owned()).unwrap_or_default(),
        }))
    }

    async fn controller_get_capabilities(
        &self,
        _: Request<spec::ControllerGetCapabilitiesRequest>,
    ) -> Result<Response<spec::ControllerGetCapabilitiesResponse>, Status> {
        let calls = Rpc { r#type: rpc::Type::CreateDeleteVolume.into() };
        let capabilities = vec![spec::ControllerServiceCapability { r#type: Some(Type::Rpc(calls)) }];
        Ok(Response::new(spec::ControllerGetCapabilitiesResponse { capabilities }))
    }
}
