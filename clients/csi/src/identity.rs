//! The identity service, which the controller and the node plugin both provide.

use tonic::{Request, Response, Status};

use crate::spec::{self, plugin_capability};

pub struct Identity {
    pub driver_name: String,
}

#[tonic::async_trait]
impl spec::identity_server::Identity for Identity {
    async fn get_plugin_info(
        &self,
        _: Request<spec::GetPluginInfoRequest>,
    ) -> Result<Response<spec::GetPluginInfoResponse>, Status> {
        Ok(Response::new(spec::GetPluginInfoResponse {
            name: self.driver_name.clone(),
            vendor_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        }))
    }

    async fn get_plugin_capabilities(
        &self,
        _: Request<spec::GetPluginCapabilitiesRequest>,
    ) -> Result<Response<spec::GetPluginCapabilitiesResponse>, Status> {
        let service =
            plugin_capability::Service { r#type: plugin_capability::service::Type::ControllerService.into() };
        let capability = spec::PluginCapability { r#type: Some(plugin_capability::Type::Service(service)) };
        Ok(Response::new(spec::GetPluginCapabilitiesResponse { capabilities: vec![capability] }))
    }

    async fn probe(&self, _: Request<spec::ProbeRequest>) -> Result<Response<spec::ProbeResponse>, Status> {
        Ok(Response::new(spec::ProbeResponse { ready: Some(true) }))
    }
}
